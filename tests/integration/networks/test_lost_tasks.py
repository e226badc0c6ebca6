"""Tests what the clients of a task see when its node loses power or is cut off."""

import select
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from examples.lab.host import Host
from tests.harness import netns
from tests.harness.lab import ClusterLab, call_host_api, service_containers
from tests.harness.lab import lab as start_lab
from tests.harness.netns import socket_in
from tests.harness.pooled_site import TIMEOUT, deploy_site, visit_site
from tests.integration.networks.test_overlay import HOSTNAME_TEMPLATE, WEB, fetch_each, fetch_published_many, resolve
from worker.network.liveness.connections import abort_lost_sockets
from worker.network.liveness.losses import LostAddress

pytestmark = pytest.mark.long

ECHO = ("nc", "-ll", "-p", "7", "-e", "cat")
REQUESTS = 6  # two for each task


@pytest.fixture
def lab() -> Iterator[ClusterLab]:
    with start_lab(managers=1, workers=2) as hosts:
        hosts.managers[0].shoal("network", "create", "-d", "overlay", "--ipv6", "app")
        yield hosts


@pytest.fixture
def sockets(lab: ClusterLab) -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def create_service(lab: ClusterLab, name: str, count: int, *flags: str, command: tuple[str, ...] = ECHO) -> None:
    create = ("service", "create", "--detach", "--no-resolve-image", "--name", name, "--network", "app")
    lab.managers[0].shoal(*create, "--restart-delay", "0s", *flags, "busybox", *command)
    lab.cluster.until_running(name, count)


def inspect_container(host: Host, service: str) -> dict:
    return call_host_api(host, f"/containers/{service_containers(host, service)[0]}/json")


def connect_on_every_path(lab: ClusterLab, server: Host, sockets: ExitStack) -> list[socket.socket]:
    """Connect to the service `echo` from a container on the manager, and from outside through the manager."""
    manager = lab.managers[0]
    create_service(lab, "client", 1, "--constraint", "node.role==manager")
    client = inspect_container(manager, "client")
    inside = manager.root / f"proc/{client['State']['Pid']}/ns/net"
    outside = Path(f"/proc/{lab.rack.require_init().pid}/ns/net")
    lab.cluster.until(lambda: resolve(manager, client["Id"], "tasks.echo"), "the task is ready")
    [vip] = resolve(manager, client["Id"], "echo")
    task = inspect_container(server, "echo")["NetworkSettings"]["Networks"]["app"]

    paths = [(inside, address) for address in (vip, f"::ffff:{vip}", task["IPAddress"], task["GlobalIPv6Address"])]
    connections = []
    for namespace, address in (*paths, (outside, manager.ip)):
        sock = sockets.enter_context(socket_in(namespace, version=6 if ":" in address else 4))
        sock.settimeout(TIMEOUT)
        sock.connect((address, 7))
        connections.append(sock)
    assert_echo(connections)
    return connections


def assert_echo(connections: list[socket.socket]) -> None:
    for sock in connections:
        sock.sendall(b"x")
        assert sock.recv(1) == b"x"


def assert_reset_while_idle(connections: list[socket.socket]) -> None:
    for sock in connections:
        assert select.select([sock], [], [], TIMEOUT)[0], f"{sock} still waits"
        with pytest.raises(ConnectionError):
            sock.recv(1)


def test_pooled_and_idle_clients_recover_after_failover(lab: ClusterLab, sockets: ExitStack) -> None:
    primary, replica = deploy_site(lab, "redis", failover_after="15s")
    lab.cluster.ask("node", "update", "--availability", "pause", replica.name)
    create_service(lab, "echo", 1, "--constraint", "node.role==worker", "--publish", "7:7")
    lab.cluster.ask("node", "update", "--availability", "active", replica.name)
    connections = connect_on_every_path(lab, primary, sockets)

    primary.kill()

    visits = []
    lab.cluster.until(lambda: visits.append(visit_site(lab)) or visits, "the page loads again", timeout=TIMEOUT)
    assert visits[0] > 1, "the earlier visit is lost"
    assert_reset_while_idle(connections)


def test_waiting_task_keeps_connections_until_its_node_reboots(lab: ClusterLab, sockets: ExitStack) -> None:
    server = lab.workers[0]
    create_service(lab, "echo", 1, "--mode", "global", "--constraint", "node.hostname==worker1", "--publish", "7:7")
    connections = connect_on_every_path(lab, server, sockets)

    lab.cut(server.name)
    node = f"/nodes/{server.name}"
    lab.cluster.until(lambda: call_host_api(lab.managers[0], node)["Status"]["State"] == "down", "the node is down")
    lab.heal()
    lab.cluster.until_ready()
    assert_echo(connections)

    server.kill()
    server.start()
    assert_reset_while_idle(connections)


def test_connections_to_the_next_owner_of_an_address_are_kept() -> None:
    with netns.host() as host, socket_in(host.outside, f"{host.outside_address}:7"):
        address = host.outside_address
        released = LostAddress("app", address, released_at=time.monotonic() - 1)
        with socket.create_connection((address, 7)) as sock:
            assert abort_lost_sockets({address: released}) == 0
            assert abort_lost_sockets({address: LostAddress("app", address, balanced_only=True)}) == 0
            assert abort_lost_sockets({address: released._replace(released_at=time.monotonic() + TIMEOUT)}) == 1
            assert_reset_while_idle([sock])


def test_node_without_manager_forwards_only_to_reachable_tasks(lab: ClusterLab) -> None:
    survivor, other = lab.workers
    flags = ("--mode", "global", "--hostname", HOSTNAME_TEMPLATE, "--publish", "8080:80")
    create_service(lab, "web", 3, *flags, "--web", "address=shop.internal,port=80,tls=off", command=WEB)
    [client] = service_containers(survivor, "web")
    # The time limit is below the proxy's connect timeout, so that a retry cannot hide a dead task.
    curl = ("curl", "-sSf", "--fail-early", "--max-time", "2", "-H", "Host: shop.internal")

    def is_served_by(*hosts: Host) -> bool:
        paths = (
            fetch_published_many(lab, survivor, 8080, REQUESTS),
            fetch_each(survivor, client, *["web"] * REQUESTS),
            lab.outside(*curl, *[f"http://{survivor.ip}/"] * REQUESTS).splitlines(),
        )
        return all({page.split("-")[1] for page in pages} == {host.name for host in hosts} for pages in paths)

    lab.cluster.until(lambda: is_served_by(*lab.hosts), "all tasks respond", timeout=TIMEOUT)
    lab.managers[0].kill()
    lab.cut(other.name)
    lab.cluster.until(lambda: is_served_by(survivor), "only the local task gets requests", timeout=TIMEOUT)
    lab.heal()
    lab.cluster.until(lambda: is_served_by(survivor, other), "the other worker gets requests", timeout=TIMEOUT)
