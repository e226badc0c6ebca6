"""Tests a multi-daemon cluster through the Docker CLI: joining, roles, leaving and manager failure."""

from collections.abc import Iterator

import pytest

from tests.harness.cluster import DaemonCluster, daemon_cluster, is_manager, is_worker
from tests.harness.images import busybox_archive
from tests.harness.services import SLEEP, Services
from tests.harness.wait import until


@pytest.fixture(scope="module")
def cluster() -> Iterator[DaemonCluster]:
    """Yield a cluster of three managers and a worker."""
    with daemon_cluster(3, 1) as formed:
        formed.load()
        yield formed


def test_every_manager_lists_all_nodes(cluster: DaemonCluster) -> None:
    first = cluster.nodes(cluster[0])
    assert len(first) == 4
    for other in cluster.daemons[1:3]:
        assert {n["ID"] for n in cluster.nodes(other)} == {n["ID"] for n in first}
    roles = [node["Spec"]["Role"] for node in first]
    assert (roles.count("manager"), roles.count("worker")) == (3, 1)


def test_worker_rejects_manager_commands(cluster: DaemonCluster) -> None:
    worker = cluster[3]
    assert "This node is not a swarm manager" in worker.docker_result("node", "ls").stderr
    info = worker.docker("info", "-f", "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}")
    assert info.strip() == "active false"
    assert "already part of a swarm" in worker.docker_result("swarm", "init").stderr


def test_services_spread_and_can_be_scaled_through_any_manager(cluster: DaemonCluster) -> None:
    through_one, through_other = Services(cluster[1]), Services(cluster[2])
    try:
        through_one.create("web", "--replicas", "4")
        tasks = through_other.until_running("web", 4)
        assert len({task["NodeID"] for task in tasks}) == 4
        cluster[2].docker("service", "scale", "--detach", "web=8")
        through_one.until_running("web", 8)
        logs = Services(cluster[0])
        logs.close()
    finally:
        through_one.daemon.docker("service", "rm", "web", check=False)
        for shoald in cluster.daemons:
            until(lambda shoald=shoald: not shoald.call_api("/containers/json"), "the tasks' containers are removed")  # type: ignore[misc]
        through_one.close()
        through_other.close()


def test_a_worker_is_promoted_and_demoted_again(cluster: DaemonCluster) -> None:
    id = cluster.node_id(cluster[3])
    cluster[0].docker("node", "promote", id)
    cluster.until_nodes(cluster[0], 4, managers=4)
    until(lambda: is_manager(cluster[3]), "the new manager responds", every=0.1)
    cluster[1].docker("node", "demote", id)
    cluster.until_nodes(cluster[0], 4, managers=3)
    until(lambda: is_worker(cluster[3]), "the node is a worker again", every=0.1)


def test_tasks_keep_running_when_leader_crashes(cluster: DaemonCluster) -> None:
    leader = cluster.leader(cluster[0])
    others = [shoald for shoald in cluster.daemons[:3] if shoald is not leader]
    before = Services(others[0])
    try:
        before.create("kept", "--replicas", "2", "--constraint", f"node.id!={cluster.node_id(leader)}")
        tasks = before.until_running("kept", 2)
        leader.kill()
        until(lambda: not others[1].api_error("/services"), "a new leader is elected", every=0.1)
        others[1].docker("service", "scale", "--detach", "kept=3")
        after = before.until_running("kept", 3)
        assert {task["ID"] for task in tasks} <= {task["ID"] for task in after}
        leader.start()
        cluster.until_nodes(others[0], 4, managers=3)
    finally:
        before.remove("kept")
        before.close()


def test_worker_that_leaves_gets_a_new_id_and_can_rejoin() -> None:
    with daemon_cluster(1, 1) as cluster:
        old = cluster.node_id(cluster[1])
        cluster[1].docker("swarm", "leave")
        assert cluster.node_id(cluster[1]) != old
        assert cluster[1].docker("node", "ls", "-q").split() == [cluster.node_id(cluster[1])]
        until(
            lambda: cluster[0].call_api(f"/nodes/{old}")["Status"]["State"] == "down", "its old node is down", every=0.1
        )
        cluster[0].docker("node", "rm", old)
        cluster.join(cluster[1], "manager")
        cluster.until_nodes(cluster[0], 2, managers=2)
        result = cluster[1].docker_result("swarm", "leave")
        assert "participating as a manager" in result.stderr
        cluster[1].docker("swarm", "leave", "--force")
        cluster.until_nodes(cluster[0], 1, managers=1)


def test_swarm_init_with_unusable_address_fails() -> None:
    with daemon_cluster(1, 1, form=False) as cluster:
        cluster.init()
        for flags, message in (
            (("--listen-addr", "192.0.2.9"), "--listen-addr: 192.0.2.9 is not an address of this host"),
            (("--listen-addr", cluster.address(cluster[0])), "port 2377 is already in use on this host"),
            (("--advertise-addr", "eth77"), "--advertise-addr: 'eth77' is not an IP address, a network interface"),
        ):
            assert message in cluster[1].docker_result("swarm", "init", *flags).stderr
        result = cluster[1].docker_result("swarm", "join-token", "worker")
        assert (result.returncode, result.stdout) == (1, "")
        assert 'run "docker swarm init" first' in result.stderr
        token = cluster[0].docker("swarm", "join-token", "-q", "worker").strip()
        cluster[1].docker("swarm", "join", "--token", token, cluster.address(cluster[0]).partition(":")[0])
        cluster.until_nodes(cluster[0], 2)


def test_rejected_join_explains_why() -> None:
    with daemon_cluster(1, 1, form=False) as cluster:
        cluster.init()
        token = cluster[0].docker("swarm", "join-token", "-q", "worker").strip()
        address = cluster.address(cluster[0])
        wrong = token[:-5] + ("aaaaa" if not token.endswith("aaaaa") else "bbbbb")
        assert "token" in cluster[1].docker_result("swarm", "join", "--token", wrong, address).stderr
        other = token.split("-")
        other[2] = "0" * 50
        result = cluster[1].docker_result("swarm", "join", "--token", "-".join(other), address)
        assert "does not match fingerprint" in result.stderr
        assert "invalid join token" in cluster[1].docker_result("swarm", "join", "--token", "x", address).stderr
        result = cluster[1].docker_result("swarm", "join", "--token", token, "127.0.0.1:1")
        assert "is unreachable" in result.stderr
        cluster[1].docker("load", "-i", str(busybox_archive()))
        cluster[1].docker(
            "service", "create", "--detach", "--no-resolve-image", "--name", "own", "busybox:latest", *SLEEP
        )
        result = cluster[1].docker_result("swarm", "join", "--token", token, address)
        assert "services of its own" in result.stderr
        cluster[1].docker("service", "rm", "own")
        cluster[1].docker("secret", "create", "mine", "-", stdin="x")
        assert "1 secrets of its own" in cluster[1].docker_result("swarm", "join", "--token", token, address).stderr
        cluster[1].docker("secret", "rm", "mine")
        cluster.join(cluster[1], "worker")
        cluster.until_nodes(cluster[0], 2)
