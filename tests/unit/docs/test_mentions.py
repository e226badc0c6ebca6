"""Every module that a docstring, comment or document mentions exists."""

import re
from pathlib import Path

REPO = Path(__file__).parents[3]
SOURCES = ("shoal", "manager", "worker", "common", "cli", "examples", "bench")
MENTION = re.compile(r"(?<![\w./{-])(?:[a-z_0-9]+/)*[a-z_0-9]+\.py\b")


def test_every_mentioned_module_exists() -> None:
    modules = [path for folder in SOURCES for path in (REPO / folder).rglob("*.py")]
    others = [*(REPO / "tests").rglob("*.py"), *(REPO / "docs").glob("*.py")]
    known = {f"/{path.relative_to(REPO)}" for path in [*modules, *others]}
    missing = [
        f"{path.relative_to(REPO)}: {name}"
        for path in [*modules, *(REPO / "docs").rglob("*.md")]
        for name in MENTION.findall(path.read_text())
        if not any(other.endswith(f"/{name}") for other in known)
    ]
    assert missing == []
