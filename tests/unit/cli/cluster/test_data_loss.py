"""Tests how `node rm` and `swarm leave` present data loss, against canned responses."""

from pathlib import Path

import pytest

from cli import data_loss
from cli.main import run_command_line
from tests.unit.cli.fake import fake_daemon, json_response

WARNINGS = json_response({"Warnings": ["volume data exists only on node w1"]})
ROUTES = dict.fromkeys(
    ("GET /shoal/v1/cluster/node-data/w1", "DELETE /nodes/w1", "GET /shoal/v1/node-data", "POST /swarm/leave"), WARNINGS
)


@pytest.mark.parametrize("command", ["node rm w1", "swarm leave"])
@pytest.mark.parametrize(
    ("is_terminal", "flag", "answer", "proceeds"),
    [(True, "", "n", False), (True, "", "y", True), (True, "--yes", None, True), (False, "", None, True)],
)
def test_data_loss_is_confirmed_on_a_terminal_and_otherwise_printed(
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
    monkeypatch.setattr(data_loss, "is_interactive", lambda: is_terminal)
    monkeypatch.setattr("builtins.input", lambda prompt: prompts.append(prompt) or answer)
    with fake_daemon(tmp_path, ROUTES) as daemon:
        code = run_command_line(["-H", daemon.url, *f"{command} {flag}".split()])
    assert (code == 0, any(not line.startswith("GET") for line in daemon.lines)) == (proceeds, proceeds)
    assert ("volume data" in "".join(prompts), "volume data" in capsys.readouterr().err) == (bool(answer), not answer)
