"""Tests that a build stops before it exhausts the node's disk or memory. The daemon's disk is a small tmpfs."""

import os
import shutil
from collections.abc import Iterator

import pytest

from tests.harness.builds import BuildClient
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.wait import until

pytestmark = pytest.mark.cgroup_v2


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon("--min-free-disk", "100m", "--build-memory", "256m", start=False) as node:
        node.root.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=220m", "tmpfs", str(node.root))
        try:
            node.start()
            node.docker("load", "-i", str(busybox_archive()))
            yield node
        finally:
            node.stop()
            run("umount", "-l", str(node.root))


@pytest.fixture
def builds(shoald: Daemon) -> Iterator[BuildClient]:
    client = BuildClient(shoald)
    yield client
    client.close()


def test_build_is_canceled_at_min_free_disk_and_leaves_no_data(shoald: Daemon, builds: BuildClient) -> None:
    # Filling the disk ends the loop, and the build would then fail with exit code 1 instead.
    error = builds.build_error(
        "FROM busybox\nRUN while head -c 4194304 /dev/zero >>/big; do usleep 20000; done; false\n"
    )
    assert error["message"].startswith(
        f"build canceled: node {os.uname().nodename} has less than 100MiB of free disk space (min-free-disk): "
    )
    until(lambda: shutil.disk_usage(shoald.root).free > 180 << 20, "the build's files are deleted")
    assert builds.run(builds.build("FROM busybox\nRUN echo small >/file\n"), "cat /file") == "small\n"


def test_run_has_the_default_memory_limit_and_is_killed_before_tasks(builds: BuildClient) -> None:
    files = "/proc/self/oom_score_adj /sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/memory.max"
    built = builds.build(f"FROM busybox\nRUN cat {files} >/limits 2>/dev/null; true\n")
    assert builds.run(built, "cat /limits").split() == ["1000", str(256 << 20)]

    error = builds.build_error("FROM busybox\nRUN awk 'BEGIN { s = \"x\"; while (1) s = s s }'\n")
    assert "non-zero code: 137 (killed, most likely at its memory limit of 256MiB: " in error["message"]
