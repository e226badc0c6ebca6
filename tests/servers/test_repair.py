"""Tests the repair, replacement and removal of servers through a real sshd."""

import os
import re
import shutil
from functools import partial

import pytest

from examples.lab.host import Host
from tests.harness.filesystems import require_filesystem
from tests.harness.firewalls import FIREWALLS
from tests.harness.images import BUSYBOX, busybox_archive
from tests.harness.lab import call_host_api
from tests.harness.servers import Servers, bare_servers
from tests.harness.wait import until

pytestmark = pytest.mark.slow
# After a distribution upgrade, the packages are in the directory of a Python version that no longer exists.
REPLACE_PYTHON = "cd /opt/shoal/current/lib; mv python3* python3.0"
EXT4_DATA_DIRECTORY = "mkfs.ext4 -q /tmp/data.img 8g; umount /var/lib/shoal; mount -o loop /tmp/data.img /var/lib/shoal"
# A host inherits these from the machine when it boots, and loses them when those tests end.
OTHER_TESTS_MOUNTS = "^/(dev/shm|run/netns|var/tmp)/"


def wait_for_three_managers(servers: Servers) -> None:
    def list_states() -> list[str]:
        return sorted(servers.laptop.shoal("node", "ls", "--format", "{{.Status}}/{{.ManagerStatus}}").split())

    until(
        lambda: list_states() == ["Ready/Leader", "Ready/Reachable", "Ready/Reachable"],
        "three managers are up",
        every=2,
    )


def run_with_volume(host: Host, script: str) -> str:
    host.docker("load", "--quiet", "--input", str(busybox_archive()))
    return host.docker("run", "--rm", "--volume", "notes:/data", "busybox", "sh", "-c", script)


def describe_host(host: Host) -> str:
    """Return everything that an uninstallation must restore."""
    scripts = (
        "nft -s list ruleset",
        "ip -o link | cut -d : -f 2",
        f"cut -d ' ' -f 5 /proc/self/mountinfo | grep -Ev '{OTHER_TESTS_MOUNTS}'",
        "ls -A /opt /usr/local/bin /etc/systemd/system /etc/needrestart/conf.d",
        "ps -eo args | grep -E '[/]run/shoal|[h]ttpd|[w]ireguard' || true",
    )
    return "\n".join(host.run("sh", "-c", script) for script in scripts)


def test_cluster_grows_to_three_managers_and_survives_new_pythons_and_a_reinstalled_server() -> None:
    with bare_servers(3) as servers:
        laptop = servers.laptop
        first, second, third = servers.hosts
        laptop.shoal("cluster", "create", servers.address(first))
        laptop.shoal("swarm", "update", "--dispatcher-heartbeat", "20s")  # for a busy machine
        laptop.shoal("cluster", "add", servers.address(second, "admin"))
        laptop.shoal("cluster", "add", servers.address(third))
        wait_for_three_managers(servers)
        node_ids = laptop.shoal("node", "ls", "--quiet")
        run_with_volume(first, "echo kept >/data/note")

        servers.lab.each(lambda host: host.run("/usr/local/sbin/systemctl", "stop", "shoald"))
        for host in (first, second):
            host.run("sh", "-ec", REPLACE_PYTHON)
        plan = laptop.shoal("cluster", "upgrade", "--dry-run")
        assert (plan.count("the installation is broken"), plan.count("restart shoald")) == (2, 1), plan
        assert laptop.shoal("cluster", "upgrade").count("repaired") == 3
        assert laptop.shoal("node", "ls", "--quiet") == node_ids
        assert run_with_volume(first, "cat /data/note") == "kept\n"

        laptop.shoal("node", "update", "--label-add", "zone=c", third.name)
        third.kill()
        servers.lab.rack.run("find", str(servers.lab.folder.disk(third.name)), "-xdev", "-mindepth", "1", "-delete")
        servers.boot(third)
        until(lambda: "Down" in laptop.try_shoal("node", "ls").stdout, "the node is down", timeout=90, every=2)
        assert "replace former node" in laptop.shoal("cluster", "add", servers.address(third))
        wait_for_three_managers(servers)
        assert call_host_api(first, f"/nodes/{third.name}")["Spec"]["Labels"]["zone"] == "c"


