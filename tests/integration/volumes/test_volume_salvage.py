"""Tests that the writes which a failover lost can be read from an isolated copy, and that the copy never stays behind."""

import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.request import urlopen

import pytest

from examples.lab.hosts import Host
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers
from tests.harness.wait import until

pytestmark = pytest.mark.long

COMPOSE_FILE = """
services:
  db:
    image: busybox
    command: sh -c 'echo started >>/data/starts; exec httpd -f -p 8000 -h /data'
    stop_signal: SIGKILL
    privileged: true
    pid: host
    environment: {FORMAT: "{{literal}}"}
    secrets: [password]
    volumes: ["data:/data", "./wal:/wal", "./db.conf:/etc/db.conf:ro", "/var/run/docker.sock:/var/run/docker.sock"]
secrets:
  password: {file: ./password}
volumes:
  data:
    x-shoal: {copies: 1, failover_after: 20s}
"""


class Salvage(NamedTuple):
    client: subprocess.Popen[str]
    job: str


@contextmanager
def spawn_client(manager: Host, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-m", "shoal", "-H", manager.url, *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as client:
        try:
            yield client
        finally:
            client.kill()


def read_until(client: subprocess.Popen[str], pattern: str) -> str:
    """Return the pattern's group from the first line of output that matches."""
    assert client.stdout is not None
    output = ""
    for line in client.stdout:
        output += line
        if match := re.search(pattern, line):
            return match[1]
    pytest.fail(f"the client exited before it printed {pattern}:\n{output}")


@contextmanager
def salvage(manager: Host) -> Iterator[Salvage]:
    with spawn_client(manager, "volume", "salvage", "shop_data") as client:
        yield Salvage(client, read_until(client, r"port-forward (\S+)"))


def list_copies(host: Host) -> list[str]:
    return [path.name for path in (host.disk / "shoal/volumes").glob("salvage-*")]


def until_removed(manager: Host, host: Host) -> None:
    until(lambda: not list_copies(host), "the copies are removed", timeout=90, every=0.5)
    until(lambda: "salvage" not in manager.docker("service", "ls"), "the job is removed", every=0.5)
    assert "salvage" not in host.docker("ps", "--all")


def lose_a_write(cluster_lab: ClusterLab, project: Path) -> tuple[Host, str]:
    """Fail over without the primary's last write. Return the old primary once it has returned, and its task's hostname."""
    manager = cluster_lab.managers[0]
    manager.docker("node", "update", "--availability", "drain", manager.name)
    (project / "compose.yaml").write_text(COMPOSE_FILE)
    (project / "db.conf").write_text("tuned\n")
    (project / "password").write_text("hunter2\n")
    manager.shoal("up", "-d", "--yes", "-f", str(project / "compose.yaml"), "-p", "shop")

    def have_both_volumes(field: str) -> bool:
        volumes = call_host_api(manager, "/shoal/v1/cluster/volumes")
        return sum(any(each.get("Taken", True) for each in volume.get(field) or ()) for volume in volumes) == 2

    until(lambda: have_both_volumes("Copies"), "both volumes have a replica", timeout=90, every=1)
    (old,) = (host for host in cluster_lab.workers if service_containers(host, "shop_db"))
    (new,) = (host for host in cluster_lab.workers if host is not old)
    cluster_lab.cut(old.name, new.name)
    hostname = manager.shoal("exec", "shop_db", "sh", "-c", "echo lost | tee /data/row >/wal/row; sync; hostname")
    old.kill()
    cluster_lab.heal()
    until(lambda: service_containers(new, "shop_db"), "the service fails over", timeout=150, every=1)
    old.start()
    until(lambda: have_both_volumes("Aside"), "both volumes are set aside", timeout=90, every=1)
    return old, hostname.strip()


def check_copy(manager: Host, job: str, hostname: str) -> None:
    def run(script: str) -> list[str]:
        return manager.shoal("exec", job, "sh", "-c", script).split()

    assert run("cat /data/row /wal/row /etc/db.conf /run/secrets/password") == ["lost", "lost", "tuned", "hunter2"]
    assert run("echo $FORMAT; hostname; ls /sys/class/net; cat /proc/1/comm") == [
        "{{literal}}",
        hostname,
        "lo",
        "httpd",
    ]
    assert run("test -S /var/run/docker.sock || echo absent; test -e /dev/kmsg || echo absent") == ["absent", "absent"]
    with spawn_client(manager, "port-forward", job, ":8000") as forwarder:
        address = read_until(forwarder, r"Forwarding (127\.0\.0\.1:\d+)")
        with urlopen(f"http://{address}/row", timeout=30) as response:
            assert response.read() == b"lost\n"
    run("rm /data/row /wal/row")


def test_lost_writes_are_read_from_a_copy_that_is_always_removed(tmp_path: Path) -> None:
    with lab(managers=1, workers=2) as cluster_lab:
        manager = cluster_lab.managers[0]
        old, hostname = lose_a_write(cluster_lab, tmp_path)
        original = old.disk / "shoal/volumes/shop_data.before-2/_data"
        before = {path.name: path.read_text() for path in original.iterdir()}
        serving = cluster_lab.cluster.running("shop_db")
        assert "`shoal volume salvage shop_data`" in str(call_host_api(manager, "/shoal/v1/cluster/volumes"))

        with salvage(manager) as (client, job):
            check_copy(manager, job, hostname)
            assert len(list_copies(old)) == 2
            client.send_signal(signal.SIGINT)
            assert client.wait(30) == 0
        until_removed(manager, old)

        with salvage(manager) as (client, _):
            client.kill()
        until_removed(manager, old)

        with salvage(manager) as (client, _):
            assert old.shoald is not None
            old.shoald.send_signal(signal.SIGKILL)
            assert client.wait(60) != 0
        until(lambda: old.shoald is None, "the daemon has exited")
        old.start()
        until_removed(manager, old)

        cluster_lab.cluster.until_ready()
        with salvage(manager):
            old.kill()
        old.start()
        until_removed(manager, old)

        assert {path.name: path.read_text() for path in original.iterdir()} == before
        assert cluster_lab.cluster.running("shop_db") == serving
