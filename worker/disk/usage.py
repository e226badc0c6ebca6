"""Measures the data under `--root` that Docker's GET /system/df has no section for."""

from __future__ import annotations

import asyncio
import glob
import os
from collections.abc import Iterable, Mapping
from itertools import chain
from pathlib import Path

from common.errors import ShoalError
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
        "Cluster State": [root / "raft", root / "session", root / "usage"],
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
    names = await asyncio.to_thread(lambda: b"".join(os.fsencode(path) + b"\0" for path in paths))
    if not names:
        return 0
    pipe = asyncio.subprocess.PIPE
    options = "--summarize", "--total", "--one-file-system", "--block-size=1", "--null", "--files0-from=-"
    exclusions = (f"--exclude={glob.escape(path)}" for path in excluded)
    process = await asyncio.create_subprocess_exec("du", *options, *exclusions, stdin=pipe, stdout=pipe, stderr=pipe)
    stdout, stderr = await process.communicate(names)
    total = stdout.rstrip(b"\0").rpartition(b"\0")[2].partition(b"\t")[0]
    if not total.isdigit():  # the exit status is also 1 if a file was deleted during the scan
        raise ShoalError(f"failed to measure disk usage with du: {stderr.decode(errors='replace').strip()}")
    return int(total)
