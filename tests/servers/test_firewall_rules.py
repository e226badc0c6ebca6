"""Tests `shoald setup --firewall` with each real firewall, on a host without a cluster."""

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
