"""Tests how a second laptop gets and keeps access to a cluster, over SSH and through the cluster's TCP API."""

from collections.abc import Iterator

import pytest

from examples.lab.host import Host
from tests.harness.lab import lab
from tests.harness.servers import Laptop, Servers, start_sshd
from tests.harness.wait import until

pytestmark = pytest.mark.long


@pytest.fixture
def servers() -> Iterator[Servers]:
    """A manager and two workers. The laptop has connected to them as the context `prod`."""
    with lab(managers=1, workers=2) as cluster_lab:
        servers = Servers(cluster_lab, Laptop(cluster_lab))
        cluster_lab.each(lambda host: start_sshd(host, servers.laptop))
        servers.laptop.shoal("cluster", "connect", "--name", "prod", servers.address(servers.hosts[0]))
        yield servers


def is_listening(host: Host) -> bool:
    return bool(host.run("ss", "-Hltn", "sport", "2376").strip())


def test_contexts_follow_the_managers_and_never_reach_another_cluster(servers: Servers) -> None:
    laptop = servers.laptop
    first, second, third = servers.hosts

    def list_nodes(context: str) -> str:
        return laptop.try_shoal("--context", context, "node", "ls").stdout

    assert "cluster api enable" in laptop.try_shoal("user", "create", "ci", "--role", "admin").stdout
    assert "choose another port" in laptop.try_shoal("cluster", "api", "enable", "--port", "2377").stdout
    assert "between 1 and 65535" in laptop.try_shoal("cluster", "api", "enable", "--port", "70000").stdout
    laptop.shoal("cluster", "api", "enable")
    assert [is_listening(host) for host in servers.hosts] == [True, False, False]
    assert "token is required" in servers.lab.outside("curl", "-sk", "--noproxy", "*", f"https://{first.ip}:2376/info")
    laptop.shoal("user", "create", "ci", "--role", "admin")
    laptop.shoal("context", "import", "ci", "ci.dockercontext")
    assert "lock you out" in laptop.try_shoal("--context", "ci", "cluster", "api", "disable").stdout

    # Someone else promotes the workers, and reuses the first server for another cluster.
    first.docker("node", "promote", second.name, third.name)
    until(lambda: is_listening(second) and is_listening(third), "the new managers listen")
    until(lambda: first.docker("node", "ls").count("Reachable") == 2, "there are three managers")
    second.docker("node", "demote", first.name)
    until(lambda: not is_listening(first), "the former manager stops listening")
    first.docker("swarm", "leave")
    first.docker("swarm", "init", "--advertise-addr", first.ip)
    until(lambda: "Leader" in list_nodes("ci"), "the TCP context finds another manager")
    output = list_nodes("prod")
    assert "belongs to another cluster" in output
    assert third.name in output
    assert (
        "exists for another cluster"
        in laptop.try_shoal("cluster", "connect", "--name", "prod", servers.address(first)).stdout
    )

    # The quorum is lost and recovered.
    laptop.shoal("cluster", "backup", "--unencrypted", "backup")
    third.kill()
    laptop.shoal("swarm", "init", "--force-new-cluster")
    until(lambda: "Leader" in list_nodes("prod"), "the survivor leads")

    # The last manager is lost and restored.
    second.docker("swarm", "leave", "--force")
    assert "reaches no node of its cluster" in list_nodes("prod")
    laptop.shoal("cluster", "restore", "--advertise-addr", second.ip, "backup")
    until(lambda: "Leader" in list_nodes("prod") and "Leader" in list_nodes("ci"), "both contexts work again")

    laptop.shoal("cluster", "api", "disable")
    until(lambda: not is_listening(second), "the API is disabled")
