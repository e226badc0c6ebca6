"""Sets up a development node over SSH, as for a Lima virtual machine, and makes it a regular node and back."""

from tests.harness.servers import bare_servers
from tests.harness.wait import until


def test_development_node_listens_only_for_its_projects() -> None:
    with bare_servers(1) as servers:
        laptop, (host,) = servers.laptop, servers.hosts

        def list_ports() -> set[int]:
            lines = host.run("ss", "--listening", "--tcp", "--udp", "--numeric", "--no-header").splitlines()
            return {int(line.split()[4].rpartition(":")[2]) for line in lines}

        def set_up(*flags: str) -> None:
            host.run(
                "env", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "shoald", "setup", "--yes", *flags
            )
            until(host.answers, "the daemon responds")

        assert "development node" in laptop.shoal("cluster", "create", "--dev", servers.address(host))
        servers.deploy_web_service()
        assert list_ports() == {22, 8080}

        set_up()
        assert "Development Node: true" in laptop.shoal("info")

        set_up("--no-dev")
        until(lambda: {2377, 5000, 7946} <= list_ports(), "the regular node listens")
        laptop.shoal("swarm", "update", "--data-path-encryption=on")

        set_up("--dev")
        until(lambda: list_ports() == {22, 8080}, lambda: f"only the project listens: {list_ports()}")
        assert servers.responding_nodes(host.ip) == {host.name}
