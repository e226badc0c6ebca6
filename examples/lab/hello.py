"""Builds the image of examples/hello on one host, pushes it to the cluster's registry, and pulls it on the others."""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from examples.lab.host import REPO, Host
from examples.lab.processes import run
from examples.lab.scenario import IMAGE

_SOURCE_DIR = REPO / "examples/hello"


def publish_hello_image(base: Path, builder: Host, *others: Host) -> None:
    """Build and distribute the image. `base` is the base image's archive, which is created if missing. Raises LabError."""
    with _locked(base):
        if not base.exists():
            run(str(_SOURCE_DIR / "base-image"), str(base))
    builder.docker("load", "--quiet", "-i", str(base))
    run("env", "DOCKER_BUILDKIT=0", "docker", "-H", builder.url, "build", "--quiet", "--tag", IMAGE, str(_SOURCE_DIR))
    builder.docker("push", "--quiet", IMAGE)
    with ThreadPoolExecutor(max_workers=16) as pool:
        for pulled in [pool.submit(host.docker, "pull", "--quiet", IMAGE) for host in others]:
            pulled.result()


@contextmanager
def _locked(base: Path) -> Iterator[None]:
    """Lock the base archive. Standalone hosts each build the image, concurrently."""
    with open(base.with_suffix(".lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
