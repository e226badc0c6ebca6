"""Tests who responds at Docker's socket path, on lab hosts, which have their own /run."""

import json
import os
import subprocess
from collections.abc import Iterator

import pytest

from examples.lab.host import Host
from tests.harness.daemon import REPO
from tests.harness.docker_engine import PROGRAMS
from tests.harness.lab import call_host_api, lab, service_containers
from tests.harness.wait import until

pytestmark = pytest.mark.slow

SOCKET_MOUNT = "/var/run/docker.sock:/docker.sock"
MOUNTS = {  # container: (mount, path of the socket inside)
    "socket": (f"{SOCKET_MOUNT}:ro", "/docker.sock"),
    "short": ("/run/docker.sock:/docker.sock", "/docker.sock"),
    "directory": ("/var/run:/host:ro", "/host/docker.sock"),
    "root": ("/:/host:ro", "/host/run/docker.sock"),
}
START_DOCKERD = f"""
mkdir -p /tmp/docker /var/lib/docker
mount --bind /tmp/docker /var/lib/docker
PATH={PROGRAMS}:$PATH setsid --fork dockerd --bridge none --iptables=false --ip6tables=false >/tmp/dockerd.log 2>&1 </dev/null
"""


@pytest.fixture
def host() -> Iterator[Host]:
    with lab(1, 0, "--group", "daemon") as cluster_lab:
        cluster_lab.hosts[0].hide_docker_client()
        cluster_lab.cluster.until_ready()
        yield cluster_lab.hosts[0]


def engine_at(host: Host, path: str) -> str:
    """Return "Shoal" or "Docker", or "" if nothing responds."""
    ping = 'curl -sm 10 -o /dev/null -w "%header{server}" --unix-socket "$0" http://engine/_ping || true'
    return host.run("sh", "-c", ping, path).partition("/")[0]


def engine_in(host: Host, container: str, path: str = "/docker.sock") -> str:
    pid = call_host_api(host, f"/containers/{container}/json")["State"]["Pid"]
    return engine_at(host, f"/proc/{pid}/root{path}")


def run_container(host: Host, name: str, mount: str = SOCKET_MOUNT) -> None:
    host.docker("run", "-d", "--name", name, "--restart", "always", "-v", mount, "busybox", "sleep", "9999")


def wait_until_all_reach_shoal(host: Host) -> None:
    def find_cut_off() -> list[str]:
        return [name for name, (_, path) in MOUNTS.items() if engine_in(host, name, path) != "Shoal"]

    until(lambda: not find_cut_off(), lambda: f"{find_cut_off()} reach Shoal", timeout=60)


def test_containers_reach_shoal_after_a_restart_a_crash_and_a_reboot(host: Host) -> None:
    for name, (mount, _) in MOUNTS.items():
        run_container(host, name, mount)
    wait_until_all_reach_shoal(host)
    permissions = host.run("stat", "-c", "%U %G %a", "/run/docker.sock", "/run/shoal/shoal.sock")
    assert permissions.splitlines() == ["root daemon 660"] * 2

    host.stop()
    assert not os.path.lexists(host.root / "run/docker.sock")
    host.start()
    wait_until_all_reach_shoal(host)

    for fail in (host.kill_daemon, host.kill):
        fail()
        host.start()
        wait_until_all_reach_shoal(host)


@pytest.fixture
def docker_programs() -> None:
    subprocess.run([REPO / "packaging/peer"], check=True)


def test_docker_that_is_installed_later_keeps_the_path(docker_programs: None, host: Host) -> None:
    volumes = [SOCKET_MOUNT, "/var/run:/host:ro"]
    project = {"services": {"proxy": {"image": "busybox", "command": "sleep 9999", "volumes": volumes}}}
    project["services"]["proxy"] |= {"pull_policy": "never", "init": True}
    host.shoal("up", "--wait", "-p", "edge", "-f", "-", stdin=json.dumps(project))

    host.run("sh", "-ec", START_DOCKERD)
    until(lambda: engine_at(host, "/run/docker.sock") == "Docker", "dockerd has taken the path over", timeout=120)
    (proxy,) = service_containers(host, "edge_proxy")
    assert engine_in(host, proxy, "/host/docker.sock") == "Docker"
    assert engine_in(host, proxy) == "Shoal"

    host.stop()
    assert engine_at(host, "/run/docker.sock") == "Docker"
    host.start()
    assert engine_at(host, "/run/docker.sock") == "Docker"

    host.shoal("service", "update", "--force", "edge_proxy")
    (proxy,) = service_containers(host, "edge_proxy")
    assert engine_in(host, proxy) == "Shoal"

    host.run("sh", "-c", "kill $(cat /run/docker.pid)")
    until(lambda: not (host.root / "run/docker.pid").exists(), "dockerd has stopped", timeout=60)
    host.stop()
    host.start()
    run_container(host, "socket")
    assert not os.path.lexists(host.root / "run/docker.sock")


def test_socket_replaces_a_directory_that_a_mount_created(host: Host) -> None:
    run_container(host, "directory", "/var/run:/host")
    host.stop()
    host.run("mkdir", "/run/docker.sock")

    host.start()
    assert engine_in(host, "directory", "/host/docker.sock") == "Shoal"
