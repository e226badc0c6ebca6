"""Tests the dashboard's domain on three managers and a worker: the relay, the loss of managers, and who holds the key."""

from collections.abc import Iterator
from contextlib import suppress
from http.client import HTTPException
from itertools import combinations

import pytest

from examples.lab.host import Host
from examples.lab.layout import OUTSIDE
from tests.harness import api
from tests.harness.dashboard_domain import (
    DomainClient,
    lab_dashboard_domain,
    memory_contains,
    read_key_line,
    read_until,
    send_message,
    wait_until_closed,
)
from tests.harness.file_search import files_containing
from tests.harness.lab import ClusterLab, lab
from tests.harness.wait import until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster_lab() -> Iterator[ClusterLab]:
    with lab(managers=3, workers=1) as running_lab:
        yield running_lab


@pytest.fixture(scope="module")
def client(cluster_lab: ClusterLab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DomainClient]:
    """Yield a client that enters the cluster at the worker."""
    with lab_dashboard_domain(cluster_lab, tmp_path_factory.mktemp("pebble")) as domain_client:
        yield domain_client.through(cluster_lab.workers[0].ip)


@pytest.fixture(scope="module")
def token(cluster_lab: ClusterLab) -> str:
    user = {"Name": "root", "Role": "admin"}
    socket = cluster_lab.managers[0].url.removeprefix("unix://")
    return str(api.request_json(socket, "/shoal/v1/cluster/users", method="POST", body=user)["Token"])


def find_serving_host(cluster_lab: ClusterLab, client: DomainClient, token: str) -> Host:
    """Wait until a manager responds at the domain, and return it."""

    def request_name() -> str:
        with suppress(OSError):
            return str(client.request("GET", "/dashboard/session", token=token).json().get("server", ""))
        return ""

    return cluster_lab.host(until(request_name, "a manager serves the domain", timeout=60))


def test_every_node_serves_the_domain_as_a_remote_api(
    cluster_lab: ClusterLab, client: DomainClient, token: str
) -> None:
    for host in cluster_lab.hosts:
        entry = client.through(host.ip)
        entry.wait_until_served()
        assert entry.request("GET", "/containers/json").status == 401
        assert find_serving_host(cluster_lab, entry, token) in ([host] if host.is_manager else cluster_lab.managers)

    assert client.request("POST", "/configs/create", {"Name": "relayed", "Data": "eA=="}, token=token).status == 201
    assert client.find_audit_record("relayed", token=token)["Address"] == OUTSIDE


def test_session_starts_and_ends_on_every_manager(cluster_lab: ClusterLab, client: DomainClient, token: str) -> None:
    entries = [client.through(host.ip) for host in cluster_lab.managers]
    for entry in entries:
        entry.wait_until_served()
    session = entries[0].request("POST", "/dashboard/session", token=token).json()["token"]
    servers = {entry.request("GET", "/dashboard/session", token=session).json()["server"] for entry in entries}
    assert len(servers) == len(entries)

    assert entries[1].request("DELETE", "/dashboard/session", token=session).status == 204
    until(
        lambda: all(entry.request("GET", "/info", token=session).status in (401, 429) for entry in entries),
        "every manager rejects the session",
    )


def test_terminal_and_large_transfers_work_through_a_worker(
    cluster_lab: ClusterLab, client: DomainClient, token: str
) -> None:
    host = find_serving_host(cluster_lab, client, token)
    host.docker("run", "-d", "--name", "shell", "busybox", "sleep", "600")
    host.docker("exec", "shell", "sh", "-c", "head -c 20000000 /dev/urandom >/big")

    shell = {"Cmd": ["sh"], "Tty": True, "AttachStdin": True, "AttachStdout": True}
    exec_id = client.request("POST", "/containers/shell/exec", shell, token=token).json()["Id"]
    with client.websocket(f"/dashboard/exec/{exec_id}", token) as terminal:
        send_message(terminal, b"echo $((111 * 111))\n")
        read_until(terminal, b"12321")

    archive = client.request("GET", "/containers/shell/archive?path=/big", token=token, headers={"Connection": "close"})
    assert client.request("PUT", "/containers/shell/archive?path=/tmp", archive.body, token=token).status == 200
    host.docker("exec", "shell", "cmp", "/big", "/tmp/big")
    host.docker("rm", "-f", "shell")


