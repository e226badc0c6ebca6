"""Kills shoald at a random point during init, join, promotion, demotion and leave.

The node must end up in either the old or the new state, and repeating the command must complete the change. Each seed runs all
steps on one node. CRASH_ROUNDS sets the number of seeds (default 1).
"""

import os
import subprocess
import time
from collections.abc import Callable, Iterator
from random import Random

import pytest

from tests.harness.cluster import DaemonCluster, daemon_cluster, is_manager
from tests.harness.daemon import Daemon
from tests.harness.images import busybox_archive
from tests.harness.services import Services
from tests.harness.wait import until

ROUNDS = range(int(os.environ.get("CRASH_ROUNDS", "1")))


@pytest.fixture(scope="module")
def cluster() -> Iterator[DaemonCluster]:
    """Yield two managers and a third daemon, which is the one that crashes."""
    with daemon_cluster(3, form=False) as formed:
        formed.init()
        formed.join(formed[1], "manager")
        formed.until_nodes(formed[0], 2, managers=2)
        yield formed


def _is_standalone(shoald: Daemon) -> bool:
    """Return whether the node is standalone, in which case it advertises no address."""
    return not shoald.call_api("/info")["Swarm"]["NodeAddr"]


def _crash_during(victim: Daemon, command: Callable[[], subprocess.Popen[bytes]], delay: float) -> None:
    """Start the command, kill the victim's daemon after `delay` seconds, and restart it."""
    client = command()
    time.sleep(delay)  # crash at a random point
    victim.kill()
    client.wait(30)
    victim.start()


def _docker_launcher(shoald: Daemon, *args: str) -> Callable[[], subprocess.Popen[bytes]]:
    command = ["docker", "-H", shoald.url, *args]
    return lambda: subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def _join_args(cluster: DaemonCluster, role: str) -> list[str]:
    victim = cluster[2]
    token = cluster[0].docker("swarm", "join-token", "-q", role).strip()
    listen = f"0.0.0.0:{cluster.address(victim).rpartition(':')[2]}"
    options = ["--token", token, "--listen-addr", listen, "--advertise-addr", cluster.address(victim)]
    return ["swarm", "join", *options, cluster.address(cluster[0])]


def _join_with_crash(cluster: DaemonCluster, role: str, random: Random) -> None:
    victim, args = cluster[2], _join_args(cluster, role)
    _crash_during(victim, _docker_launcher(victim, *args), random.uniform(0, 1.2))
    if _is_standalone(victim):
        assert "active" in victim.docker("info", "-f", "{{.Swarm.LocalNodeState}}")
        victim.docker(*args)
    _until_role(cluster, role)


def _change_role_with_crash(cluster: DaemonCluster, verb: str, role: str, random: Random) -> None:
    victim, id = cluster[2], cluster.node_id(cluster[2])
    command = _docker_launcher(cluster[0], "node", verb, id)
    _crash_during(victim, command, random.uniform(0, 1.5))
    until(lambda: cluster[0].docker_result("node", verb, id).returncode == 0, f"{verb} is repeated")
    _until_role(cluster, role)
    assert cluster.node_id(victim) == id


def _leave_with_crash(cluster: DaemonCluster, random: Random) -> None:
    victim, old = cluster[2], cluster.node_id(cluster[2])
    _crash_during(victim, _docker_launcher(victim, "swarm", "leave", "--force"), random.uniform(0, 2.0))
    if not _is_standalone(victim):
        assert cluster.node_id(victim) == old
        victim.docker("swarm", "leave", "--force")
    assert _is_standalone(victim)
    assert cluster.node_id(victim) != old
    until(lambda: is_manager(victim), "the node's local manager responds", every=0.1)
    _remove_stale_nodes(cluster)


def _until_role(cluster: DaemonCluster, role: str) -> None:
    """Wait until both the cluster and the victim report that it is ready in `role`."""
    victim, managers = cluster[2], 3 if role == "manager" else 2

    def has_converged() -> bool:
        nodes = {node["ID"]: node for node in cluster.nodes(cluster[0])}
        node = nodes.get(cluster.node_id(victim))
        reachable = [n for n in nodes.values() if (n.get("ManagerStatus") or {}).get("Reachability") == "reachable"]
        return (
            node is not None
            and (node["Spec"]["Role"], node["Status"]["State"], len(reachable)) == (role, "ready", managers)
            and is_manager(victim) == (role == "manager")
        )

    until(has_converged, lambda: f"the node is a {role}\n{victim.tail()}", timeout=45, every=0.2)


def _remove_stale_nodes(cluster: DaemonCluster) -> None:
    """Remove the node records left by the victim's earlier identities and incomplete joins."""
    current_ids = {cluster.node_id(shoald) for shoald in cluster.daemons[:2]}
    for id in cluster[0].docker("node", "ls", "-q").split():
        if id not in current_ids:
            cluster[0].docker("node", "demote", id)
            until(
                lambda id=id: not cluster[0].api_error(f"/nodes/{id}", "DELETE", force="1"),
                "the stale node is removed",
                every=0.1,
            )  # type: ignore[misc]
    cluster.until_nodes(cluster[0], 2, managers=2)


@pytest.mark.parametrize("seed", ROUNDS)
def test_membership_changes_survive_a_crash(cluster: DaemonCluster, seed: int) -> None:
    random = Random(seed)
    _join_with_crash(cluster, "worker", random)
    _change_role_with_crash(cluster, "promote", "manager", random)
    _change_role_with_crash(cluster, "demote", "worker", random)
    _leave_with_crash(cluster, random)
    _join_with_crash(cluster, "manager", random)
    _leave_with_crash(cluster, random)


@pytest.mark.parametrize("seed", ROUNDS)
def test_swarm_init_survives_a_crash(seed: int) -> None:
    """The node's services and containers keep running, whether or not the interrupted init took effect."""
    random = Random(seed)
    with daemon_cluster(1, form=False) as cluster:
        founder, services = cluster[0], Services(cluster[0])
        founder.docker("load", "-i", str(busybox_archive()))
        services.create("kept", "--replicas", "2")
        tasks = {task["ID"] for task in services.until_running("kept", 2)}
        containers = founder.docker("ps", "-q").split()
        args = ["swarm", "init", "--listen-addr", "0.0.0.0:2377", "--advertise-addr", cluster.address(founder)]
        _crash_during(founder, _docker_launcher(founder, *args), random.uniform(0, 1.0))
        if _is_standalone(founder):
            founder.docker(*args)
        cluster.until_nodes(founder, 1, managers=1)
        assert "SWMTKN-1-" in founder.docker("swarm", "join-token", "-q", "worker")
        assert {task["ID"] for task in services.until_running("kept", 2)} == tasks
        assert founder.docker("ps", "-q").split() == containers
        services.remove("kept")
        services.close()
