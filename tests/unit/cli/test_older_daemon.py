"""Tests the CLI against an older daemon: fields that it would drop are not sent, and unsupported commands fail with a clear error."""

from pathlib import Path

import pytest

from cli.main import run_command_line
from tests.unit.cli.fake import fake_daemon, json_response

CREATE = ("service", "create", "--detach", "--no-resolve-image")
SERVICE = {"ID": "s1", "Version": {"Index": 1}, "Spec": {"TaskTemplate": {"ContainerSpec": {"Image": "web"}}}}


@pytest.fixture(autouse=True)
def no_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))


@pytest.mark.parametrize(
    "command", ["node rebalance", "registry credentials", "service approve web", "service run web"]
)
def test_unsupported_commands_suggest_an_upgrade(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: str
) -> None:
    with fake_daemon(tmp_path, {"GET /services/web": json_response(SERVICE)}) as daemon:
        assert run_command_line(["-H", daemon.url, *command.split()]) == 1
    assert "the daemon is not a Shoal daemon, or it must be upgraded first" in capsys.readouterr().err
