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
