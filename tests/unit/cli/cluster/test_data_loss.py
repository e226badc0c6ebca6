"""Tests how `node rm` and `swarm leave` present data loss, against canned responses."""

from pathlib import Path

import pytest

from cli import consent
from cli.main import run_command_line
from tests.unit.cli.fake import fake_daemon, json_response

WARNINGS = json_response({"Warnings": ["volume data exists only on node w1"]})
ROUTES = dict.fromkeys(
    ("GET /shoal/v1/cluster/node-data/w1", "DELETE /nodes/w1", "GET /shoal/v1/node-data", "POST /swarm/leave"), WARNINGS
)


@pytest.mark.parametrize("command", ["node rm w1", "swarm leave"])
@pytest.mark.parametrize(
    ("is_terminal", "flag", "answer", "proceeds"),
    [
        (True, "", "n", False),
        (True, "", "y", True),
        (True, "--yes", None, True),
        (False, "", None, False),
        (False, "--force", None, False),
        (False, "--yes", None, True),
    ],
)
def test_data_loss_needs_consent_and_is_named_once(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    command: str,
    is_terminal: bool,
    flag: str,
    answer: str | None,
    proceeds: bool,
) -> None:
    prompts: list[str] = []
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    monkeypatch.setattr(consent, "is_interactive", lambda: is_terminal)
    monkeypatch.setattr("builtins.input", lambda prompt: prompts.append(prompt) or answer)
    with fake_daemon(tmp_path, ROUTES) as daemon:
        code = run_command_line(["-H", daemon.url, *f"{command} {flag}".split()])
    assert (code == 0, any(not line.startswith("GET") for line in daemon.lines)) == (proceeds, proceeds)
    assert len(prompts) == bool(answer)
    assert "".join([*prompts, capsys.readouterr().err]).count("volume data") == 1


@pytest.mark.parametrize("command", ["node rm w1", "swarm leave"])
def test_note_is_printed_and_stops_nothing(tmp_path: Path, capsys: pytest.CaptureFixture[str], command: str) -> None:
    notes = ["volume init is recreated from the project's files"]
    routes = dict.fromkeys(ROUTES, json_response({"Warnings": notes, "Notes": notes}))
    with fake_daemon(tmp_path, routes) as daemon:
        assert run_command_line(["-H", daemon.url, *command.split()]) == 0
    assert capsys.readouterr().err.count("is recreated") == 1


def test_stop_for_one_node_removes_no_other(tmp_path: Path) -> None:
    routes = ROUTES | {"GET /shoal/v1/cluster/node-data/w0": json_response({"Warnings": []})}
    with fake_daemon(tmp_path, routes) as daemon:
        assert run_command_line(["-H", daemon.url, "node", "rm", "w0", "w1"]) == 1
    assert all(line.startswith("GET") for line in daemon.lines)


def test_failed_check_removes_no_node(tmp_path: Path) -> None:
    routes = ROUTES | {"GET /shoal/v1/cluster/node-data/w1": json_response({"message": "no leader"}, "503 Unavailable")}
    with fake_daemon(tmp_path, routes) as daemon:
        assert run_command_line(["-H", daemon.url, "node", "rm", "w1"]) == 1
    assert all(line.startswith("GET") for line in daemon.lines)