def test_key_is_only_in_the_memory_of_managers(cluster_lab: ClusterLab, client: DomainClient) -> None:
    manager = cluster_lab.managers[0]
    client.through(manager.ip).wait_until_served()
    key_line = read_key_line(manager)

    assert memory_contains(manager, key_line)
    assert not memory_contains(cluster_lab.workers[0], key_line)
    for host in cluster_lab.hosts:
        for directory in ("run/shoal", "var/lib/shoal"):
            assert (host.root / directory).is_dir()
            assert files_containing(host.root / directory, key_line) == []


def test_visitor_moves_to_another_manager_after_a_power_cut(
    cluster_lab: ClusterLab, client: DomainClient, token: str
) -> None:
    lost = find_serving_host(cluster_lab, client, token)
    with client.websocket("/events", token) as events:
        lost.kill()
        wait_until_closed(events)
    assert find_serving_host(cluster_lab, client, token) is not lost

    lost.start()
    cluster_lab.cluster.until_ready(timeout=90)
    entry = client.through(lost.ip)
    until(lambda: find_serving_host(cluster_lab, entry, token) is lost, "the manager serves the domain again")


def test_manager_without_quorum_closes_its_connections(
    cluster_lab: ClusterLab, client: DomainClient, token: str
) -> None:
    isolated = find_serving_host(cluster_lab, client, token)
    with client.websocket("/events", token) as events:
        for other in cluster_lab.managers:
            if other is not isolated:
                cluster_lab.cut(isolated.name, other.name)
        wait_until_closed(events)
    assert find_serving_host(cluster_lab, client, token) is not isolated

    cluster_lab.heal()
    cluster_lab.cluster.until_ready(timeout=90)


def test_every_node_responds_with_503_without_a_quorum(cluster_lab: ClusterLab, client: DomainClient) -> None:
    def call_webhook_at(host: Host) -> bytes:
        with suppress(OSError, HTTPException):
            response = client.through(host.ip).request("POST", "/hooks/shop", {})
            return response.body if response.status == 503 else b""
        return b""

    for first, second in combinations(cluster_lab.managers, 2):
        cluster_lab.cut(first.name, second.name)
    until(
        lambda: all(b"no quorum" in call_webhook_at(host) for host in (cluster_lab.managers[0], cluster_lab.hosts[-1])),
        "a manager and a worker report the outage",
        timeout=90,
    )

    cluster_lab.heal()
    cluster_lab.cluster.until_ready(timeout=90)
    client.wait_until_served()


def test_locked_manager_serves_again_once_it_is_unlocked(
    cluster_lab: ClusterLab, client: DomainClient, token: str
) -> None:
    locked = find_serving_host(cluster_lab, client, token)
    locked.docker("swarm", "update", "--autolock=true")
    key = locked.docker("swarm", "unlock-key", "--quiet")

    def restarts_locked() -> bool:
        locked.stop()
        locked.start()
        return "locked" in locked.docker("info", "--format", "{{.Swarm.LocalNodeState}}")

    until(restarts_locked, "the manager has encrypted its keys")
    assert find_serving_host(cluster_lab, client, token) is not locked

    locked.docker("swarm", "unlock", stdin=key)
    entry = client.through(locked.ip)
    until(lambda: find_serving_host(cluster_lab, entry, token) is locked, "the manager serves the domain again")
    cluster_lab.cluster.until_ready(timeout=90)


def test_demoted_manager_relays_instead_of_serving(cluster_lab: ClusterLab, client: DomainClient, token: str) -> None:
    demoted = cluster_lab.managers[-1]
    entry = client.through(demoted.ip)
    until(lambda: find_serving_host(cluster_lab, entry, token) is demoted, "the manager serves the domain itself")

    with entry.websocket("/events", token) as events:
        cluster_lab.cluster.until(lambda: cluster_lab.managers[0].docker("node", "demote", demoted.name), "demotion")
        wait_until_closed(events)
    assert find_serving_host(cluster_lab, entry, token) is not demoted


def test_removed_node_can_no_longer_relay(cluster_lab: ClusterLab, client: DomainClient, token: str) -> None:
    client.wait_until_served()
    with client.websocket("/events", token) as events:
        cluster_lab.managers[0].docker("node", "rm", "--force", cluster_lab.workers[0].name)
        wait_until_closed(events)
    assert not client.is_served()
