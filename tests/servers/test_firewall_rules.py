"""Tests `shoald setup --firewall` with each real firewall, on a host without a cluster."""

import re
import sys
from collections.abc import Iterator

import pytest

from examples.lab.host import REPO, Host
from examples.lab.layout import LabError
from tests.harness.firewalls import FIREWALLS
from tests.harness.servers import bare_servers

pytestmark = pytest.mark.slow


@pytest.fixture
def host() -> Iterator[Host]:
    with bare_servers(1) as servers:
        yield servers.hosts[0]


def set_up_firewall(host: Host, *options: str) -> str:
    shoald = [
        "env",
        f"PYTHONPATH={REPO}",
        "PATH=/usr/local/sbin:/usr/sbin:/usr/bin",
        sys.executable,
        "-m",
        "shoal",
        "daemon",
    ]
    return host.run(*shoald, "setup", "--firewall", *options)


@pytest.mark.parametrize("name", FIREWALLS)
def test_rules_are_listed_added_once_and_removed_without_a_trace(host: Host, name: str) -> None:
    firewall = FIREWALLS[name]
    firewall.boot(host)
    original = host.run("sh", "-ec", firewall.dump)
    assert set_up_firewall(host).count("7946") > 1
    assert host.run("sh", "-ec", firewall.dump) == original

    set_up_firewall(host, "--yes")
    assert "7946" in host.run("sh", "-ec", firewall.dump)
    assert set_up_firewall(host) == "Nothing to do.\n"

    set_up_firewall(host, "--remove", "--yes")
    assert host.run("sh", "-ec", firewall.dump) == original


def test_ufw_keeps_the_rules_of_the_administrator(host: Host) -> None:
    FIREWALLS["ufw"].boot(host)
    host.run("sh", "-ec", "ufw deny 80/tcp; ufw allow 443/tcp")
    original = host.run("ufw", "show", "added")
    set_up_firewall(host, "--yes")
    assert host.run("ufw", "show", "added").startswith(original)
    set_up_firewall(host, "--remove", "--yes")
    assert host.run("ufw", "show", "added") == original


@pytest.mark.parametrize(
    ("name", "allow_list"),
    [
        ("ufw", "ufw allow from 192.0.2.0/24 to any port 443,8000 proto tcp"),
        (
            "iptables",
            "iptables -N CDN; iptables -A CDN -s 192.0.2.1 -j ACCEPT; iptables -I INPUT -p tcp --dport 443 -j CDN",
        ),
        ("nftables", "nft 'insert rule inet filter input ip saddr 192.0.2.1 tcp dport { 440-450, 8000 } accept'"),
        (
            "firewalld",
            "firewall-cmd --add-rich-rule='rule family=ipv4 source address=192.0.2.1 service name=https accept'",
        ),
        ("firewalld", "firewall-cmd --zone=dmz --add-source=192.0.2.1; firewall-cmd --zone=dmz --add-port=443/tcp"),
    ],
    ids=["ufw", "iptables", "nftables", "rich-rule", "zone"],
)
def test_port_with_an_allow_list_is_not_opened(host: Host, name: str, allow_list: str) -> None:
    def count_rules(port: int) -> int:
        return len(re.findall(rf"(?<!ctorigdstport) {port}\b", host.run("sh", "-ec", FIREWALLS[name].dump)))

    FIREWALLS[name].boot(host)
    host.run("sh", "-ec", allow_list)
    original = count_rules(443)
    assert "Your own rules restrict 443/tcp to" in set_up_firewall(host, "--yes")
    assert count_rules(443) == original
    assert count_rules(80)
    assert set_up_firewall(host) == "Nothing to do.\n"


def test_every_form_of_ufw_rule_is_translated_once_and_removed(host: Host) -> None:
    firewall = FIREWALLS["ufw"]
    firewall.boot(host)
    for rule in (
        "limit 2222/tcp",
        "allow in on eth1 to any port 5432",
        "reject log 5432",
        "deny 6000:6010,6020/udp",
        "deny from 192.0.2.0/24 port 53 to 198.51.100.1 port 54",
        "deny to 198.51.100.0/24",
        "reject from 2001:db8::/32 to 2001:db8::1",
        "deny from 192.0.2.9 proto gre",
        "deny 'WWW Cache'",
    ):
        host.run("sh", "-ec", f"ufw {rule}")
    original = host.run("sh", "-ec", firewall.dump)
    commands = set_up_firewall(host, "--yes")
    assert "--ctorigdstport 8080 -j DROP" in commands
    assert "--ctorigdstport 2222 -m recent --update --seconds 30 --hitcount 6" in commands
    assert set_up_firewall(host) == "Nothing to do.\n"
    set_up_firewall(host, "--remove", "--yes")
    assert host.run("sh", "-ec", firewall.dump) == original


def test_firewalld_keeps_runtime_rules_and_does_not_trust_other_bridges(host: Host) -> None:
    FIREWALLS["firewalld"].boot(host)
    host.run("sh", "-ec", "firewall-cmd --add-port=2222/tcp --add-port=443/tcp; ip link add br-lan type bridge")
    set_up_firewall(host, "--yes")
    assert host.run("firewall-cmd", "--zone=trusted", "--list-interfaces").split() == ["shoal0"]
    set_up_firewall(host, "--remove", "--yes")
    assert {*host.run("firewall-cmd", "--list-ports").split()} == {"2222/tcp", "443/tcp"}


def test_jump_stays_behind_the_rules_of_docker_and_of_the_administrator(host: Host) -> None:
    host.run("sh", "-ec", "iptables -P FORWARD DROP; iptables -N DOCKER-USER; iptables -A FORWARD -j DOCKER-USER")
    set_up_firewall(host, "--yes")
    host.run("iptables", "-A", "FORWARD", "-s", "192.0.2.1", "-j", "DROP")
    set_up_firewall(host, "--yes")
    assert host.run("iptables", "-S", "FORWARD").splitlines()[1:] == [
        "-A FORWARD -j DOCKER-USER",
        "-A FORWARD -s 192.0.2.1/32 -j DROP",
        "-A FORWARD -j SHOAL-FORWARD",
    ]


def test_failed_command_undoes_the_earlier_ones(host: Host) -> None:
    FIREWALLS["iptables"].boot(host)
    original = host.run("iptables", "-S")
    without_module = (
        '#!/bin/sh\ncase "$*" in *devgroup*) echo no such match; exit 2;; esac\nexec /usr/sbin/iptables "$@"\n'
    )
    host.run("install", "/dev/stdin", "/usr/local/sbin/iptables", stdin=without_module)
    with pytest.raises(LabError, match="no such match"):
        set_up_firewall(host, "--yes")
    assert host.run("iptables", "-S") == original
    assert not (host.root / "etc/shoal/firewall.json").exists()
