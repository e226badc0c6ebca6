"""Tests the firewall's upkeep on a server with another root directory and a health port, on data that 0.7.0 stored."""

import re
import sys
from pathlib import Path

import pytest

from examples.lab.host import REPO
from tests.harness.firewalls import FIREWALLS
from tests.harness.images import busybox_archive
from tests.harness.release import VersionedHost, VersionedLab, booted_lab
from tests.harness.wait import until

pytestmark = pytest.mark.slow

PORTS = (2376, 5432, 6379, 8404, 8405)
WRITING_RELEASE = "7591a162"  # 0.7.0, whose firewall records lack the fields that later releases added


def set_up_firewall(host: VersionedHost, source: Path) -> str:
    return host.run(
        "env", f"PYTHONPATH={source}", sys.executable, "-m", "shoal", "daemon", "setup", "--firewall", "--yes"
    )


def wait_for_open_ports(lab: VersionedLab, expected: set[int]) -> None:
    probe = f"timeout 2 bash -c '</dev/tcp/{lab.hosts[0].ip}/$0' 2>/dev/null"
    script = "".join(f"({probe.replace('$0', str(port))} && echo {port}) & " for port in PORTS)

    def list_open_ports() -> set[int]:
        return {*map(int, lab.outside("sh", "-c", f"{script} wait").split())}

    until(lambda: list_open_ports() == expected, lambda: f"{list_open_ports()} becomes {expected}", timeout=60)


def run_client(host: VersionedHost, arguments: str) -> str:
    """Run the current client inside the host."""
    return host.run("env", f"PYTHONPATH={REPO}", "sh", "-c", f"{sys.executable} -m shoal {arguments}")


def read_firewall_findings(host: VersionedHost) -> str:
    """Return the findings even if one is an error, as while the upgraded daemon is still adding its bridge to firewalld."""
    return run_client(host, "doctor --format '{{.Topic}}: {{.Text}}: {{.Next}}' | sed -n /^firewall/p")


def start_release(lab: VersionedLab, name: str) -> VersionedHost:
    """Start the release with a TCP API and a health port, neither of which it opens, and two published ports."""
    [host] = lab.hosts
    FIREWALLS[name].boot(host)
    host.run("sh", "-ec", "mkdir -p /etc/shoal; echo 'root = \"/var/lib/shoal/disk2\"' >/etc/shoal/shoald.toml")
    host.install(WRITING_RELEASE)
    set_up_firewall(host, host.release / "source")
    host.start()
    lab.load(busybox_archive())
    host.shoal("swarm", "init", "--advertise-addr", host.ip)
    host.shoal("cluster", "api", "enable")  # the release's client runs inside the host
    host.shoal("web", "update", "--health-port", "8404")
    for port in (5432, 6379):
        host.docker("run", "--detach", "--restart=always", f"--publish={port}:80", "busybox", "httpd", "-f")
    return host


def upgrade(host: VersionedHost) -> None:
    """The checkout does not adopt this release's running containers, so they stop. Their restart policy starts them again."""
    host.docker("stop", "-t", "0", *host.docker("ps", "--quiet").split())
    host.stop()
    host.install_current()
    host.start()
    until(
        lambda: {"2376", "8404"} <= {*re.findall(r"\d+", read_firewall_findings(host))},
        "doctor names the ports",
        timeout=90,
    )


def test_upgrade_changes_no_port_of_ufw_until_a_command_does() -> None:
    with booted_lab(managers=1, workers=0) as lab:
        host = start_release(lab, "ufw")
        host.run("ufw", "deny", "5432/tcp")
        wait_for_open_ports(lab, {5432, 6379})

        upgrade(host)
        findings = read_firewall_findings(host)
        assert "`deny 5432/tcp` is not in effect" in findings
        assert "shoald setup --firewall --yes" in findings
        wait_for_open_ports(lab, {5432, 6379})

        host.kill()
        host.boot()
        FIREWALLS["ufw"].boot(host)
        host.start()
        wait_for_open_ports(lab, {5432, 6379})

        host.run("ufw", "deny", "6379/tcp")
        host.shoal("web", "update", "--health-port", "8404")
        wait_for_open_ports(lab, {5432, 8404})

        assert "ufw allow 2376/tcp" in set_up_firewall(host, REPO)
        wait_for_open_ports(lab, {2376, 8404})
        until(lambda: not read_firewall_findings(host), "doctor is satisfied")

        host.run("sh", "-ec", "ufw allow from 192.0.2.1 to any port 8405")
        host.shoal("web", "update", "--health-port", "8405")
        until(lambda: "8404" not in host.run("ufw", "show", "added"), "the former health port is closed")
        wait_for_open_ports(lab, {2376})

        host.shoal("web", "update", "--health-port", "8404")
        wait_for_open_ports(lab, {2376, 8404})
        host.run("sh", "-ec", "ufw allow from 192.0.2.1 to any port 8404")
        wait_for_open_ports(lab, {2376})


@pytest.mark.parametrize("name", ["firewalld", "nftables"])
def test_upgrade_opens_no_port_until_a_command_does(name: str) -> None:
    with booted_lab(managers=1, workers=0) as lab:
        host = start_release(lab, name)
        upgrade(host)
        wait_for_open_ports(lab, {5432, 6379})

        host.run("sh", "-ec", FIREWALLS[name].reload)
        host.shoal("web", "update", "--health-port", "8405")
        wait_for_open_ports(lab, {5432, 6379, 8405})
        run_client(host, "cluster api enable")
        wait_for_open_ports(lab, {2376, 5432, 6379, 8405})
        until(lambda: not read_firewall_findings(host), "doctor is satisfied", timeout=60)
