"""Tests `shoal cluster create`, `add` and `remove` through a real sshd, with interruptions and difficult networks."""

import os
import signal
import subprocess

import pytest

from examples.lab.host import Host
from tests.harness.images import busybox_archive
from tests.harness.servers import Servers, bare_servers, dependency_wheels
from tests.harness.wait import until

pytestmark = pytest.mark.slow
# One status of each phase, in order.
PHASES = (
    "uploading Shoal",
    "installing Shoal and its Python dependencies",
    "installing packages and starting shoald",
    "creating the cluster",
    "joining the cluster",
    "promoting to manager",
    "testing the overlay network",
)
DATA_PROJECT = """\
name: notes
services:
  db:
    image: busybox
    command: sleep infinity
    stop_signal: SIGKILL
    volumes: ["data:/data"]
volumes:
  data:
"""


def interrupt_at(servers: Servers, status: str, *arguments: str) -> None:
    """Run `shoal`, and kill it and its ssh processes as soon as it prints `status`."""
    command = servers.laptop.shoal_command(*arguments)
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, process_group=0
    ) as process:
        lines = []
        for line in process.stdout:
            lines.append(line)
            if status in line:
                os.killpg(process.pid, signal.SIGKILL)
                return
    raise AssertionError(f"the command never printed {status!r}:\n{''.join(lines)}")


def list_nodes(servers: Servers) -> list[str]:
    return sorted(servers.laptop.shoal("node", "ls", "--format", "{{.Hostname}} {{.Status}}").splitlines())


def assert_all_hosts_serve(servers: Servers) -> None:
    assert list_nodes(servers) == [f"{host.name} Ready" for host in servers.hosts]
    servers.deploy_web_service()
    names = {host.name for host in servers.hosts}
    for host in servers.hosts:
        until(lambda host=host: servers.responding_nodes(host.ip) == names, f"{host.name} routes to all tasks")


def assert_refused(servers: Servers, message: str, *arguments: str) -> None:
    result = servers.laptop.try_shoal("cluster", *arguments)
    assert (result.returncode, message in result.stdout) == (1, True), result.stdout


def drop_input(host: Host, match: str) -> None:
    rules = f"table inet firewall {{ chain input {{ type filter hook input priority -10; {match} drop; }}; }}"
    host.run("nft", rules)


def test_create_and_remove_finish_after_an_interruption_in_each_phase() -> None:
    with bare_servers(3) as servers:
        hosts = [servers.address(host, "admin") for host in servers.hosts]
        for status in PHASES:
            interrupt_at(servers, status, "cluster", "create", *hosts)
        assert servers.laptop.shoal("cluster", "create", *hosts).count("ready (manager)") == 3
        assert_all_hosts_serve(servers)

        for status in ("drained", "leaving the cluster"):
            interrupt_at(servers, status, "cluster", "remove", hosts[0])
        servers.laptop.shoal("cluster", "remove", hosts[0])
        assert list_nodes(servers) == ["worker2 Ready", "worker3 Ready"]


def test_create_finishes_after_power_failures() -> None:
    with bare_servers(2) as servers:
        hosts, victim = [*map(servers.address, servers.hosts)], servers.hosts[1]
        for status in ("installing Shoal and its Python dependencies", "joining the cluster"):
            interrupt_at(servers, f"{hosts[1]}  {status}", "cluster", "create", *hosts)
            victim.kill()
            servers.boot(victim)
        until(victim.answers, "shoald has started")
        servers.laptop.shoal("cluster", "create", *hosts)
        assert_all_hosts_serve(servers)


def test_hosts_behind_one_to_one_nat_advertise_their_public_addresses() -> None:
    with bare_servers(3) as servers:
        for host in servers.hosts:
            host.put_behind_nat("one-to-one")
        first, second, third = map(servers.address, servers.hosts)
        servers.laptop.shoal("cluster", "create", first, second)
        servers.laptop.shoal("cluster", "add", third)
        for host in servers.hosts:
            assert host.docker("info", "--format", "{{.Swarm.NodeAddr}}") == f"{host.ip}\n"
        assert_all_hosts_serve(servers)


def test_network_problems_are_reported_before_any_change() -> None:
    with bare_servers(3) as servers:
        hosts, (_, second, third) = [*map(servers.address, servers.hosts)], servers.hosts
        drop_input(second, "udp dport 4789")
        assert_refused(servers, f"cannot reach 4789/udp at {second.ip} (timed out)", "create", *hosts)
        third.run("busybox", "httpd", "-p", "7946")
        assert_refused(servers, f"{hosts[2]}: port 7946/tcp is in use", "create", *hosts)
        assert_refused(servers, "the host is unreachable", "create", hosts[0], "root@10.77.0.200")
        assert [host.run("ls", "-A", "/opt") for host in servers.hosts] == [""] * 3


def test_offline_install_other_clusters_and_the_overlay_test() -> None:
    with bare_servers(2) as servers:
        laptop, (first, second) = servers.laptop, map(servers.address, servers.hosts)
        for host in servers.hosts:
            (host.root / "etc/pip.conf").write_text("[global]\nno-index = yes\ncompile = no\n")
        assert_refused(servers, "or pass --wheels", "create", first)
        wheels = f"--wheels={dependency_wheels()}"
        laptop.shoal("cluster", "create", wheels, "--name", "other", second)
        assert_refused(servers, f"{second}: is already in another cluster", "create", wheels, first, second)

        servers.hosts[1].shoal("swarm", "leave", "--force")
        laptop.shoal("cluster", "create", wheels, first, second)
        drop_input(servers.hosts[1], "udp dport 4789")
        assert_refused(servers, "overlay network does not work", "create", first, second)


def test_remove_protects_data_and_handles_a_dead_host() -> None:
    with bare_servers(3) as servers:
        laptop, hosts = servers.laptop, [*map(servers.address, servers.hosts)]
        laptop.shoal("cluster", "create", "--managers", "1", *hosts)
        servers.lab.each(lambda host: host.docker("load", "--input", str(busybox_archive())))
        (laptop.directory / "compose.yaml").write_text(DATA_PROJECT)
        laptop.shoal("up", "--wait")
        laptop.shoal("exec", "notes_db", "sh", "-c", "echo kept >/data/note")
        laptop.shoal("volume", "move", "notes_data", "worker2")

        laptop.shoal("cluster", "remove", hosts[1])
        until(
            lambda: laptop.try_shoal("exec", "notes_db", "cat", "/data/note").stdout == "kept\n", "the data has moved"
        )

        servers.hosts[2].kill()
        assert_refused(servers, "pass --force", "remove", hosts[2])
        laptop.shoal("cluster", "remove", "--force", hosts[2])
        assert list_nodes(servers) == ["worker1 Ready"]


def test_host_with_an_outdated_crun_uses_runc_and_admits_a_teammate_after_usermod() -> None:
    with bare_servers(1) as servers:
        laptop = servers.laptop
        [host] = servers.hosts
        host.run("install", "/dev/stdin", "/usr/local/bin/crun", stdin="#!/bin/sh\necho crun version 0.17\n")
        laptop.shoal("cluster", "create", servers.address(host))
        assert "Default Runtime: runc" in laptop.shoal("info")
        servers.deploy_web_service()
        assert servers.responding_nodes(host.ip) == {host.name}

        connect = ("cluster", "connect", "--name", "teammate", servers.address(host, "admin"))
        assert "usermod --append --groups shoal" in laptop.try_shoal(*connect).stdout
        host.run("usermod", "--append", "--groups", "shoal", "admin")
        laptop.shoal(*connect)
