"""Tests a quiet site next to neighbors that fill the disk, on a server with a volume pool, as `shoald setup` creates on ext4."""

import sys
from collections.abc import Iterator
from typing import Any

import pytest

from examples.lab.hosts import Host
from tests.harness.daemon import REPO
from tests.harness.filesystems import MIB, require_filesystem
from tests.harness.lab import lab, service_containers
from tests.integration.neighbors.quiet_site import TIMEOUT, QuietSite

pytestmark = pytest.mark.long

ROOT = "/var/lib/shoal"
DISK_SIZE = 700 * MIB
CACHE_SIZE = 120 * MIB
LOG_SPACE = 120 * MIB  # what a log must fill; more takes too long in an emulated machine


def run_python(host: Host, module: str, statement: str) -> None:
    program = f"from pathlib import Path; from {module} import *; {statement}"
    host.run("env", f"PYTHONPATH={REPO}", sys.executable, "-c", program, timeout=TIMEOUT)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[QuietSite]:
    require_filesystem("ext4")
    require_filesystem("xfs")
    with lab(
        1, 0, "--min-free-disk", "5%,2g", disk=DISK_SIZE, disks=str(tmp_path_factory.mktemp("disks"))
    ) as cluster_lab:
        site = QuietSite(cluster_lab)
        site.host.stop()
        run_python(site.host, "shoal.install.volume_pool", f"plan_volume_pool(Path('{ROOT}'), 'file').create()")
        site.host.start()
        cluster_lab.cluster.until_ready()
        site.start()
        yield site


def build_service(script: str) -> dict[str, Any]:
    return {"command": ["sh", "-c", f"{script}; exec sleep 100000"], "stop_signal": "SIGKILL"}


def wait_for_file(site: QuietSite, container: str, path: str) -> None:
    site.host.docker("exec", container, "sh", "-c", f"until [ -e {path} ]; do usleep 100000; done", timeout=TIMEOUT)


def wait_for_recovery(site: QuietSite) -> None:
    site.lab.cluster.until(
        lambda: "largest consumer" not in site.read_status(), "the disk has recovered", timeout=TIMEOUT
    )


@pytest.mark.cgroup_v2
def test_repeated_deploys_of_a_task_with_a_large_cache(site: QuietSite) -> None:
    """The caches of five tasks do not fit, so each can be completed only if earlier ones are deleted."""
    write = f"truncate -s 0 /cache; while [ $(stat -c %s /cache) -lt {CACHE_SIZE} ]; do head -c {MIB} /dev/zero >>/cache || sleep 1; done"
    with site.expect_no_disturbance():
        for release in range(5):
            site.deploy("cache", {"web": build_service(f"{write}; touch /dev/shm/warm{release}")})
            [container] = service_containers(site.host, "cache_web")
            wait_for_file(site, container, f"/dev/shm/warm{release}")
        site.host.shoal("down", "-p", "cache")
        wait_for_recovery(site)


@pytest.mark.cgroup_v2
def test_task_that_keeps_writing_is_named_and_replaced_by_a_deploy(site: QuietSite) -> None:
    with site.expect_no_disturbance():
        site.deploy("app", {"export": build_service("while :; do cat /dev/zero >>/export; usleep 100000; done 2>&-")})
        site.wait_for_status("is full", "of service app_export")
        site.deploy("app", {"export": build_service("true")})
        wait_for_recovery(site)


def test_log_of_a_standalone_container_is_bounded(site: QuietSite) -> None:
    script = f"head -c {DISK_SIZE} /dev/zero; touch /dev/shm/done; exec sleep 100000"
    with site.expect_no_disturbance():
        site.host.docker("run", "-d", "--name", "bounded", "busybox", "sh", "-c", script)
        wait_for_file(site, "bounded", "/dev/shm/done")
        assert "largest consumer" not in site.read_status()
        site.host.docker("rm", "-f", "bounded")


@pytest.mark.cgroup_v2
def test_log_without_a_limit_is_named(site: QuietSite) -> None:
    free = int(site.host.run("df", "--block-size=1", "--output=avail", ROOT).split()[-1])
    ballast = f"{ROOT}/ballast"
    site.host.run("fallocate", "--length", str(free - LOG_SPACE), ballast)

    script = "while :; do head -c 10000000 /dev/zero; usleep 100000; done"
    with site.expect_no_disturbance():
        site.host.docker("run", "-d", "--name", "agent", "--log-opt", "max-size=-1", "busybox", "sh", "-c", script)
        site.wait_for_status("is full", "the log of container agent")
        site.host.docker("rm", "-f", "agent")
        wait_for_recovery(site)
    site.host.run("rm", ballast)