def test_images_move_off_removed_servers_and_all_nodes_can_be_removed() -> None:
    with bare_servers(3) as servers:
        laptop = servers.laptop
        *old, new = map(servers.address, servers.hosts)
        laptop.shoal("cluster", "create", *old)
        laptop.shoal("swarm", "update", "--dispatcher-heartbeat", "20s")
        project = laptop.directory / "shop"
        project.mkdir()
        shutil.copy(BUSYBOX, project)
        (project / "data").write_bytes(os.urandom(30_000_000))
        (project / "Dockerfile").write_text('FROM scratch\nCOPY busybox data /\nCMD ["/busybox"]\n')
        (project / "compose.yaml").write_text("services: {report: {build: ., deploy: {replicas: 0}}}")
        laptop.shoal("up", "--file", "shop/compose.yaml")
        laptop.shoal("cluster", "add", new)

        servers.lab.slow("worker3", "worker1,worker2", 8_000_000)
        assert "waiting for registry images" in laptop.shoal("cluster", "remove", *old)
        laptop.shoal("pull", "localhost:5000/shop-report")

        laptop.shoal("cluster", "add", *old)
        assert "still has services" in laptop.try_shoal("cluster", "remove", new, *old).stdout
        assert "no longer exists" in laptop.shoal("cluster", "remove", "--force", new, *old)
        assert not any(call_host_api(host, "/info")["Swarm"].get("NodeAddr") for host in servers.hosts)


@pytest.mark.parametrize("has_pool", [False, True], ids=["plain", "pool"])
def test_only_server_is_repaired_and_uninstalled_and_keeps_its_data_until_asked(has_pool: bool) -> None:
    if has_pool:
        require_filesystem("xfs")
    with bare_servers(1) as servers:
        [host] = servers.hosts
        laptop = servers.laptop
        address = servers.address(host, "admin")
        uninstall = partial(laptop.try_shoal, "cluster", "remove", "--uninstall", address)
        FIREWALLS["nftables"].boot(host)
        host.run("mkdir", "-p", "/etc/needrestart/conf.d", "/etc/systemd/system")
        if has_pool:
            host.run("sh", "-ec", EXT4_DATA_DIRECTORY)
        bare = describe_host(host)
        laptop.shoal("cluster", "create", address)
        if has_pool:
            host.run(
                "env",
                "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin",
                "shoald",
                "setup",
                "--volume-pool=file",
                "--yes",
            )
            until(host.answers, "shoald responds", timeout=120)
        is_exempt = 'do "/etc/needrestart/conf.d/shoal.conf"; print grep { "shoald.service" =~ $_ } keys %{$nrconf{override_rc}}'
        assert host.run("perl", "-e", is_exempt)
        run_with_volume(host, "echo kept >/data/note")
        options = ["--publish=8080:80", "--label=shoal.web=http://shop.example.com", "--label=shoal.web.port=80"]
        host.docker(
            "service", "create", "--name=web", "--quiet", "--no-resolve-image", *options, "busybox", "httpd", "-f"
        )
        host.docker("run", "--detach", "--volume=notes:/data", "--stop-signal=KILL", "busybox", "httpd", "-f")
        containers = host.docker("ps", "--quiet")

        host.run("sh", "-ec", REPLACE_PYTHON)  # the daemon keeps running
        assert "repaired" in laptop.shoal("cluster", "add", address)
        assert {*containers.split()} <= {*host.docker("ps", "--quiet").split()}

        assert "still has services" in uninstall().stdout
        result = uninstall("--force")
        assert result.returncode == 0, result.stdout
        assert describe_host(host) == bare

        laptop.shoal("cluster", "create", address)
        assert run_with_volume(host, "cat /data/note") == "kept\n"
        host.run("/usr/local/bin/shoal", "cluster", "verify", re.search(r"its state is (\S+)", result.stdout)[1])
        assert "pass --yes" in uninstall("--delete-data").stdout

        host.docker("swarm", "leave", "--force")
        host.docker("run", "--detach", "--init", "--volume=notes:/data", "busybox", "httpd", "-f")
        host.run("/usr/local/sbin/systemctl", "stop", "shoald")
        result = uninstall("--delete-data", "--yes")
        assert result.returncode == 0, result.stdout
        assert describe_host(host) == bare
        assert not [*(host.root / "var/lib").glob("shoal/*")]
