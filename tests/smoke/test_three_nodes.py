"""A three-node cluster keeps its network, its state and its data when a node loses power."""

from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest

from examples.lab.host import Host
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers

pytestmark = pytest.mark.needs("privileges")

SERVE_HOSTNAME = ["sh", "-c", "mkdir /www && hostname >/www/index.html && exec httpd -f -p 80 -h /www"]
CREATOR_FILE = "/var/lib/shoal/volumes/shop_data/_data/creator"
# The service writes its container's ID only to an empty volume, so the file shows whether the data survived.
COMPOSE_FILE = """
services:
  db:
    image: busybox
    init: true
    command: sh -c '[ -e /data/creator ] || hostname >/data/creator; exec sleep 100000'
    stop_grace_period: 1s
    volumes: ["data:/data"]
volumes:
  data:
    x-shoal: {copies: 2, failover_after: 30s}
"""


@pytest.fixture
def three_nodes() -> Iterator[ClusterLab]:
    with lab(managers=3, workers=0) as cluster_lab:
        yield cluster_lab


def test_overlay_network_and_services_survive_leader_failover(three_nodes: ClusterLab) -> None:
    cluster, leader = three_nodes.cluster, three_nodes.cluster.leader()
    client, server = (host for host in three_nodes.hosts if host is not leader)
    leader.docker("network", "create", "--driver", "overlay", "backend")
    for name, host in (("client", client), ("server", server)):
        options = ["--name", name, "--network", "backend", "--constraint", f"node.hostname=={host.name}", "--init"]
        leader.docker("service", "create", "--detach", *options, "busybox", *SERVE_HOSTNAME)
        cluster.until_running(name, 1)

    def server_responds() -> bool:
        response = client.docker(
            "exec", *service_containers(client, "client"), "timeout", "10", "wget", "-qO-", "server"
        )
        return response.strip() in service_containers(server, "server")

    cluster.until(server_responds, "the client reaches the server over the overlay network")
    leader.kill()
    cluster.until(lambda: cluster.leader() is not leader, "another manager is elected")
    cluster.until(lambda: cluster.ask("service", "scale", "--detach", "server=2"), "the new leader accepts a write")
    cluster.until_running("server", 2)
    cluster.until(server_responds, "the overlay network still carries traffic")


def test_replicated_volume_fails_over_with_its_data(three_nodes: ClusterLab, tmp_path: Path) -> None:
    cluster, manager = three_nodes.cluster, three_nodes.managers[0]
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
    manager.shoal("up", "--detach", "--file", str(tmp_path / "compose.yaml"), "--project-name", "shop")
    cluster.until_running("shop_db", 1)
    primary = three_nodes.host(cluster.running("shop_db")[0].host)
    cluster.until(lambda: primary.run("cat", CREATOR_FILE), "the service writes to the volume")
    creator = primary.run("cat", CREATOR_FILE)
    written_at = float(primary.run("stat", "--format=%.9Y", CREATOR_FILE))
    cluster.until(lambda: count_replicas(manager, since=written_at) == 2, "the write is replicated", timeout=120)

    primary.kill()
    cluster.until_running("shop_db", 1, without=[primary], timeout=120)
    promoted = three_nodes.host(cluster.running("shop_db")[0].host)
    assert promoted.run("cat", CREATOR_FILE) == creator


def count_replicas(manager: Host, since: float) -> int:
    """Count the replicas whose snapshot was taken after the Unix time `since`."""
    [volume] = call_host_api(manager, "/shoal/v1/cluster/volumes")
    snapshot_times = [datetime.fromisoformat(replica["Taken"]) for replica in volume["Copies"] if replica["Taken"]]
    return sum(taken_at.timestamp() > since for taken_at in snapshot_times)
