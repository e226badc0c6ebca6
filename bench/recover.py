"""Measures `shoal cluster recover` of a 1 GB volume, compared with `restic restore` of the same snapshots.

Both read one directory repository and write to a new lab host's ext4 disk, with a cold restic cache. A recovery returns once its data
is on disk, so restic's time includes a sync.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.figure import BenchResult, interleaved_medians
from common.backup_keys import parse_backup_key
from examples.lab.host import Host
from tests.harness.lab import lab

DISK = "/var/tmp"
FILES, FILE_SIZE = 1000, 10**6  # bytes
ROUNDS = 3
TIMEOUT = 900  # seconds
_IMAGE = "localhost:5000/db:1"
_HOST_DISK_SIZE = 3 * FILES * FILE_SIZE


def main() -> list[BenchResult]:
    with TemporaryDirectory(dir=DISK, prefix="shoal-recover-") as name:
        shared = Path(name)
        _back_up_cluster(shared)
        ours, theirs = interleaved_medians(
            ROUNDS, lambda: _time_on_new_host(_recover, shared), lambda: _time_on_new_host(_restore, shared)
        )
    return [BenchResult(name="recover", value=ours, unit="s", peer="restic restore", peer_value=theirs)]


def _back_up_cluster(shared: Path) -> None:
    db = {"image": _IMAGE, "command": ["sleep", "100000"], "volumes": ["data:/data"]}
    project = shared / "compose.json"
    project.write_text(json.dumps({"name": "shop", "services": {"db": db}, "volumes": {"data": {}}}))
    with lab(1, 0, disk=_HOST_DISK_SIZE, disks=DISK) as testbed:
        host = testbed.managers[0]
        host.docker("tag", "busybox", _IMAGE)
        host.docker("push", _IMAGE)
        host.shoal("up", "--wait", "-f", str(project))
        for number in range(FILES):
            (host.root / f"var/lib/shoal/volumes/shop_data/_data/{number}").write_bytes(os.urandom(FILE_SIZE))
        key = host.shoal("volume", "target", "add", "offsite", str(shared / "repository"))
        (shared / "key").write_text(key)
        (shared / "password").write_text(parse_backup_key(key).password)
        host.shoal("volume", "backup", "shop_data", "--to", "offsite", timeout=TIMEOUT)
        host.shoal("cluster", "backup-schedule", "set", "offsite", timeout=TIMEOUT)
    # A recovered cluster would add backups of its own, which the next round would restore.
    (shared / "snapshots").write_text(" ".join(file.name for file in (shared / "repository/snapshots").iterdir()))


def _time_on_new_host(restore: Callable[[Host, Path], Path], shared: Path) -> float:
    """Return the seconds that `restore` takes. It returns the directory that holds the volume's files."""
    with lab(1, 0, form=False, new=True, disk=_HOST_DISK_SIZE, disks=DISK) as testbed:
        host = testbed.managers[0]
        host.docker("node", "ls")  # wait until the daemon has started
        started = time.monotonic()
        data = restore(host, shared)
        seconds = time.monotonic() - started
        assert sum(file.stat().st_size for file in data.iterdir()) == FILES * FILE_SIZE
    for file in (shared / "repository/snapshots").iterdir():
        if file.name not in (shared / "snapshots").read_text():
            file.unlink()
    return seconds


def _recover(host: Host, shared: Path) -> Path:
    source = "--from", str(shared / "repository"), "--key-file", str(shared / "key")
    host.shoal("cluster", "recover", *source, "--advertise-addr", host.ip, timeout=TIMEOUT)
    return host.root / "var/lib/shoal/volumes/shop_data/_data"


def _restore(host: Host, shared: Path) -> Path:
    target = "/var/lib/shoal/restored"
    restic = (
        "restic",
        "-r",
        str(shared / "repository"),
        "-p",
        str(shared / "password"),
        "--cache-dir",
        f"{target}/cache",
    )
    for snapshot in (shared / "snapshots").read_text().split():
        host.run(*restic, "restore", "--no-lock", "--target", target, snapshot, timeout=TIMEOUT)
    host.run("sync", "--file-system", target, timeout=TIMEOUT)
    return host.root / target.lstrip("/") / "volumes/shop_data"
