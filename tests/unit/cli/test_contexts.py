"""Tests Docker's contexts, and contexts that list several managers."""

import json
import socket
from pathlib import Path
from typing import Any

import pytest

from cli import contexts, manager_selection
from cli.api.address import Endpoint, TlsConfig
from cli.api.client import DaemonClient
from cli.api.errors import ApiError, ConnectError
from cli.endpoint import ConnectionOptions, parse_daemon_address, resolve_daemon_endpoint
from cli.main import run_command_line

MANAGER = {"ControlAvailable": True, "Cluster": {"TLSInfo": {"TrustRoot": "PEM"}}}


@pytest.fixture(autouse=True)
def docker_contexts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Create the Docker contexts `theirs`, with a CA, and a damaged one."""
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path / "shoal"))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    meta = {"Name": "theirs", "Metadata": {}, "Endpoints": {"docker": {"Host": "tcp://h", "SkipTLSVerify": False}}}
    for path, text in {
        "meta/1/meta.json": json.dumps(meta),
        "tls/1/docker/ca.pem": "",
        "meta/2/meta.json": "{",
    }.items():
        (tmp_path / "contexts" / path).parent.mkdir(parents=True)
        (tmp_path / "contexts" / path).write_text(text)
    return tmp_path / "contexts"


def selected_endpoint(context: str) -> Endpoint:
    return resolve_daemon_endpoint(ConnectionOptions(), {"DOCKER_CONTEXT": context})


def test_docker_context_is_used_until_shoal_has_one_of_that_name(docker_contexts: Path) -> None:
    assert selected_endpoint("theirs").tls == TlsConfig(ca=str(docker_contexts / "tls/1/docker/ca.pem"))
    assert run_command_line(["context", "create", "theirs", "--docker", "host=tcp://ours"]) == 0
    assert selected_endpoint("theirs") == parse_daemon_address("tcp://ours")


@pytest.mark.parametrize("command", ["rm", "update"])
def test_docker_context_is_listed_but_cannot_be_changed(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["context", "ls", "-q"]) == 0
    assert run_command_line(["context", command, "theirs"]) == 1
    output = capsys.readouterr()
    assert output.out.split() == ["default", "theirs"]
    assert "belongs to the Docker CLI" in output.err


@pytest.fixture
def swarm_infos(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """Create the context `prod` with the hosts a, b and c. Return what each reports; a missing host is unreachable."""
    infos: dict[str, Any] = {}

    class FakeClient:
        def __init__(self, endpoint: Endpoint, timeout: float) -> None:
            self._info = infos.get(endpoint.host, ConnectError(f"{endpoint.host} is unreachable"))

        def get(self, _: str) -> Any:
            if isinstance(self._info, Exception):
                raise self._info
            return {"Swarm": self._info}

    monkeypatch.setattr(manager_selection, "DaemonClient", FakeClient)
    assert run_command_line(["context", "create", "prod", "--docker", "host=a,host=b,host=c"]) == 0
    return infos


@pytest.mark.parametrize(
    ("first", "reason"),
    [
        (ConnectError("refused"), "refused"),
        (ApiError(503, "starting"), "starting"),
        ({"ControlAvailable": False}, "is not a manager"),
        (MANAGER | {"Error": "no leader"}, "no leader"),
        (MANAGER | {"Cluster": {}}, "is not part of a cluster"),
    ],
)
def test_working_manager_is_selected_and_tried_first_next_time(
    swarm_infos: dict[str, Any], first: Any, reason: str, capsys: pytest.CaptureFixture[str]
) -> None:
    swarm_infos.update(a=first, b=MANAGER, c=MANAGER)
    assert selected_endpoint("prod").host == "b"
    assert reason in capsys.readouterr().err
    assert selected_endpoint("prod").host == "b"
    assert capsys.readouterr().err == ""
    assert contexts.context_addresses(contexts.load_context("prod")) == ["b", "c", "a"]


def test_manager_without_quorum_is_used_if_no_other_responds(swarm_infos: dict[str, Any]) -> None:
    swarm_infos.update(c=MANAGER | {"Error": "no leader"})
    assert selected_endpoint("prod").host == "c"


@pytest.mark.usefixtures("swarm_infos")
def test_every_failure_is_listed_if_no_manager_responds() -> None:
    with pytest.raises(ConnectError, match=r"(?s)a is unreachable.*b is unreachable.*c is unreachable"):
        selected_endpoint("prod")


def test_silent_daemon_times_out() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        client = DaemonClient(parse_daemon_address(f"127.0.0.1:{server.getsockname()[1]}"), timeout=0.01)
        with pytest.raises(ConnectError, match="did not respond in time"):
            client.get("/info")


def test_closed_tcp_port_error_mentions_the_listener_and_the_firewall() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with pytest.raises(ConnectError, match=r"--hosts tcp://.*firewall"):
            DaemonClient(parse_daemon_address(f"127.0.0.1:{unused.getsockname()[1]}")).get("/info")
