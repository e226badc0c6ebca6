"""Runs the scripts in scenarios/.

If SHOAL_REWRITE_SCENARIOS is set, each file is rewritten with its current trace. Review the diff before committing it.
"""

import os
from pathlib import Path

import pytest

from tests.unit.manager.store.raft.script import Script

SCENARIOS = sorted((Path(__file__).parent / "scenarios").glob("*.txt"))


def replay(text: str) -> str:
    """Return the scenario with its trace regenerated, keeping comments and blank lines."""
    script, lines = Script(), []
    for line in text.splitlines():
        if line.startswith("> "):
            lines += [line, *("    " + trace for trace in script.perform(line[2:]))]
        elif not line.startswith("    "):
            lines.append(line)
    return "\n".join(lines) + "\n"


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_scenario(path: Path) -> None:
    text = path.read_text()
    trace = replay(text)
    if "SHOAL_REWRITE_SCENARIOS" in os.environ:
        path.write_text(trace)
    assert trace == text
