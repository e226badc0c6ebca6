"""Tests that optional listeners stay off the ports of other programs."""

import json
import socket
from pathlib import Path

import pytest

from common.model.web import ProxyListenConfig
from tests.harness.ports import free_port
from worker.network.services import foreign_ports
from worker.network.services.foreign_ports import ForeignPorts
from worker.network.services.proxy_sockets import ProxySockets


@pytest.mark.parametrize("is_own", [False, True])
def test_only_a_requested_route_takes_a_port_that_another_program_has_held(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_own: bool
) -> None:
    monkeypatch.setattr(foreign_ports, "MIN_CONFLICT_DURATION", 0)
    config = ProxyListenConfig(addresses=["127.0.0.1"], http_port=free_port(), https_port=free_port())

    def new_daemon_listens(*, loopback_only: bool) -> bool:
        foreign = ForeignPorts(tmp_path, config.ports, lambda _: is_own, lambda _: None)
        sockets = ProxySockets(config, lambda: None, foreign=foreign)
        sockets.open(lambda _: "", loopback_only=loopback_only)
        is_listening = sockets.is_listening_on(config.http_port)
        sockets.shut_down_route_ports()
        return is_listening

    with socket.create_server(("127.0.0.1", config.http_port)):
        assert not new_daemon_listens(loopback_only=True)
    assert new_daemon_listens(loopback_only=True) == is_own
    assert new_daemon_listens(loopback_only=False)

    (tmp_path / str(config.http_port)).unlink(missing_ok=True)
    assert new_daemon_listens(loopback_only=True)


async def test_ports_of_docker_containers_are_released_and_outlast_the_container(tmp_path: Path) -> None:
    config = tmp_path / "var/lib/docker/containers/a/hostconfig.json"
    config.parent.mkdir(parents=True)
    bindings = {"80/tcp": [{"HostPort": "4990-5000"}, {"HostPort": ""}], "443/udp": [{"HostPort": "443"}]}
    config.write_text(json.dumps({"PortBindings": bindings}))
    released: list[int] = []
    foreign = ForeignPorts(tmp_path / "records", (80, 443, 5000), lambda _: False, released.append)
    await foreign.scan_docker(tmp_path)
    config.unlink()
    await foreign.scan_docker(tmp_path)
    assert released == [port for port in (80, 443, 5000) if port in foreign] == [5000]


async def test_localhost_route_avoids_a_docker_container_that_is_newer_than_the_last_scan(tmp_path: Path) -> None:
    config = ProxyListenConfig(http_port=free_port(), https_port=free_port())
    foreign = ForeignPorts(tmp_path / "records", config.ports, lambda _: False, lambda _: None)
    assert not await foreign.scan_docker(tmp_path)
    stopped = tmp_path / "var/lib/docker/containers/a/hostconfig.json"
    stopped.parent.mkdir(parents=True)
    stopped.write_text(json.dumps({"PortBindings": {"80/tcp": [{"HostPort": str(config.http_port)}]}}))

    sockets = ProxySockets(config, lambda: None, foreign=foreign)
    await sockets.refresh_foreign_ports()
    sockets.open(lambda _: "", loopback_only=True)
    listening = [*filter(sockets.is_listening_on, config.ports)]
    sockets.close()
    assert listening == [config.https_port]
