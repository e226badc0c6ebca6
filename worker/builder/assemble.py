"""Assembles an image from a stage's result: packs snapshots into layers and adds the history to the config.

With `--squash`, everything that the build added to its base image is first merged into one layer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import Any

import msgspec

from worker.builder.build_state import BuildStageResult, RunningBuild
from worker.builder.files.job_types import MergeLayersJob, PackLayerJob
from worker.builder.snapshot import BuildSnapshot, LayerStack, sync_filesystem
from worker.host.gather import gather_all, gather_pair
from worker.images.catalog import StoredImage
from worker.images.config import ImageHistoryEntry, RootFS, encode_image_config, strip_container_fields
from worker.images.layers import Layer


async def assemble_image(
    build: RunningBuild, result: BuildStageResult, created: datetime, max_time: datetime | None = None
) -> StoredImage:
    """Store the image. `created` is the time of the image and of steps that changed no files. `max_time` caps both."""

    def clamp_time(timestamp: datetime) -> datetime:
        return min(timestamp, max_time) if max_time else timestamp

    layers = await _ensure_layers(build, result.stack)
    history = list(result.image.history)  # the base image's entries are unchanged
    for text, snapshot in result.history:
        changed = snapshot is not None and not snapshot.is_empty
        timestamp = snapshot.created_at if snapshot and changed else created
        key = snapshot.step_key if snapshot else ""
        history.append(
            ImageHistoryEntry(created=clamp_time(timestamp), created_by=text, empty_layer=not changed, step_key=key)
        )
    image = msgspec.structs.replace(
        result.image,
        created=clamp_time(created),
        config=strip_container_fields(result.image.config),
        rootfs=RootFS(diff_ids=[layer.diff_id for layer in layers]),
        history=history,
    )
    return await build.components.images.components.add_image(
        build.layer_pins,
        encode_image_config(image),
        layers,
        collectible=build.request.collectible,
        preview_id=build.preview_id,
    )


async def _ensure_layers(build: RunningBuild, stack: LayerStack) -> list[Layer]:
    """Return the stack's layers, lowest first, concurrently packing the snapshots that are not layers yet."""
    components, store = build.components, build.components.images.components.layers
    build.layer_pins.add(*stack.base)
    layers = [store.get(chain) for chain in stack.base]
    async with AsyncExitStack() as locks:
        for id in stack.snapshots:  # if two builds need the same layer, only one creates it
            await locks.enter_async_context(components.step_locks[id])
        changed = [components.snapshots[id] for id in stack.snapshots if not components.snapshots[id].is_empty]
        build.layer_pins.add(*(snapshot.chain for snapshot in changed if snapshot.chain))
        if all(snapshot.chain for snapshot in changed):
            return [*layers, *(store.get(snapshot.chain) for snapshot in changed)]
        directory = await locks.enter_async_context(components.overlays.temp_dir())
        packed = await _pack_snapshots(build, [snapshot for snapshot in changed if not snapshot.chain], directory)
        for snapshot in changed:
            if snapshot.chain:
                layers.append(store.get(snapshot.chain))
                continue
            parent, diff = layers[-1].chain if layers else "", components.layout.diff_dir(snapshot.id)
            async with components.snapshots.lock_against_layer_conversion([snapshot.id]):
                layer = await store.create_from_extracted(
                    build.layer_pins, parent, diff, directory / snapshot.id, packed[snapshot.id]
                )
                components.snapshots.record_layer(snapshot.id, layer.chain)
            layers.append(layer)
    return layers


async def _pack_snapshots(
    build: RunningBuild, snapshots: Sequence[BuildSnapshot], directory: Path
) -> dict[str, dict[str, Any]]:
    layout = build.components.layout
    jobs = (
        build.helpers.run(
            PackLayerJob(do="pack", upper=str(layout.diff_dir(snapshot.id)), blob=str(directory / snapshot.id))
        )
        for snapshot in snapshots
    )
    results, _ = await gather_pair(gather_all(jobs), asyncio.to_thread(sync_filesystem, layout.snapshots))
    return {snapshot.id: info for snapshot, info in zip(snapshots, results, strict=True)}


async def squash_stage(build: RunningBuild, result: BuildStageResult) -> BuildStageResult:
    """Merge the build's snapshots into one. The history keeps its entries and gains one for the merged layer."""
    snapshots, key = build.components.snapshots, build.cache_key("squash", result.identity)
    async with build.components.step_locks[key]:
        cached = None if build.request.no_cache else snapshots.find(key)
        snapshot = build.pin_snapshot(
            snapshots.record_hit(cached) if cached else await _merge_snapshots(build, result.stack, key)
        )
    lines = [(text, None) for text, _ in result.history]
    return replace(
        result,
        stack=LayerStack(result.stack.base, (snapshot.id,)),
        identity=snapshot.id,
        history=(*lines, ("squash of the build's steps", snapshot)),
    )


async def _merge_snapshots(build: RunningBuild, stack: LayerStack, key: str) -> BuildSnapshot:
    """Replay each step's changes on an overlay of the base image, whose upper directory then holds the net difference."""
    components, base = build.components, LayerStack(stack.base)
    async with AsyncExitStack() as cleanup:
        for id in stack.snapshots:  # packing by another build would move the snapshots' directories
            await cleanup.enter_async_context(components.step_locks[id])
        # A layer stored as a file system image must be mounted before its files can be read.
        await cleanup.enter_async_context(components.overlays.mount_overlay(stack))
        overlay = await cleanup.enter_async_context(components.overlays.mount_overlay(base))
        names = reversed(components.snapshots.overlay_lower_links(LayerStack(snapshots=stack.snapshots)))
        uppers = [str(components.layout.links / name) for name in names]
        await build.helpers.run(MergeLayersJob(do="merge", root=str(overlay.root), uppers=uppers))
        await overlay.unmount()
        return components.snapshots.commit(overlay.upper if any(overlay.upper.iterdir()) else None, key, base, "squash")
