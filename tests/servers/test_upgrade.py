"""Tests `shoal cluster upgrade` through a real sshd, while requests arrive at every node."""

import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from common.version import OLDEST_SUPPORTED_VERSION
from examples.lab.host import Host
from tests.harness.images import busybox_archive
from tests.harness.lab import call_host_api, service_containers
from tests.harness.load import load
from tests.harness.servers import Servers, bare_servers
from tests.harness.upgrades import (
    MANUAL_INSTALL_SCRIPT,
    build_previous_wheel,
    run_upgrade,
    write_newer_client,
    write_previous_client,
)
from tests.harness.wait import until

pytestmark = pytest.mark.slow
SERVE = ("sh", "-c", "mkdir /www; echo ok >/www/index.html; exec httpd -f -p 80 -h /www")
WRITE = ("sh", "-c", "while sleep 1; do date >>/data/rows; done")
HEARTBEAT_PERIOD = 20 * 10**9  # not the default, and long enough for a busy machine


def running_installation(host: Host) -> str:
    """Return the directory of the virtual environment from which the host's daemon runs."""
    return host.run("sh", "-c", "cat /proc/$(cat /run/shoald.pid)/cmdline").partition("/bin/")[0]


@contextmanager
def undisturbed_service(servers: Servers, other_tasks: int = 0) -> Iterator[None]:
    """Assert that no request to a published port or a route fails during the block, and that no task is replaced."""
    manager, count = servers.hosts[0], len(servers.hosts)
    manager.docker("swarm", "update", "--dispatcher-heartbeat", f"{HEARTBEAT_PERIOD}ns")
    servers.lab.each(lambda host: host.docker("load", "--quiet", "-i", str(busybox_archive())))
    options = ["--publish", "8080:80", "--label", "shoal.web=http://shop.example.com", "--label", "shoal.web.port=80"]
    manager.docker(
        "service",
        "create",
        "--name",
        "web",
        "--quiet",
        "--no-resolve-image",
        f"--replicas={count}",
        *options,
        "busybox",
        *SERVE,
    )
    for host in servers.hosts:
        curl = ["curl", "-s", "--noproxy", "*", "--max-time", "5", "-H", "Host: shop.example.com", f"http://{host.ip}/"]
        command = servers.lab.rack.command(*curl)
        until(
            lambda c=command: subprocess.run(c, capture_output=True, check=False).stdout == b"ok\n",
            "the route works",
            every=0.5,
        )

    def list_tasks() -> set[tuple[str, str, int]]:
        tasks = call_host_api(manager, "/tasks")
        return {(t["ID"], t["Status"]["State"], t["Status"]["ContainerStatus"]["PID"]) for t in tasks}

    before = list_tasks()
    routed_request = "GET / HTTP/1.0\r\nHost: shop.example.com"
    with (
        load(servers.lab, 8080, concurrency=1) as direct,
        load(servers.lab, 80, concurrency=1, request=routed_request) as routed,
    ):
        yield
    print(f"{direct.count} direct and {routed.count} routed requests")  # noqa: T201
    assert (direct.failures, routed.failures) == ({}, {})
    assert min(direct.count, routed.count) > 100
    assert list_tasks() == before
    assert sum(len(host.docker("ps", "--quiet").split()) for host in servers.hosts) == count + other_tasks
    spec = call_host_api(manager, "/swarm")["Spec"]
    assert spec["Dispatcher"]["HeartbeatPeriod"] == HEARTBEAT_PERIOD
    assert not [label for label in spec.get("Labels") or () if "upgrade" in label]


def start_writer(servers: Servers) -> None:
    """Start a task that keeps writing to a replicated volume, and that fencing stops if its node loses the lease."""
    servers.lab.each(lambda host: host.docker("load", "--quiet", "-i", str(busybox_archive())))
    options = ["--quiet", "--no-resolve-image", "--mount", "source=data,target=/data,volume-label=shoal.copies=2"]
    servers.hosts[0].docker("service", "create", "--name", "writer", *options, "busybox", *WRITE)


