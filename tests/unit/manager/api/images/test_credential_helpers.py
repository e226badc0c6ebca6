"""Tests how the output and exit status of Docker credential helpers are interpreted."""

from pathlib import Path

import pytest

from common.api.parse import parse_base64_json_header
from common.errors import ShoalError
from manager.controllers.registry_credentials.credential_helper import run_credential_helper

HELPER_SCRIPT = """#!/bin/sh
read registry
echo "a new version is there" >&2
{then}
"""


@pytest.fixture
def helper(monkeypatch: pytest.MonkeyPatch, open_path: Path) -> Path:
    monkeypatch.setenv("PATH", f"{open_path}:/usr/bin:/bin")
    return open_path / "docker-credential-cloud"


def install_helper(helper: Path, then: str) -> None:
    helper.write_text(HELPER_SCRIPT.format(then=then))
    helper.chmod(0o755)


@pytest.mark.needs("root")
async def test_stderr_is_ignored_on_success(helper: Path) -> None:
    install_helper(helper, """echo "{\\"Username\\": \\"$WHO\\", \\"Secret\\": \\"for $registry\\"}" """)
    header = await run_credential_helper("cloud", "registry.example.com", {"WHO": "ops"})
    assert parse_base64_json_header(header, dict[str, str]) == {
        "username": "ops",
        "password": "for registry.example.com",
        "serveraddress": "registry.example.com",
    }


@pytest.mark.parametrize(
    ("then", "reason"), [("echo no role; exit 1", "failed: no role$"), ("exit 1", "failed: a new version is there$")]
)
@pytest.mark.needs("root")
async def test_failure_reports_stdout_or_else_stderr(helper: Path, then: str, reason: str) -> None:
    install_helper(helper, then)
    with pytest.raises(ShoalError, match=reason):
        await run_credential_helper("cloud", "registry.example.com", {})
