"""Tests how `stack follow` reports a commit that is blocked for its override file, against canned responses."""

from pathlib import Path

import pytest

from cli.main import run_command_line
from tests.unit.cli.fake import fake_daemon, json_response

STACK = "/shoal/v1/cluster/stacks/shop"
OVERRIDE = "compose.override.yaml"
HARM = f"The deploy would use {OVERRIDE}\n"


def follow(tmp_path: Path, *flags: str, override: str = OVERRIDE, is_blocked: bool = True) -> tuple[int, list[str]]:
    """Return the exit code and the requests to sync."""
    build = {
        "Number": 1,
        "Source": {"Commit": "a" * 40, "Subject": "Add the site", "Uncommitted": False},
        "Status": "failed",
        "IsBlocked": is_blocked,
        "FinishedAt": "2026-01-01T00:00:00Z",
        "Log": HARM,
        "LogSize": len(HARM),
    }
    bodies = {
        f"POST {STACK}/follow/name": {"Files": ["compose.yaml", OVERRIDE], "NewOverrideFile": override},
        f"POST {STACK}/follow": None,
        f"POST {STACK}/sync": {"Request": 1, "ConfirmedCommit": "a" * 40},
        f"GET {STACK}/builds": {"Builds": [build], "Following": True, "SyncsServed": 1, "PollError": ""},
        f"GET {STACK}/builds/1": build,
    }
    with fake_daemon(tmp_path, {route: json_response(body) for route, body in bodies.items()}) as daemon:
        code = run_command_line(["-H", daemon.url, "stack", "follow", "-p", "shop", *flags, "https://git.test/shop"])
    return code, [line for line in daemon.lines if "/sync" in line]


def test_blocked_commit_fails_the_command(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    code, syncs = follow(tmp_path)
    error = capsys.readouterr().err
    assert (code, error.count(HARM)) == (1, 1)
    assert "latest commit is blocked" in error
    assert "--yes" in error
    assert not any("yes=1" in line for line in syncs)


def test_yes_lets_the_blocked_commit_through(tmp_path: Path) -> None:
    code, syncs = follow(tmp_path, "--yes")
    assert code == 0
    assert "yes=1" in syncs[-1]


def test_other_failure_of_the_commit_does_not_fail_the_command(tmp_path: Path) -> None:
    assert follow(tmp_path, is_blocked=False)[0] == 0


def test_command_waits_for_no_commit_without_a_new_override_file(tmp_path: Path) -> None:
    assert follow(tmp_path, override="") == (0, [])
