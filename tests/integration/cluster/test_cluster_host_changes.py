"""Tests nodes that return with an empty disk, a lost Raft log, a new address or a cloned identity."""

import shutil
from collections.abc import Iterator
from functools import partial

import pytest

from examples.lab.hosts import Host
from tests.harness.images import busybox_archive
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers
from tests.harness.services import SLEEP

pytestmark = pytest.mark.long

PORT = 2377
DISK = "/var/lib/shoal"


@pytest.fixture(scope="module")
def cluster_lab() -> Iterator[ClusterLab]:
    """Yield three managers and two workers with autodetected addresses, each running one task."""
    with lab(managers=3, workers=2, form=False) as formed:
        first, *others = formed.hosts
        first.docker("swarm", "init")
        for host in others:
            _join(host, first)
        formed.cluster.until_ready()
        formed.cluster.ask(
            "service",
            "create",
            "--detach",
            "--no-resolve-image",
            "--name",
            "kept",
            "--mode",
            "global",
            "busybox",
            *SLEEP,
        )
        formed.cluster.until_running("kept", 5)
        yield formed


def _join(host: Host, manager: Host, *options: str) -> None:
    role = "manager" if host.is_manager else "worker"
    token = manager.docker("swarm", "join-token", "--quiet", role).strip()
    host.docker("swarm", "join", "--token", token, *options, f"{manager.ip}:{PORT}")


def _info(host: Host, field: str) -> str:
    value: str = call_host_api(host, "/info")["Swarm"].get(field, "")
    return value


def _container(host: Host) -> str:
    return " ".join(service_containers(host, "kept"))


def _remove_node(cluster_lab: ClusterLab, node: str) -> bool:
    """Remove the node and return True. Raises LabError while it cannot be removed yet."""
    call_host_api(cluster_lab.managers[0], f"/nodes/{node}", method="DELETE")
    return True


def _change_address(host: Host, old: str, new: str) -> None:
    device = host.run("sh", "-c", f"ip -o addr show to {old} | cut -d' ' -f2").strip()
    host.run("ip", "addr", "del", f"{old}/24", "dev", device)
    host.run("ip", "addr", "add", f"{new}/24", "dev", device)


def _other_ip(host: Host, distance: int = 110) -> str:
    network, _, number = host.ip.rpartition(".")
    return f"{network}.{distance + int(number)}"


@pytest.fixture
def container_addresses(cluster_lab: ClusterLab) -> Iterator[dict[str, str]]:
    """Attach a container on each of two hosts to one overlay network, and yield their addresses by host name."""
    hosts = (cluster_lab.workers[0], cluster_lab.managers[1])
    cluster_lab.cluster.ask("network", "create", "-d", "overlay", "--attachable", "mesh")
    for host in hosts:
        host.docker("run", "-d", "--name", "guest", "--network", "mesh", "busybox", *SLEEP)
    inspect_args = "inspect", "-f", "{{.NetworkSettings.Networks.mesh.IPAddress}}", "guest"
    yield {host.name: host.docker(*inspect_args).strip() for host in hosts}
    for host in hosts:
        host.docker("rm", "-f", "guest")
    cluster_lab.cluster.until(lambda: cluster_lab.cluster.ask("network", "rm", "mesh"), "the network can be removed")


def _check_connectivity(cluster_lab: ClusterLab, container_addresses: dict[str, str]) -> None:
    for name in container_addresses:
        for address in container_addresses.values():
            ping = partial(cluster_lab.host(name).docker, "exec", "guest", "ping", "-c1", "-W1", address)
            cluster_lab.cluster.until(ping, f"the container on {name} reaches {address}")
    cluster_lab.cluster.until(
        lambda: cluster_lab.managers[0].shoal("network", "doctor"), "the network doctor finds no problems"
    )


def test_worker_adapts_to_address_change(cluster_lab: ClusterLab, container_addresses: dict[str, str]) -> None:
    worker, before = cluster_lab.workers[0], _container(cluster_lab.workers[0])
    other = _other_ip(worker)
    _check_connectivity(cluster_lab, container_addresses)
    _change_address(worker, worker.ip, other)
    try:
        cluster_lab.cluster.until(lambda: _info(worker, "NodeAddr") == other, "the worker advertises its new address")
        inspect_args = "node", "inspect", "--format", "{{.Status.State}} {{.Status.Addr}}", _info(worker, "NodeID")
        cluster_lab.cluster.until(
            lambda: cluster_lab.cluster.ask(*inspect_args).strip() == f"ready {other}",
            "the worker is ready at its new address",
        )
        assert _container(worker) == before
        exec_in_task = partial(cluster_lab.managers[0].docker, "exec", before, "echo", "inside")
        cluster_lab.cluster.until(exec_in_task, "managers reach its containers at the new address")
        _check_connectivity(cluster_lab, container_addresses)
    finally:
        _change_address(worker, other, worker.ip)
    cluster_lab.cluster.until(
        lambda: _info(worker, "NodeAddr") == worker.ip, "the worker advertises its original address"
    )
    cluster_lab.cluster.until_ready()
    _check_connectivity(cluster_lab, container_addresses)


