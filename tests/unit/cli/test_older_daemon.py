"""Tests the CLI against an older daemon: fields that it would drop are not sent, and unsupported commands fail with a clear error."""

from pathlib import Path

import pytest

from cli.main import run_command_line
from cli.service.compat import GATED_FIELDS
from common.model.feature_gates import LEGACY_FEATURES, SUPPORTED_FEATURES
from tests.unit.cli.fake import fake_daemon, json_response

CREATE = ("service", "create", "--detach", "--no-resolve-image")
SERVICE = {"ID": "s1", "Version": {"Index": 1}, "Spec": {"TaskTemplate": {"ContainerSpec": {"Image": "web"}}}}


@pytest.fixture(autouse=True)
def no_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))


@pytest.mark.parametrize("supported", [True, False])
@pytest.mark.parametrize(
    ("command", "field"),
    [
        ((*CREATE, "--schedule", "@daily", "backup"), "Schedule"),
        ((*CREATE, "--autoscale", "max=3,cpu=50%", "web"), "Autoscale"),
        (("service", "update", "--detach", "--update-canary", "1", "--env-add", "V=2", "web"), "Canary"),
    ],
)
def test_service_is_not_sent_if_manager_would_drop_a_field(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: tuple[str, ...], field: str, supported: bool
) -> None:
    node = {
        "Hostname": "m1",
        "Engine": {"EngineVersion": "1"},
        "TaskFields": SUPPORTED_FEATURES if supported else LEGACY_FEATURES,
    }
    responses = {
        "GET /info": json_response({"Swarm": {"NodeID": "n1"}}),
        "GET /nodes/n1": json_response({"Description": node}),
        "GET /services/web": json_response(SERVICE),
        "POST /services/create": json_response({"ID": "s1"}),
        "POST /services/s1/update": json_response({}),
    }
    with fake_daemon(tmp_path, responses) as daemon:
        code = run_command_line(["-H", daemon.url, *command])
    rejected = (
        f"manager m1 runs an older release that does not support {GATED_FIELDS[field][1]}" in capsys.readouterr().err
    )
    sent = any(line.startswith("POST") for line in daemon.lines)
    assert (code, sent, rejected) == ((0, True, False) if supported else (1, False, True))


@pytest.mark.parametrize("command", ["node rebalance", "registry accounts", "service approve web", "service run web"])
def test_unsupported_commands_suggest_an_upgrade(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: str
) -> None:
    with fake_daemon(tmp_path, {"GET /services/web": json_response(SERVICE)}) as daemon:
        assert run_command_line(["-H", daemon.url, *command.split()]) == 1
    assert "the daemon is not a Shoal daemon, or it must be upgraded first" in capsys.readouterr().err
