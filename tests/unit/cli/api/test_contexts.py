"""Tests Docker's contexts, and contexts that list several managers."""

import json
import socket
from pathlib import Path

import pytest

from cli.api.address import Endpoint, TlsConfig
from cli.api.client import DaemonClient
from cli.api.errors import ConnectError
from cli.endpoint import ConnectionOptions, parse_daemon_address, resolve_daemon_endpoint
from cli.main import run_command_line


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
    assert run_command_line(["context", "create", "theirs", "--docker", "host=tcp://ours,pin=false"]) == 0
    assert selected_endpoint("theirs") == parse_daemon_address("tcp://ours")


@pytest.mark.parametrize("command", ["rm", "update"])
def test_docker_context_is_listed_but_cannot_be_changed(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["context", "ls", "-q"]) == 0
    assert run_command_line(["context", command, "theirs"]) == 1
    output = capsys.readouterr()
    assert output.out.split() == ["default", "theirs"]
    assert "belongs to the Docker CLI" in output.err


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