def test_manager_adapts_to_address_change(cluster_lab: ClusterLab) -> None:
    manager, peer = cluster_lab.managers[2], cluster_lab.managers[0]
    before, other, id = _container(manager), _other_ip(manager), _info(manager, "NodeID")
    inspect_args = "node", "inspect", "--format", "{{.ManagerStatus.Reachability}} {{.ManagerStatus.Addr}}", id
    manager.stop()
    _change_address(manager, manager.ip, other)
    try:
        manager.start()
        cluster_lab.cluster.until(
            lambda: peer.docker(*inspect_args).strip() == f"reachable {other}:{PORT}",
            "the manager is reachable at its new address",
        )
        assert _container(manager) == before
        manager.docker("node", "ls")
    finally:
        _change_address(manager, other, manager.ip)
    expected = f"reachable {manager.ip}:{PORT}"
    cluster_lab.cluster.until(
        lambda: peer.docker(*inspect_args).strip() == expected,
        "the manager is reachable at its original address without a restart",
    )
    cluster_lab.cluster.until_ready()
    cluster_lab.cluster.until_running("kept", 5)


def test_manager_recovers_from_lost_raft_log(cluster_lab: ClusterLab) -> None:
    manager, id = cluster_lab.managers[1], _info(cluster_lab.managers[1], "NodeID")
    before = _container(manager)
    manager.stop()
    manager.run("rm", "-r", f"{DISK}/raft")
    manager.start()
    cluster_lab.cluster.until(lambda: manager.docker("node", "ls"), "the manager responds")
    cluster_lab.cluster.until_ready()
    assert _info(manager, "NodeID") == id
    assert _container(manager) == before


def test_worker_with_wiped_disk_joins_as_new_node(cluster_lab: ClusterLab) -> None:
    worker, old = cluster_lab.workers[1], _info(cluster_lab.workers[1], "NodeID")
    worker.kill()
    worker.boot()
    worker.run("find", DISK, "-mindepth", "1", "-delete")
    worker.start()
    assert _info(worker, "NodeID") != old
    worker.docker("load", "--quiet", "-i", str(busybox_archive()))
    _join(worker, cluster_lab.managers[0])
    cluster_lab.cluster.until(lambda: _remove_node(cluster_lab, old), "its old node is removed")
    cluster_lab.cluster.until_ready()
    cluster_lab.cluster.until_running("kept", 5)


def test_cloned_worker_is_rejected(cluster_lab: ClusterLab) -> None:
    first, clone = cluster_lab.workers
    id, container, old = _info(first, "NodeID"), _container(first), _info(clone, "NodeID")
    _clone_node_state(first, clone)
    cluster_lab.cluster.until(lambda: "duplicate node ID" in _info(clone, "Error"), "the clone reports an error")
    assert f"duplicate node ID {id}" in _info(clone, "Error")
    assert _info(first, "Error") == ""
    assert _container(first) == container
    _rejoin_as_new_node(cluster_lab, clone, old)
    assert _container(first) == container


def test_cloned_manager_is_rejected(cluster_lab: ClusterLab) -> None:
    first, clone = cluster_lab.managers[1], cluster_lab.workers[1]
    id, container, old = _info(first, "NodeID"), _container(first), _info(clone, "NodeID")
    _clone_node_state(first, clone)
    cluster_lab.cluster.until(
        lambda: "this host is a clone of node" in _info(clone, "Error"), "the clone reports an error"
    )
    error = _info(clone, "Error")
    assert f"this host is a clone of node {id}, whose manager is running at {first.ip}:{PORT}" in error
    assert clone.manager is None
    first.docker("node", "ls")
    assert _container(first) == container
    _rejoin_as_new_node(cluster_lab, clone, old)
    assert _container(first) == container, cluster_lab.cluster.ask("service", "ps", "--no-trunc", "kept")


def _clone_node_state(source: Host, target: Host) -> None:
    """Replace the target's identity and state with a copy of the source's."""
    target.stop()
    for name in ("swarm", "session", "raft"):
        source_dir, target_dir = (host.root / DISK.lstrip("/") / name for host in (source, target))
        shutil.rmtree(target_dir, ignore_errors=True)
        if source_dir.exists():
            shutil.copytree(source_dir, target_dir)
    target.start()


def _rejoin_as_new_node(cluster_lab: ClusterLab, clone: Host, old: str) -> None:
    clone.docker("swarm", "leave", "--force")
    assert _info(clone, "Error") == ""
    _join(clone, cluster_lab.managers[0])
    cluster_lab.cluster.until(lambda: _remove_node(cluster_lab, old), "its old node is removed")
    cluster_lab.cluster.until_ready()
    cluster_lab.cluster.until_running("kept", 5)