def assert_new_write_is_replicated(servers: Servers, row: str) -> None:
    [primary] = [host for host in servers.hosts if service_containers(host, "writer")]
    [container] = service_containers(primary, "writer")
    primary.docker("exec", container, "sh", "-c", 'echo "$0" >>/data/rows', row)

    replicas = [host for host in servers.hosts if host is not primary]
    read_rows = "cat /var/lib/shoal/volumes/.copies/data/data/rows || true"
    until(
        lambda: all(row in host.run("sh", "-c", read_rows) for host in replicas),
        f"both replicas have the row '{row}'",
        timeout=120,
        every=1,
    )


def install_previous_release(servers: Servers, wheel: Path) -> None:
    """Install every host manually, and form a cluster with up to three managers."""

    def install(host: Host) -> None:
        shutil.copy(wheel, host.root / "tmp")
        host.run(
            "env",
            "-i",
            "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin",
            "sh",
            "-ec",
            MANUAL_INSTALL_SCRIPT,
            "sh",
            f"/tmp/{wheel.name}",
            timeout=600,
        )
        until(host.answers, "the daemon responds", timeout=120, every=0.5)

    servers.lab.each(install)
    first, *others = servers.hosts
    first.docker("swarm", "init", "--advertise-addr", first.ip)
    for index, host in enumerate(others):
        token = first.docker("swarm", "join-token", "--quiet", "manager" if index < 2 else "worker").strip()
        host.docker("swarm", "join", "--token", token, "--advertise-addr", host.ip, first.ip)


def test_three_managers_of_the_previous_release_upgrade_under_load_without_a_failed_request() -> None:
    with bare_servers(3) as servers:
        create = [*write_previous_client(servers.laptop), "cluster", "create", *map(servers.address, servers.hosts)]
        subprocess.run(create, stdin=subprocess.DEVNULL, check=True)
        encryption = call_host_api(servers.hosts[0], "/swarm").get("DataPathEncryption")
        [previous] = {running_installation(host) for host in servers.hosts}
        start_writer(servers)
        assert_new_write_is_replicated(servers, "before the upgrade")

        with undisturbed_service(servers, other_tasks=1):
            code, output = run_upgrade(servers.laptop.shoal_command())
            assert (code, output.count("upgraded")) == (0, 3)
            assert_new_write_is_replicated(servers, "after the upgrade")

        [current] = {running_installation(host) for host in servers.hosts}
        assert current != previous
        assert call_host_api(servers.hosts[0], "/swarm").get("DataPathEncryption") == encryption


def test_upgrade_with_a_reverted_node_fails_no_request() -> None:
    with bare_servers(3) as servers:
        old_client = write_previous_client(servers.laptop)
        create = [*old_client, "cluster", "create", *map(servers.address, servers.hosts)]
        subprocess.run(create, stdin=subprocess.DEVNULL, check=True)
        leader, upgraded, reverted = servers.hosts
        [previous] = {running_installation(host) for host in servers.hosts}

        with undisturbed_service(servers):
            code, output = run_upgrade(write_newer_client(servers.laptop, broken_on=reverted.name), "--timeout=90s")
            assert code == 1
            assert "It was reverted, and is healthy again" in output
            assert [running_installation(host) == previous for host in servers.hosts] == [True, False, True]

            # Each version stores a change, and the other one reads it.
            for writer, reader in ((leader, upgraded), (upgraded, reverted)):
                writer.docker("config", "create", writer.name, "-", stdin="setting")
                until(lambda w=writer, r=reader: w.name in r.docker("config", "ls"), "the config is replicated")

            code, output = run_upgrade(servers.laptop.shoal_command())
            assert code == 0

        [current] = {running_installation(host) for host in servers.hosts}
        assert current != previous
        assert {*reverted.docker("config", "ls", "--format", "{{.Name}}").split()} == {leader.name, upgraded.name}


def test_downgrade_to_the_previous_release_fails_no_request() -> None:
    with bare_servers(1) as servers:
        [host] = servers.hosts
        create = [*servers.laptop.shoal_command(), "cluster", "create", servers.address(host)]
        subprocess.run(create, stdin=subprocess.DEVNULL, check=True)

        with undisturbed_service(servers):
            code, _ = run_upgrade(write_previous_client(servers.laptop), "--allow-downgrade")
            assert code == 0

        assert f"shoal.{OLDEST_SUPPORTED_VERSION}" in host.docker("node", "ls")


