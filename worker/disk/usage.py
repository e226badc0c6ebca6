"""Measures the data under `--root` that Docker's GET /system/df has no section for."""

from __future__ import annotations

import asyncio
import glob
import os
from collections.abc import Iterable, Mapping
from itertools import chain
from pathlib import Path

from common.errors import ShoalError
from common.host.child_process import kill_process
from worker.disk.deploy_reserve import RESERVE_FILE
from worker.images.components import ImageStoreComponents
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.space import measure_pool_space


async def measure_additional_usage(
    images: ImageStoreComponents, reported_bytes: int, mount_points: Iterable[str]
) -> dict[str, int]:
    """Return bytes by category. Together with the `reported_bytes` of Docker's sections, they add up to the root directory.

    The `mount_points` of volumes are never accessed, because their server may be down.
    """
    root, layout = images.layout.root, images.layout
    registry_blobs = {layout.blob_path(digest) for digest in images.garbage.retained}
    image_blobs = {layout.blob_path(digest) for digest in images.garbage.referenced_digests()} - registry_blobs
    paths: Mapping[str, Iterable[Path]] = {
        "Image Archives": [*image_blobs, layout.partial_blobs, layout.uploads],
        "Registry": [*registry_blobs, root / "registry"],
        "Logs": chain(root.glob("containers/*/*.log*"), [root / "task-logs"]),
        "Volume Replicas": [root / "volumes" / ".copies"],
        "Backups": [root / "backups"],
        "Cluster State": [root / "raft", root / "session", root / "usage", root / RESERVE_FILE],
    }
    sizes = {category: await measure_allocated_bytes(members) for category, members in paths.items()}
    pool = VolumePoolLayout(root)
    trees = [root, pool.mount_point] if pool.has_pool() else [root]
    shadows = await asyncio.to_thread(
        lambda: [*pool.mount_point.glob("[!.]*/shadows")]
    )  # they share their volume's blocks
    excluded = [*mount_points, *map(str, (pool.image, pool.ballast_dir, *shadows))]
    total = await measure_allocated_bytes(trees, excluded)
    other = max(total - reported_bytes - sum(sizes.values()), 0)
    if pool.has_pool():
        sizes["Volume Pool (unused)"] = measure_pool_space(pool).pool_free
    return sizes | {"Other": other}


async def measure_allocated_bytes(paths: Iterable[Path], excluded: Iterable[str] = ()) -> int:
    """Return the disk space of files and directory trees, without crossing file systems. Missing paths count as empty."""
    exclusions = [f"--exclude={glob.escape(path)}" for path in excluded]
    return sum((await _run_du(paths, "--block-size=1", *exclusions)).values())


async def measure_each(paths: Iterable[Path], *, count_files: bool) -> dict[Path, int]:
    """Return the disk space, or the number of files, of each directory tree that exists."""
    amounts = await _run_du(paths, "--inodes" if count_files else "--block-size=1")
    return {Path(os.fsdecode(name)): amount for name, amount in amounts.items()}


async def _run_du(paths: Iterable[Path], *extra_options: str) -> dict[bytes, int]:
    names = await asyncio.to_thread(lambda: b"".join(os.fsencode(path) + b"\0" for path in paths))
    if not names:
        return {}
    pipe = asyncio.subprocess.PIPE
    options = "--summarize", "--total", "--one-file-system", "--null", "--files0-from=-", *extra_options
    process = await asyncio.create_subprocess_exec("du", *options, stdin=pipe, stdout=pipe, stderr=pipe)
    try:
        stdout, stderr = await process.communicate(names)
    except asyncio.CancelledError:
        kill_process(process)
        raise

    *rows, total = (row.partition(b"\t") for row in stdout.rstrip(b"\0").split(b"\0"))
    if not total[0].isdigit():  # the exit status is also 1 if a file was deleted during the scan
        raise ShoalError(f"failed to measure disk usage with du: {stderr.decode(errors='replace').strip()}")
    return {name: int(amount) for amount, _, name in rows}
