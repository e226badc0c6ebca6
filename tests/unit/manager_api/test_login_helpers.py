"""The programs that tell passwords for registries: what they say where, and how they end."""

from pathlib import Path

import pytest

from common.errors import ShoalError
from common.parse import parse_header
from manager.logins.helper import ask

PROGRAM = """#!/bin/sh
read registry
echo "a new version is there" >&2
{then}
"""


@pytest.fixture
def helper(monkeypatch: pytest.MonkeyPatch, open_path: Path) -> Path:
    monkeypatch.setenv("PATH", f"{open_path}:/usr/bin:/bin")
    return open_path / "docker-credential-cloud"


def write(helper: Path, then: str) -> None:
    helper.write_text(PROGRAM.format(then=then))
    helper.chmod(0o755)


async def test_warnings_are_no_part_of_the_answer(helper: Path) -> None:
    write(helper, """echo "{\\"Username\\": \\"$WHO\\", \\"Secret\\": \\"for $registry\\"}" """)
    header = await ask("cloud", "registry.example.com", {"WHO": "ops"})
    assert parse_header(header, dict[str, str]) == {
        "username": "ops",
        "password": "for registry.example.com",
        "serveraddress": "registry.example.com",
    }


@pytest.mark.parametrize(
    ("then", "reason"), [("echo no role; exit 1", "failed: no role$"), ("exit 1", "failed: a new version is there$")]
)
async def test_why_it_fails(helper: Path, then: str, reason: str) -> None:
    write(helper, then)
    with pytest.raises(ShoalError, match=reason):
        await ask("cloud", "registry.example.com", {})
