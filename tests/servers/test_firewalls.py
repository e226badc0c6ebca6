"""Tests `shoal cluster create` and `add` on servers whose real firewalls allow only SSH."""

import subprocess

import pytest

from examples.lab.host import Host
from examples.lab.layout import OUTSIDE
from tests.harness.firewalls import FIREWALLS
from tests.harness.images import busybox_archive
from tests.harness.servers import Servers, bare_servers
from tests.harness.wait import until

pytestmark = pytest.mark.slow


def can_connect_out(host: Host) -> bool:
    command = ["docker", "-H", host.url, "run", "--rm", "--network=later", "busybox", "ping", "-c1", "-W2", OUTSIDE]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def wait_for_traffic(servers: Servers) -> None:
    names = {host.name for host in servers.hosts}
    for host in servers.hosts:
        until(
            lambda host=host: servers.responding_nodes(host.ip) == names,
            f"{host.name} routes to all tasks",
            timeout=60,
        )
        until(lambda host=host: can_connect_out(host), f"containers on {host.name} connect out")


@pytest.mark.parametrize(
    ("names", "encryption"), [(("ufw", "firewalld"), "on"), (("nftables", "iptables"), "off")], ids=["managed", "plain"]
)
def test_rules_cover_later_nodes_and_networks_reloads_and_reboots(names: tuple[str, str], encryption: str) -> None:
    with bare_servers(2) as servers:
        laptop = servers.laptop
        firewalls = [(host, FIREWALLS[name]) for host, name in zip(servers.hosts, names, strict=True)]
        for host, firewall in firewalls:
            firewall.boot(host)
        first, second = (servers.address(host, "admin") for host in servers.hosts)
        output = laptop.shoal("cluster", "create", f"--data-path-encryption={encryption}", first)
        output += laptop.shoal("cluster", "add", second)
        assert output.count("Firewall rules for") == 2, output
        assert "was not tested" not in output
        assert "cannot reach" not in output

        servers.deploy_web_service()
        laptop.shoal("service", "update", "--detach", "--restart-condition=any", "shop_web")
        for host in servers.hosts:
            assert "traffic-test" not in host.docker("images") + host.docker("network", "ls") + host.docker("ps", "-a")
            host.docker("load", "--input", str(busybox_archive()))
            host.docker("network", "create", "--opt", "com.docker.network.bridge.name=custom0", "later")
        wait_for_traffic(servers)
        assert "firewall" not in laptop.try_shoal("doctor").stdout

        for host, firewall in firewalls:
            host.run("sh", "-ec", firewall.reload)
        wait_for_traffic(servers)

        for host, firewall in firewalls:
            host.kill()
            servers.boot(host)
            firewall.boot(host)
        wait_for_traffic(servers)
        assert "firewall" not in laptop.try_shoal("status").stdout


def wait_for_open_ports(servers: Servers, expected: set[int]) -> None:
    """Wait until exactly these of the ports 80, 443, 8080 and 9090 respond to the laptop."""

    def responds(port: int) -> bool:
        command = servers.lab.rack.command("curl", "--max-time", "1", f"http://{servers.hosts[0].ip}:{port}/")
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    until(lambda: set(filter(responds, (80, 443, 8080, 9090))) == expected, f"only {expected} respond", timeout=40)


def test_ufw_rules_apply_to_published_ports_and_precede_the_rules_of_shoal() -> None:
    with bare_servers(1) as servers:
        [host] = servers.hosts
        FIREWALLS["ufw"].boot(host)
        host.run("sh", "-ec", "ufw deny 8080/tcp; ufw allow from 192.0.2.1 to any port 443")
        assert "restrict 443/tcp" in servers.laptop.shoal("cluster", "create", servers.address(host))
        servers.deploy_web_service()
        servers.laptop.shoal("service", "update", "--detach", "--restart-condition=any", "shop_web")
        host.docker("load", "--input", str(busybox_archive()))
        for network, port in (
            ("--publish=9090:80", "80"),
            ("--network=host", f"{host.ip}:80"),
            ("--network=host", f"{host.ip}:443"),
        ):
            host.docker("run", "--detach", "--restart=always", network, "busybox", "httpd", "-f", "-p", port)
        wait_for_open_ports(servers, {80, 9090})
        host.docker("run", "--rm", "busybox", "sh", "-c", f"until wget -qO- http://{host.ip}:8080/; do sleep 1; done")

        for change, expected in (
            ("ufw deny 80", {9090}),  # the containers' own port 80 does not count
            (f"ufw insert 1 allow from {OUTSIDE} to any port 8080", {8080, 9090}),
            ("ufw allow from 192.0.2.1 to any port 9090", {8080}),
            ("ufw delete allow from 192.0.2.1 to any port 443; ufw delete deny 80", {80, 8080}),
            (f"ufw default allow routed; ufw deny from {OUTSIDE}", {8080}),
            (f"ufw delete deny from {OUTSIDE}; ufw reload", {80, 8080}),
        ):
            host.run("sh", "-ec", change)
            wait_for_open_ports(servers, expected)
        assert "-F SHOAL-UFW" not in host.run("cat", "/var/log/shoald.log"), "a reload lifted the restrictions"

        host.kill()
        servers.boot(host)
        FIREWALLS["ufw"].boot(host)
        wait_for_open_ports(servers, {80, 8080})
        host.run("ufw", "disable")
        wait_for_open_ports(servers, {80, 443, 8080, 9090})


def test_published_database_is_reported_by_plan_up_and_doctor() -> None:
    with bare_servers(1) as servers:
        laptop = servers.laptop
        laptop.shoal("cluster", "create", servers.address(servers.hosts[0]))
        servers.deploy_web_service()
        (laptop.directory / "compose.override.yaml").write_text('services: {web: {ports: ["5432:5432"]}}')
        assert laptop.try_shoal("up", "--wait").returncode == 1
        for command in (["plan"], ["up", "--wait", "--yes"], ["doctor"]):
            assert "service shop_web publishes PostgreSQL on port 5432" in laptop.try_shoal(*command).stdout


def test_block_is_reported_by_create_up_and_doctor_and_their_advice_removes_it() -> None:
    with bare_servers(1) as servers:
        laptop = servers.laptop
        [host] = servers.hosts
        FIREWALLS["iptables"].boot(host)
        original = host.run("iptables", "-S")
        created = laptop.try_shoal("cluster", "create", "--no-firewall", servers.address(host))
        assert created.returncode == 1
        assert f"containers cannot reach {OUTSIDE} outside" in created.stdout
        assert "a published port" in created.stdout

        servers.deploy_web_service()
        advice = "shoald setup --firewall --yes"
        assert advice in laptop.shoal("up", "--wait")
        assert advice in laptop.try_shoal("doctor").stdout
        assert host.run("iptables", "-S") == original

        host.run("sh", "-ec", f"/usr/local/bin/{advice}")
        assert servers.responding_nodes(host.ip) == {host.name}
        until(lambda: "firewall" not in laptop.try_shoal("status").stdout, "the warning has disappeared")


def test_rules_are_removed_if_the_hosts_still_cannot_reach_each_other() -> None:
    with bare_servers(2) as servers:
        host = servers.hosts[0]
        FIREWALLS["iptables"].boot(host)
        original = host.run("iptables", "-S")
        servers.lab.cut("worker1", "worker2")
        result = servers.laptop.try_shoal("cluster", "create", *map(servers.address, servers.hosts))
        assert result.returncode == 1
        assert "The new firewall rules were removed" in result.stdout
        assert host.run("iptables", "-S") == original
