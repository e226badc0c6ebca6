"""Goes from bare servers to a running application through a real sshd. tests/servers covers interruptions, NAT and firewalls."""

import pytest

from tests.harness.servers import bare_servers
from tests.harness.wait import until

pytestmark = pytest.mark.long


def test_two_commands_deploy_to_bare_servers() -> None:
    with bare_servers(3) as servers:
        laptop, (first, second, third) = servers.laptop, servers.hosts
        hosts = [servers.address(first), servers.address(second, "admin"), servers.address(third)]

        unusable = [servers.address(second, "guest"), servers.address(third, "unknown"), f"{hosts[2]}:2222"]
        refused = laptop.try_shoal("cluster", "create", hosts[0], *unusable)
        assert refused.returncode == 1
        for message in ("cannot use sudo without a password", "rejected the login", "connection was refused"):
            assert message in refused.stdout
        assert first.run("ls", "-A", "/opt") == ""

        output = laptop.shoal("cluster", "create", *hosts)
        assert output.count("ready (manager)") == 3
        servers.deploy_web_service()
        names = {host.name for host in servers.hosts}
        until(lambda: servers.responding_nodes(third.ip) == names, "one node routes to the tasks of all three")
        assert laptop.shoal("-H", f"ssh://{hosts[1]}", "node", "ls").count(" Ready ") == 3
        logs = [host.run("cat", "/var/log/shoal-install.log", "/var/log/shoald.log") for host in servers.hosts]
        assert "SWMTKN" not in "".join([output, laptop.ssh_log.read_text(), *logs])

        laptop.shoal("cluster", "remove", hosts[0])
        assert set(laptop.shoal("node", "ls", "--format", "{{.Hostname}}").split()) == names - {first.name}
        assert first.docker("ps", "--quiet") == ""
        assert "ready (manager)" in laptop.shoal("cluster", "add", hosts[0])
        assert laptop.shoal("context", "ls").count("ssh://") == 3
