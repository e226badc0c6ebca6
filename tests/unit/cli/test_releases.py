"""A daemon of an earlier release: nothing is sent that it would leave out, and commands that it lacks get a sentence."""

from pathlib import Path

import pytest

from cli.main import run
from cli.service.releases import LATER
from common.model.beyond import BEFORE, KNOWN
from tests.unit.cli.fake import answer, fake_daemon

CREATE = ("service", "create", "--detach", "--no-resolve-image")
SERVICE = {"ID": "s1", "Version": {"Index": 1}, "Spec": {"TaskTemplate": {"ContainerSpec": {"Image": "web"}}}}


@pytest.fixture(autouse=True)
def no_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))


@pytest.mark.parametrize("knows", [True, False])
@pytest.mark.parametrize(
    ("command", "field"),
    [
        ((*CREATE, "--schedule", "@daily", "backup"), "Schedule"),
        ((*CREATE, "--autoscale", "max=3,cpu=50%", "web"), "Autoscale"),
        (("service", "update", "--detach", "--update-canary", "1", "--env-add", "V=2", "web"), "Canary"),
    ],
)
def test_it_gets_no_service_that_it_would_take_for_another(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: tuple[str, ...], field: str, knows: bool
) -> None:
    node = {"Hostname": "m1", "Engine": {"EngineVersion": "1"}, "TaskFields": KNOWN if knows else BEFORE}
    answers = {
        "GET /info": answer({"Swarm": {"NodeID": "n1"}}),
        "GET /nodes/n1": answer({"Description": node}),
        "GET /services/web": answer(SERVICE),
        "POST /services/create": answer({"ID": "s1"}),
        "POST /services/s1/update": answer({}),
    }
    with fake_daemon(tmp_path, answers) as daemon:
        code = run(["-H", daemon.url, *command])
    refused = f"manager m1 is of an earlier release, which knows no {LATER[field][1]}" in capsys.readouterr().err
    sent = any(line.startswith("POST") for line in daemon.lines)
    assert (code, sent, refused) == ((0, True, False) if knows else (1, False, True))


@pytest.mark.parametrize("command", ["node rebalance", "registry accounts", "service approve web", "service run web"])
def test_commands_that_it_lacks(tmp_path: Path, capsys: pytest.CaptureFixture[str], command: str) -> None:
    with fake_daemon(tmp_path, {"GET /services/web": answer(SERVICE)}) as daemon:
        assert run(["-H", daemon.url, *command.split()]) == 1
    assert "of an earlier release, to be upgraded first" in capsys.readouterr().err
