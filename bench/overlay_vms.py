"""Measures an encrypted overlay network with kernel WireGuard, between two virtual machines. See bench/overlay.py."""

from __future__ import annotations

import base64
import os
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from bench.figure import BenchResult
from bench.overlay import measure_encrypted
from examples.lab.cluster import Cluster
from examples.lab.host import Host
from examples.lab.hosts import Lab
from examples.lab.layout import Blueprint, Folder, LabError
from examples.lab.vms import image
from tests.harness.images import busybox_archive

_MEMORY = 512  # MiB
_TRANSFER_SIZE = 1 << 20  # bytes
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
        archive = str(busybox_archive())
        lab.each(lambda host: host.docker("load", "--quiet", "-i", archive, timeout=_LOAD_TIMEOUT))
        cluster = Cluster(lab.hosts, pace=20)
        _form_slow_cluster(cluster)
        yield from measure_encrypted(cluster, _TRANSFER_SIZE)
    finally:
        lab.down()


def _form_slow_cluster(cluster: Cluster[Host]) -> None:
    """Form the cluster. On emulated CPUs, `swarm init` can time out while the operation continues."""
    manager, worker = cluster.machines
    cluster.until(lambda: all(map(cluster.manages, cluster.machines)), "both daemons have started")
    with suppress(LabError):
        manager.docker("swarm", "init", "--advertise-addr", manager.ip, "--dispatcher-heartbeat", "120s")
    cluster.until_ready(1)
    cluster.join(worker, manager)
    cluster.until_ready()
