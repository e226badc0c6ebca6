"""Tests cluster membership: role changes, quorum protection, node removal and key rotation."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from tests.harness.cluster import DaemonCluster, daemon_cluster, is_manager, is_worker, swarm_error
from tests.harness.daemon import Daemon
from tests.harness.services import Services
from tests.harness.wait import until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster() -> Iterator[DaemonCluster]:
    """Yield a cluster of three managers and two workers."""
    with daemon_cluster(3, 2) as formed:
        formed.load()
        yield formed


@pytest.fixture
def services(cluster: DaemonCluster) -> Iterator[Services]:
    cluster.until_nodes(cluster[0], 5, managers=3)
    client = Services(cluster[0])
    yield client
    client.remove_all()
    client.close()


def _node_id(task: dict[str, object]) -> object:
    return task["NodeID"]


def test_the_leader_is_demoted_and_promoted_again(cluster: DaemonCluster, services: Services) -> None:
    leader = cluster.leader(cluster[0])
    id, other = cluster.node_id(leader), next(shoald for shoald in cluster.daemons[:3] if shoald is not leader)
    services.create("kept", "--replicas", "5")
    before = {task["ID"] for task in services.until_running("kept", 5)}
    result = leader.docker_result("node", "demote", id)
    assert (result.returncode, result.stdout) == (0, f"Manager {id} demoted in the swarm.\n")
    cluster.until_nodes(other, 5, managers=2)
    until(lambda: is_worker(leader), "the former leader is a worker", every=0.1)
    other.docker("node", "promote", id)
    other.docker("node", "demote", id)
    other.shoal("node", "promote", id)
    cluster.until_nodes(other, 5, managers=3)
    until(lambda: is_manager(leader), "the new manager responds", every=0.1)
    assert {task["ID"] for task in services.until_running("kept", 5)} == before


def test_rotated_cluster_key_reaches_all_managers(cluster: DaemonCluster, services: Services) -> None:
    """A manager that was down cannot decrypt new data until it has renewed its certificate through another manager."""
    shoald, stopped = (
        cluster.leader(cluster[0]),
        cluster[2] if cluster.leader(cluster[0]) is not cluster[2] else cluster[1],
    )
    shoald.docker("secret", "create", "kept", "-", stdin="hush")
    stopped.stop()
    token = shoald.docker("swarm", "join-token", "-q", "worker")
    assert shoald.shoal("swarm", "rotate-key").returncode == 0
    stopped.start()
    cluster.until_nodes(shoald, 5, managers=3)
    _check_token(token, *cluster.daemons[:3])
    services.create("user", "--secret", "kept", "--mode", "global")
    for task in services.until_running("user", 5):
        holder = next(shoald for shoald in cluster.daemons if cluster.node_id(shoald) == _node_id(task))
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        assert holder.docker("exec", container, "cat", "/run/secrets/kept") == "hush"


def test_key_rotation_completes_despite_leader_crash_and_promotion(cluster: DaemonCluster, services: Services) -> None:
    leader = cluster.leader(cluster[0])
    follower = next(shoald for shoald in cluster.daemons[:3] if shoald is not leader)
    token = follower.docker("swarm", "join-token", "-q", "worker")
    with ThreadPoolExecutor(1) as pool:
        rotating = pool.submit(follower.shoal, "swarm", "rotate-key")
        until(
            lambda: rotating.done() or follower.call_api("/swarm")["KeyRotationInProgress"], "the key rotation starts"
        )
        leader.kill()
        promoted = cluster.node_id(cluster[3])
        until(lambda: follower.docker_result("node", "promote", promoted).returncode == 0, "a new leader is elected")
        assert (result := rotating.result()).returncode == 0, result.stderr
    leader.start()
    cluster.until_nodes(follower, 5, managers=4)
    _check_token(token, *cluster.daemons[:4])
    follower.docker("node", "demote", cluster.node_id(cluster[3]))
    cluster.until_nodes(follower, 5, managers=3)


def _check_token(token: str, *managers: Daemon) -> None:
    """Check that each manager can decrypt the join token in the store."""
    for manager in managers:
        until(lambda: not manager.api_error("/swarm"), "the manager has the new key")  # noqa: B023
        assert manager.docker("swarm", "join-token", "-q", "worker") == token


def test_a_manager_is_not_removed_before_it_is_demoted(cluster: DaemonCluster) -> None:
    id = cluster.node_id(cluster[1])
    for command in (cluster[0].docker_result, cluster[0].shoal):
        for options in ((), ("--force",)):
            refused = command("node", "rm", *options, id)
            assert refused.returncode == 1
            assert "It must be demoted to worker before removal" in refused.stderr


def test_demotion_that_would_lose_quorum_is_rejected(cluster: DaemonCluster) -> None:
    """With one of three managers dead, only the dead one can be demoted and removed."""
    leader = cluster.leader(cluster[0])
    other, dead = (shoald for shoald in cluster.daemons[:3] if shoald is not leader)
    dead_id, other_id = cluster.node_id(dead), cluster.node_id(other)
    dead.kill()
    cluster.until_unreachable(leader)
    refused = leader.docker_result("node", "demote", other_id)
    assert refused.returncode == 1
    assert "would lose quorum" in refused.stderr
    refused = leader.docker_result("swarm", "leave")
    assert "participating as a manager" in refused.stderr

    leader.docker("node", "demote", dead_id)
    until(lambda: not leader.api_error(f"/nodes/{dead_id}", "DELETE"), "the dead manager is removed", every=0.1)
    cluster.until_nodes(leader, 4, managers=2)
    dead.start(wait=True)
    until(lambda: "removed" in swarm_error(dead), f"the removed manager reports its removal: {swarm_error(dead)}")
    dead.docker("swarm", "leave", "--force")
    assert swarm_error(dead) == ""
    assert cluster.node_id(dead) != dead_id
    cluster.join(dead, "manager", leader)
    cluster.until_nodes(leader, 5, managers=3)


def test_running_worker_can_be_force_removed_and_rejoin(cluster: DaemonCluster, services: Services) -> None:
    worker, old = cluster[4], cluster.node_id(cluster[4])
    services.create("spread", "--mode", "global")
    services.until_running("spread", 5)
    assert "is not down and can't be removed" in cluster[0].docker_result("node", "rm", old).stderr
    cluster[0].docker("node", "rm", "--force", old)
    until(lambda: "removed from" in swarm_error(worker), "the worker reports its removal", every=0.1)
    assert "docker swarm leave" in worker.shoal("info").stdout
    services.until_running("spread", 4)
    worker.docker("swarm", "leave")
    assert swarm_error(worker) == ""
    until(lambda: not worker.call_api("/containers/json"), "the worker's tasks have stopped")
    cluster.join(worker, "worker")
    cluster.until_nodes(cluster[0], 5, managers=3)
    assert cluster.node_id(worker) != old
    services.until_running("spread", 5)


def test_all_managers_reject_a_rotated_join_token(cluster: DaemonCluster) -> None:
    worker = cluster[4]
    old = cluster[0].docker("swarm", "join-token", "-q", "worker").strip()
    worker.docker("swarm", "leave")
    worker_ids = cluster[0].docker("node", "ls", "-q", "--filter", "role=worker").split()
    new = cluster[1].docker("swarm", "join-token", "-q", "--rotate", "worker").strip()
    assert new != old
    for shoald in cluster.daemons[:3]:
        refused = worker.docker_result("swarm", "join", "--token", old, cluster.address(shoald))
        assert "A valid join token is necessary to join this cluster" in refused.stderr
    cluster.join(worker, "worker", cluster[2])
    for id in worker_ids:
        if id != cluster.node_id(cluster[3]):
            until(
                lambda id=id: not cluster[0].api_error(f"/nodes/{id}", "DELETE"), "its old node is removed", every=0.1
            )  # type: ignore[misc]
    cluster.until_nodes(cluster[0], 5, managers=3)


def _is_unschedulable(services: Services, name: str) -> bool:
    return any("no suitable node" in task["Status"].get("Err", "") for task in services.tasks(name))


def test_node_label_and_availability_changes_affect_scheduling(cluster: DaemonCluster, services: Services) -> None:
    first, second = (cluster.node_id(worker) for worker in cluster.daemons[3:])
    services.create("here", "--replicas", "2", "--constraint", "node.labels.zone==a")
    until(lambda: _is_unschedulable(services, "here"), "the task is unschedulable")
    cluster[0].docker("node", "update", "--label-add", "zone=a", first)
    services.until_running("here", 2, lambda task: task["NodeID"] == first)
    cluster[1].shoal("node", "update", "--label-add", "zone=a", second)
    cluster[1].shoal("node", "update", "--availability", "drain", first)
    services.until_running("here", 2, lambda task: task["NodeID"] == second)
    cluster[0].docker("node", "update", "--availability", "pause", second)
    cluster[0].docker("service", "scale", "--detach", "here=3")
    until(lambda: _is_unschedulable(services, "here"), "the additional task is unschedulable")
    assert len(services.running("here")) == 2
    assert {task["NodeID"] for task in services.running("here")} == {second}
    cluster[0].docker("node", "update", "--availability", "active", first)
    tasks = services.until_running("here", 3)
    assert {task["NodeID"] for task in tasks} == {first, second}
    cluster[0].docker("node", "update", "--availability", "active", "--label-rm", "zone", second)


def test_engine_labels_affect_scheduling(cluster: DaemonCluster, services: Services) -> None:
    worker, id = cluster[3], cluster.node_id(cluster[3])
    services.create("fast", "--replicas", "1", "--constraint", "engine.labels.disk==ssd")
    until(lambda: _is_unschedulable(services, "fast"), "the task is unschedulable")
    worker.stop()
    worker.flags = ("--labels", "disk=ssd")
    worker.start()
    services.until_running("fast", 1, lambda task: task["NodeID"] == id)
    output = cluster[1].docker("node", "inspect", "-f", "{{.Description.Engine.Labels}}", id)
    assert output == "map[disk:ssd]\n"


def try_join(cluster: DaemonCluster, worker: Daemon, manager: Daemon) -> bool:
    """Try to join, and return False if the token is rejected. Tokens pin the root CA, so a rotation invalidates them."""
    try:
        cluster.join(worker, "worker", manager)
    except AssertionError as error:
        if "join token" not in str(error):
            raise
        return False
    return True


def test_root_ca_rotation_does_not_disrupt_running_cluster(cluster: DaemonCluster, services: Services) -> None:
    """While a service runs and a node joins, no node may be marked down and no task may restart."""
    old = cluster[0].docker("swarm", "ca").strip()
    worker, worker_id = cluster[4], cluster.node_id(cluster[4])
    services.create("kept", "--replicas", "5", "--constraint", f"node.id!={worker_id}")
    before = {task["ID"] for task in services.until_running("kept", 5)}
    lines = {shoald: len(shoald.log.read_text().splitlines()) for shoald in cluster.daemons}
    cluster[1].docker("swarm", "ca", "--rotate", "--detach")
    with services.client("events", "--filter", "type=node") as read_events:
        worker.docker("swarm", "leave")
        cluster[0].docker("node", "rm", "--force", worker_id)  # otherwise the rotation waits for it
        until(lambda: try_join(cluster, worker, cluster[2]), "the worker joins with a current token")
        rotate_args = ("swarm", "ca", "--rotate", "--quiet")
        until(
            lambda: cluster[2].docker_result(*rotate_args).returncode == 0,
            "the first rotation and a second one have completed",
        )
        rotated = cluster[2].docker("swarm", "ca")
        states = [line for line in read_events().splitlines() if "state.new=down" in line and worker_id not in line]
    assert states == []
    assert rotated.strip() != old
    assert old.splitlines()[2] not in (cluster[3].root / "swarm" / "identity.json").read_text()
    cluster.until_nodes(cluster[0], 5, managers=3)
    after = {task["ID"] for task in services.until_running("kept", 5)}
    assert after >= before
    for shoald in cluster.daemons[:4]:
        new = shoald.log.read_text().splitlines()[lines[shoald] :]
        assert not [line for line in new if "does not have the certificate" in line]


def _is_demoted(node: dict[str, Any]) -> bool:
    return node["Spec"]["Role"] == "worker" and not node.get("ManagerStatus")


def test_dead_manager_is_demoted_when_a_replacement_joins() -> None:
    with daemon_cluster(4, form=False, flags=("--replace-managers-after", "2")) as cluster:
        cluster.init()
        for shoald in cluster.daemons[1:3]:
            cluster.join(shoald, "manager")
        cluster.until_nodes(cluster[0], 3, managers=3)
        dead = cluster.node_id(cluster[2])
        cluster[2].kill()
        cluster.until_unreachable(cluster[0])
        cluster.join(cluster[3], "manager")
        until(lambda: _is_demoted(cluster[0].call_api(f"/nodes/{dead}")), "the dead manager is demoted", every=0.1)
        cluster.until_nodes(cluster[0], 3, managers=3)
        cluster[1].docker("node", "rm", dead)
        cluster[2].start()
        until(
            lambda: "removed from" in swarm_error(cluster[2]), "the node reports its removal after a restart", every=0.1
        )


def test_offline_role_changes_apply_and_force_new_cluster_drops_lost_managers() -> None:
    with daemon_cluster(3, 1) as cluster:
        first, second, third, worker = cluster.daemons
        ids = [cluster.node_id(shoald) for shoald in cluster.daemons]
        worker.kill()
        first.docker("node", "promote", ids[3])
        worker.start()
        cluster.until_nodes(first, 4, managers=4)
        second.kill()
        cluster.until_unreachable(first)
        first.docker("node", "demote", ids[1])
        cluster.until_nodes(first, 3, managers=3)
        second.start()
        until(lambda: is_worker(second), "the demoted manager restarts as a worker", every=0.1)
        cluster.until_nodes(first, 4, managers=3)

        third.kill()
        worker.kill()
        until(lambda: "does not have a leader" in swarm_error(first), "the quorum is lost", every=0.1)
        first.docker("swarm", "init", "--force-new-cluster")
        until(
            lambda: {node["ID"] for node in cluster.nodes(first)} == {*ids[:2]},
            "the lost managers are removed",
            every=0.1,
        )
        for lost in (third, worker):
            lost.start()
            until(
                lambda lost=lost: "removed from" in swarm_error(lost),  # type: ignore[misc]
                "the node reports its removal after a restart",
                every=0.1,
            )
            lost.stop()  # together the two would form a quorum of the old group
        cluster.until_nodes(first, 2, managers=1)


def test_last_manager_cannot_be_demoted_and_leaves_only_with_force() -> None:
    with daemon_cluster(1) as cluster:
        id = cluster.node_id(cluster[0])
        for command in (cluster[0].docker_result, cluster[0].shoal):
            refused = command("node", "demote", id)
            assert (refused.returncode, refused.stdout) == (1, "")
            assert "attempting to demote the last manager of the swarm" in refused.stderr
            refused = command("swarm", "leave")
            assert "Removing the last manager erases all current state of the swarm" in refused.stderr
        cluster[0].docker("swarm", "leave", "--force")
        assert cluster.node_id(cluster[0]) != id
        cluster.init()
        cluster.until_nodes(cluster[0], 1, managers=1)
