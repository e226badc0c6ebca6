"""Tests members that return from a snapshot, with a new address, or after their certificates have expired."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from examples.lab.hosts import Host
from examples.lab.layout import LabError
from tests.harness.lab import ClusterLab, call_host_api, lab

pytestmark = pytest.mark.long

DAY = 86400


def _info(host: Host, field: str) -> str:
    return str(call_host_api(host, "/info")["Swarm"].get(field, ""))


def _wait_until_connected(testbed: ClusterLab, *hosts: Host) -> None:
    """Wait until each host is ready at its current address, and each manager among them serves linearizable reads."""

    def is_connected(host: Host) -> bool:
        manager = host if host.is_manager else testbed.managers[0]
        node = call_host_api(manager, f"/nodes/{_info(host, 'NodeID')}")
        status = node.get("ManagerStatus", {})
        if host.is_manager and (status.get("Addr"), status.get("Reachability")) != (f"{host.ip}:2377", "reachable"):
            return False
        return bool(node["Status"]["State"] == "ready" and node["Description"].get("Peers") == f"{host.ip}:7946")

    testbed.cluster.until(lambda: all(map(is_connected, hosts)), "the nodes are connected", timeout=90)


@contextmanager
def _worker_follows_manager(testbed: ClusterLab) -> Iterator[None]:
    """Require a new session after the block, because the stored status of the worker may be from before it."""
    worker = testbed.workers[0]
    sessions = worker.log.read_text().count("session established")
    yield
    testbed.cluster.until(
        lambda: worker.log.read_text().count("session established") > sessions, "the worker reconnects", timeout=90
    )
    _wait_until_connected(testbed, *testbed.hosts)


def _start_after_days(days: int, *hosts: Host) -> None:
    for host in hosts:
        host.kill()
    for host in hosts:
        host.boot()
        host.set_clock(days * DAY)
        host.start()


def test_worker_and_sole_manager_find_each_other_until_the_worker_is_removed() -> None:
    with lab(managers=1, workers=1, clocks=True) as testbed:
        manager, worker = testbed.hosts
        worker_id = _info(worker, "NodeID")
        with _worker_follows_manager(testbed):
            manager.change_address(50)
            manager.start()

        with _worker_follows_manager(testbed):
            manager.change_address(51)
            manager.boot()
            manager.run("ip", "addr", "add", "10.77.0.52/24", "dev", "eth0")
            manager.start()
            assert "shoal swarm join --advertise-addr" in _info(manager, "Error")
            manager.shoal("swarm", "join", "--advertise-addr", manager.ip, manager.ip)

        with _worker_follows_manager(testbed):
            manager.change_address(53)
            worker.change_address(54)
            _start_after_days(200, manager, worker)
            testbed.cluster.until(lambda: worker.shoal("swarm", "join", manager.ip), "the manager accepts", timeout=90)
        assert _info(worker, "NodeID") == worker_id

        worker.kill()
        manager.docker("node", "rm", "--force", worker_id)
        _start_after_days(400, manager, worker)
        testbed.cluster.until(lambda: "was removed" in _info(worker, "Error"), "the worker is refused", timeout=90)
        with pytest.raises(LabError, match="was removed"):
            worker.shoal("swarm", "join", manager.ip)


def test_managers_return_from_a_snapshot_with_new_addresses_and_after_months() -> None:
    with lab(managers=3, workers=0, form=False, clocks=True) as testbed:
        first, second, third = testbed.hosts
        cluster = testbed.cluster
        first.docker("swarm", "init", "--advertise-addr", first.ip)
        first.snapshot_disk()
        cluster.join(second, first)
        cluster.join(third, first)
        cluster.until_ready()
        first.docker("config", "create", "later", "-", stdin="x")

        first.restore_disk()
        first.start()
        cluster.until(lambda: call_host_api(first, "/configs/later"), "the former sole manager rejoins", timeout=90)
        _wait_until_connected(testbed, *testbed.hosts)

        third.change_address(50)
        first.change_address(51)
        second.change_address(52)
        _start_after_days(200, first, second)
        cluster.until(lambda: first.shoal("swarm", "join", second.ip), "the second manager accepts", timeout=90)
        _wait_until_connected(testbed, first, second)

        third_id = next(node.id for node in cluster.nodes() if node.host == third.name)
        first.docker("node", "demote", third_id)
        _start_after_days(200, third)
        cluster.until(lambda: third.shoal("swarm", "join", first.ip), "the first manager accepts", timeout=90)
        cluster.until(lambda: _info(third, "ControlAvailable") == "False", "it returns as a worker", timeout=90)
        cluster.until_ready()
        assert _info(third, "NodeID") == third_id