def test_create_shows_the_error_of_a_crashing_daemon_and_can_be_repeated() -> None:
    with bare_servers(1) as servers:
        [host] = servers.hosts
        create = ("cluster", "create", servers.address(host))
        broken = write_newer_client(servers.laptop, broken_on=host.name)
        result = subprocess.run(
            [*broken, *create], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )
        assert result.returncode == 1
        assert "the daemon exits as it starts" in result.stderr
        assert "this release is broken" in result.stderr

        assert "The cluster is ready" in servers.laptop.shoal(*create)


def test_lease_of_a_killed_client_expires() -> None:
    with bare_servers(1) as servers:
        [host] = servers.hosts
        servers.laptop.shoal("cluster", "create", servers.address(host))
        normal = call_host_api(host, "/swarm")["Spec"]
        run_upgrade(write_newer_client(servers.laptop), kill_at="stays healthy")
        until(
            lambda: call_host_api(host, "/swarm")["Spec"] == normal,
            "the heartbeat period is restored",
            timeout=90,
            every=1,
        )


def test_manually_installed_previous_release_is_reverted_resumed_and_upgraded(tmp_path: Path) -> None:
    with bare_servers(4) as servers:
        install_previous_release(servers, build_previous_wheel(tmp_path))
        first, second, third, worker = servers.hosts
        hosts = [servers.address(host, "admin" if host is second else "root") for host in servers.hosts]
        client = servers.laptop.shoal_command()
        assert worker.name in servers.laptop.shoal("-H", f"ssh://{hosts[0]}", "node", "ls")
        with undisturbed_service(servers):
            assert run_upgrade(client, "--dry-run", *hosts)[1].count("(manual)") == 4
            assert first.run("ls", "/opt") == "pipx\n"

            code, output = run_upgrade(
                write_newer_client(servers.laptop, broken_on=second.name), "--timeout=45s", *hosts
            )
            assert code == 1
            assert "It was reverted, and is healthy again" in output
            assert "this release is broken" in output
            assert ["pipx" in running_installation(host) for host in servers.hosts] == [True, True, True, False]
            assert "pipx" in second.run("readlink", "/usr/local/bin/shoal")

            run_upgrade(client, *hosts, kill_at=f"{worker.ip}.*starting shoald")
            run_upgrade(client, *hosts, kill_at=f"{third.ip}.*stays healthy")
            code, output = run_upgrade(client, *hosts)
            assert code == 0
        [installation] = {running_installation(host) for host in servers.hosts}
        assert installation.startswith("/opt/shoal/releases/")
        path, holder = re.search(r"The backup is (\S+) on \w+@(\S+)\.", output).groups()
        next(host for host in servers.hosts if host.ip == holder).run("/usr/local/bin/shoal", "cluster", "verify", path)
        code, output = run_upgrade([*client, "-H", f"ssh://{hosts[1]}"])
        assert (code, output.count("up to date")) == (0, 4)


def test_single_autolocked_manager_is_upgraded_and_recovers_from_an_interrupted_broken_release() -> None:
    with bare_servers(1) as servers:
        [host], laptop = servers.hosts, servers.laptop
        laptop.shoal("cluster", "create", servers.address(host))
        with undisturbed_service(servers):
            broken = write_newer_client(laptop, broken_on=host.name)
            run_upgrade(broken, kill_at="waiting: ")
            assert "was reverted" in run_upgrade(broken, "--timeout=5s")[1]
            until(lambda: laptop.try_shoal("node", "ls").returncode == 0, "the manager is back", every=0.5)

            laptop.shoal("swarm", "update", "--autolock")
            client = write_newer_client(laptop)
            (host.root / "etc/systemd/system/shoald.service.d").mkdir()
            override = host.root / "etc/systemd/system/shoald.service.d/flags.conf"
            override.write_text("[Service]\nExecStart=\nExecStart=/usr/local/bin/shoald --debug\n")
            assert "flags.conf changes the command line" in run_upgrade(client)[1]
            override.unlink()
            code, output = run_upgrade(client)
            assert (code, "encrypted with the unlock key" in output) == (0, True)
        assert len(host.run("ls", "/opt/shoal/releases").split()) == 2
        assert len(host.run("ls", "/opt/shoal/backups").split()) == 1
