"""Measures an encrypted overlay network with kernel WireGuard, between two virtual machines. See bench/overlay.py."""

from __future__ import annotations

import base64
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from bench.figure import BenchResult
from bench.overlay import measure_encrypted
from examples.lab.cluster import Cluster
from examples.lab.hosts import Lab
from examples.lab.layout import Blueprint, Folder
from examples.lab.vms import image
from tests.harness.images import busybox_archive

_MEMORY = 512  # MiB
_LOAD_TIMEOUT = 600  # seconds


def main() -> Iterator[BenchResult]:
    folder = Folder.named(f"overlay-{os.getpid()}")
    vms = image.prepare_vms(Path(os.environ.get("SHOAL_VMS", image.CACHE)), folder.group, memory=_MEMORY)
    wg_program = base64.b64encode(Path(shutil.which("wg") or "wg").read_bytes()).decode()
    lab = Lab.up(folder, Blueprint(managers=1, workers=1, vms=vms))
    try:
        for host in lab.hosts:
            host.run("modprobe", "wireguard")
            host.run("sh", "-ec", "base64 -d >/usr/bin/wg; chmod +x /usr/bin/wg", stdin=wg_program)
            host.docker("load", "--quiet", "-i", str(busybox_archive()), timeout=_LOAD_TIMEOUT)
        cluster = Cluster(lab.hosts, pace=20)
        cluster.form()
        cluster.managers[0].docker("swarm", "update", "--dispatcher-heartbeat", "120s")  # emulated CPUs are slow
        yield from measure_encrypted(cluster)
    finally:
        lab.down()
