"""Checks that published ports look like listening sockets, which Lima and WSL need in order to forward them."""

import os
import socket

import pytest

from tests.harness.netns import call_greeter, greeter, in_namespace
from tests.harness.networks import NetworkTestbed, network_testbed, tcp
from worker.network.firewall import port_listeners
from worker.network.kernel.namespaces import run_in_netns


def listening_ports(node: NetworkTestbed) -> list[tuple[str, int]]:
    """Return the hexadecimal address and the port of each IPv4 listener, from the file that Lima reads."""
    rows = [line.split() for line in in_namespace(node.host.inside, "cat", "/proc/net/tcp").splitlines()[1:]]
    return sorted((row[1][:8], int(row[1][9:], 16)) for row in rows if row[3] == "0A")


def assert_refused(node: NetworkTestbed, address: str) -> None:
    with pytest.raises(ConnectionRefusedError):
        run_in_netns(node.host.inside, lambda: socket.create_connection((address, 8080), timeout=5).close())


async def test_published_port_listens_but_refuses_connections_that_are_not_forwarded() -> None:
    async with network_testbed() as node:
        sandbox = await node.open("web", ports=[tcp(80, 8080), tcp(80, 8081, "127.0.0.1")])
        assert listening_ports(node) == [("00000000", 8080), ("0100007F", 8081)]
        async with greeter(sandbox.path, "web"):
            assert (await call_greeter(node.host.inside, "127.0.0.1", 8080))[0] == "web"
            assert_refused(node, "::1")
            in_namespace(node.host.inside, "nft", "flush", "ruleset")
            assert_refused(node, "127.0.0.1")
        with pytest.raises(OSError, match="Address already in use"):
            run_in_netns(node.host.inside, lambda: socket.create_server(("127.0.0.1", 8080)).close())
        await node.networks.doctor.run_checks(repair=True)
        await node.networks.close_sandbox(sandbox.container_id)
        assert listening_ports(node) == []


@pytest.mark.parametrize("in_virtual_machine", [True, False])
async def test_listeners_outlive_the_daemon_on_lima_and_wsl(
    in_virtual_machine: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(port_listeners, "is_lima_or_wsl", lambda: in_virtual_machine)
    async with network_testbed() as node:
        running = await node.open("running", ports=[tcp(80, 8080)])
        await node.open("exited", ports=[tcp(80, 8081)])
        await node.networks.shut_down()
        while_stopped = [port for _, port in listening_ports(node)]
        keepers = [int(path.read_text()) for path in node.settings.state.glob("network/*.pid")]
        await node.restart_after_shutdown([running.container_id])
        for pid in keepers:
            os.waitpid(pid, 0)  # noqa: ASYNC222 - it has been killed
        assert while_stopped == ([8080, 8081] if in_virtual_machine else [])
        assert listening_ports(node) == [("00000000", 8080)]
        await node.networks.close_sandbox(running.container_id)
        assert listening_ports(node) == []
