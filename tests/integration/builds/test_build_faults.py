"""Checks that builds leak and corrupt nothing when the daemon is killed or the disk is full."""

import hashlib
import os
import random
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.builds import BuildClient
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive, layer
from tests.harness.machine import run
from tests.harness.wait import until

ROUNDS = 5
DOCKERFILE = """FROM busybox AS tools
RUN for i in $(seq 200); do echo $i > /t$i; done
FROM busybox
COPY d /d
RUN --mount=type=cache,target=/c echo x >> /c/f && cat /d/* > /all
COPY --from=tools / /tools
RUN rm -r /d && wc -l < /all > /lines
"""


@pytest.fixture
def builds(shoald: Daemon) -> Iterator[BuildClient]:
    client = BuildClient(shoald)
    yield client
    client.close()


def _corrupt_blobs(root: Path) -> list[str]:
    """Return the blobs whose content does not match their digest."""
    blobs = (root / "images" / "blobs" / "sha256").iterdir()
    return [blob.name for blob in blobs if hashlib.sha256(blob.read_bytes()).hexdigest() != blob.name]


def _build_leftovers(shoald: Daemon) -> list[Path]:
    directories = [shoald.root / "build" / "work", shoald.root / "images" / "tmp"]
    leftovers = [path for directory in directories for path in directory.iterdir()]
    return [*leftovers, *(shoald.root / "layers").glob("tmp-*"), *(shoald.state / "runtime").glob("build-*")]


def test_daemon_crash_during_build_leaks_and_corrupts_nothing(builds: BuildClient, shoald: Daemon) -> None:
    seed = random.randrange(1 << 32)
    print("seed", seed)  # noqa: T201 - to run the same again
    rng = random.Random(seed)
    context = {"d": None, **{f"d/{n}": f"{n}\n".encode() for n in range(50)}}
    path = shoald.directory / "faults.tar"
    path.write_bytes(layer({"Dockerfile": DOCKERFILE.encode(), **context}))
    mounts = shoald.snapshot().mounts
    for number in range(ROUNDS):
        command = ["curl", "-sS", "--unix-socket", str(shoald.socket), "-X", "POST", "--data-binary", f"@{path}"]
        query = f"t=faults:1&nocache={number % 2}"
        client = subprocess.Popen(
            [*command, f"http://d/build?{query}"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        time.sleep(rng.uniform(0.02, 0.8))  # crash at a random point
        shoald.kill()
        client.wait(30)
        shoald.start()
        until(lambda: _build_leftovers(shoald) == [], "the build is cleaned up")
        assert _corrupt_blobs(shoald.root) == []
        assert shoald.snapshot().mounts == mounts
    built = builds.build(DOCKERFILE, context, tag="faults:1")
    assert builds.run(built, "cat /lines; ls /tools | grep -c '^t[0-9]'; ls -d /d 2>/dev/null; true") == "50\n200\n"


def test_build_fails_cleanly_on_full_disk(tmp_path: Path) -> None:
    disk = Path("/dev/shm") / f"full-{os.getpid()}"
    disk.mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=48m", "tmpfs", str(disk))
    try:
        with daemon(disk=disk) as small:
            small.docker("load", "-i", str(busybox_archive()))
            builds = BuildClient(small)
            assert builds.build_error("FROM busybox\nRUN dd if=/dev/zero of=/big bs=1M count=100\n")["code"] == 1
            big = {"f": os.urandom(20 << 20)}
            detail = builds.build_error("FROM busybox\nCOPY f /1\nCOPY f /2\n", big)
            assert "no space left" in detail["message"].lower()
            until(lambda: _build_leftovers(small) == [], "the build is cleaned up")
            small.curl("/build/prune?all=1", "-X", "POST")
            assert builds.run(builds.build("FROM busybox\nRUN echo fine > /f\n"), "cat /f") == "fine\n"
            builds.close()
    finally:
        run("umount", "-l", str(disk))
        disk.rmdir()
