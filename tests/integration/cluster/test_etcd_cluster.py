"""Tests migrating the state of a multi-node cluster to etcd, operating through failures, and migrating back."""

from collections.abc import Iterator

import pytest

from tests.harness.cluster import LONG_HEARTBEAT_FLAGS, DaemonCluster, daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.etcd import EtcdCluster, etcd
from tests.harness.services import Services
from tests.harness.wait import until

pytestmark = pytest.mark.long

STORE_PATH = "/shoal/v1/cluster/store"


@pytest.fixture
def cluster() -> Iterator[DaemonCluster]:
    with daemon_cluster(3, 1, *LONG_HEARTBEAT_FLAGS) as nodes:
        nodes.load()
        yield nodes


def current_store(node: Daemon) -> str:
    """Return the store that the daemon's manager uses, or "" if it does not respond."""
    try:
        return str(node.call_api(STORE_PATH).get("store", ""))
    except (OSError, AssertionError):  # the daemon is down or starting
        return ""


def migrate_store(cluster: DaemonCluster, manager: Daemon, store: str, *options: str) -> None:
    result = manager.shoal("cluster", "migrate", "--to", store, *options)
    assert result.returncode == 0, result.stderr
    until(
        lambda: all(current_store(node) == store for node in cluster.daemons[:3]),
        f"all managers serve from {store}",
        every=0.1,
    )
    cluster.until_nodes(manager, 4, managers=3)


def container_ids(cluster: DaemonCluster) -> set[str]:
    return {container["Id"] for node in cluster.daemons for container in node.call_api("/containers/json")}


def kill_leaders(cluster: DaemonCluster, services: Services, server: EtcdCluster) -> None:
    """Kill etcd's leader, then kill and restart the leading manager, which has only its identity on disk."""
    server.leader.kill()
    cluster[2].docker("service", "scale", "--detach", "web=5")
    services.until_running("web", 5)
    server.start()
    leader = cluster.leader(cluster[0])
    leader.kill()
    other = next(node for node in cluster.daemons[:3] if node is not leader)
    until(lambda: cluster.leader(other) is not leader, "another manager is the leader", every=0.1)
    other.docker("service", "scale", "--detach", "web=6")
    leader.start()
    cluster.until_nodes(other, 4, managers=3)
    services.until_running("web", 6)


def promote_and_demote(cluster: DaemonCluster) -> None:
    """Promote the worker and demote it again. As a manager it must find the store, which its settings do not name."""
    id, store = cluster.node_id(cluster[3]), current_store(cluster[0])
    cluster[0].docker("node", "promote", id)
    cluster.until_nodes(cluster[0], 4, managers=4)
    until(lambda: current_store(cluster[3]) == store, "the new manager uses the same store as the others", every=0.1)
    cluster[0].docker("node", "demote", id)
    cluster.until_nodes(cluster[0], 4, managers=3)


def test_cluster_migrates_to_etcd_and_back(cluster: DaemonCluster) -> None:
    first, services = cluster[0], Services(cluster[1])
    with etcd(3, inside=first.inside()) as server:
        try:
            services.create("web", "--replicas", "4")
            services.until_running("web", 4)
            before = container_ids(cluster)
            migrate_store(cluster, first, server.store, "--prefix", "/shoal/team")
            assert not any((node.root / "raft").exists() for node in cluster.daemons)
            assert container_ids(cluster) == before
            kill_leaders(cluster, services, server)
            token = first.docker("swarm", "join-token", "-q", "worker")
            assert first.shoal("swarm", "rotate-key").returncode == 0
            promote_and_demote(cluster)
            assert before <= container_ids(cluster)
            before = container_ids(cluster)
            migrate_store(cluster, cluster[2], "raft")
            assert container_ids(cluster) == before
            assert {node.docker("swarm", "join-token", "-q", "worker") for node in cluster.daemons[:3]} == {token}
            promote_and_demote(cluster)
            server.kill()
            cluster[1].docker("service", "scale", "--detach", "web=2")
            services.until_running("web", 2)
        finally:
            first.docker("service", "rm", "web", check=False)
            for node in cluster.daemons:
                until(lambda node=node: not node.call_api("/containers/json"), "the containers are removed")  # type: ignore[misc]
            services.close()
