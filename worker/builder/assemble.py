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

from worker.builder.build_state import Build, StageResult, cache_key
from worker.builder.snapshot import LayerStack, Snapshot, sync_filesystem
from worker.host.gather import gather_all, gather_pair
from worker.images.catalog import StoredImage
from worker.images.config import HistoryEntry, RootFS, encode_config, strip_container_fields
from worker.images.layers import Layer


async def assemble_image(
    build: Build, result: StageResult, created: datetime, latest: datetime | None = None
) -> StoredImage:
    """Add the image to the store. `created` dates the image and steps without a snapshot; new times are clamped to `latest`."""

    def clamp_time(moment: datetime) -> datetime:
        return min(moment, latest) if latest else moment

    layers = await _ensure_layers(build, result.stack)
    history = list(result.image.history)  # the base image's entries are unchanged
    for text, snapshot in result.history:
        changed = snapshot is not None and not snapshot.is_empty
        moment = snapshot.created_at if snapshot and changed else created
        history.append(HistoryEntry(created=clamp_time(moment), created_by=text, empty_layer=not changed))
    image = msgspec.structs.replace(
        result.image,
        created=clamp_time(created),
        config=strip_container_fields(result.image.config),
        rootfs=RootFS(diff_ids=[layer.diff_id for layer in layers]),
        history=history,
    )
    return await build.tools.images.components.add_image(build.hold, encode_config(image), layers)


async def _ensure_layers(build: Build, stack: LayerStack) -> list[Layer]:
    """Return the stack's layers, lowest first, concurrently packing the snapshots that are not layers yet."""
    tools, known = build.tools, build.tools.images.components.layers
    build.hold.add(*stack.base)
    layers = [known.get(chain) for chain in stack.base]
    async with AsyncExitStack() as locks:
        for id in stack.snapshots:  # if two builds need the same layer, only one creates it
            await locks.enter_async_context(tools.steps[id])
        changed = [tools.snapshots[id] for id in stack.snapshots if not tools.snapshots[id].is_empty]
        build.hold.add(*(snapshot.chain for snapshot in changed if snapshot.chain))
        if all(snapshot.chain for snapshot in changed):
            return [*layers, *(known.get(snapshot.chain) for snapshot in changed)]
        folder = await locks.enter_async_context(tools.bench.temp_dir())
        made = await _pack_snapshots(build, [snapshot for snapshot in changed if not snapshot.chain], folder)
        for snapshot in changed:
            if snapshot.chain:
                layers.append(known.get(snapshot.chain))
                continue
            parent, diff = layers[-1].chain if layers else "", tools.layout.diff_dir(snapshot.id)
            async with tools.snapshots.prevent_moves([snapshot.id]):
                layer = await known.adopt_extracted(build.hold, parent, diff, folder / snapshot.id, made[snapshot.id])
                tools.snapshots.record_layer(snapshot.id, layer.chain)
            layers.append(layer)
    return layers


async def _pack_snapshots(build: Build, snapshots: Sequence[Snapshot], folder: Path) -> dict[str, dict[str, Any]]:
    layout = build.tools.layout
    jobs = (
        build.helpers.run("pack", upper=str(layout.diff_dir(one.id)), blob=str(folder / one.id)) for one in snapshots
    )
    made, _ = await gather_pair(gather_all(jobs), asyncio.to_thread(sync_filesystem, layout.snapshots))
    return {one.id: facts for one, facts in zip(snapshots, made, strict=True)}


async def squash_stage(build: Build, result: StageResult) -> StageResult:
    """Merge the build's snapshots into one. The history keeps its entries and gains one for the merged layer."""
    snapshots, key = build.tools.snapshots, cache_key("squash", result.identity)
    async with build.tools.steps[key]:
        found = None if build.request.no_cache else snapshots.find(key)
        one = build.pin_snapshot(
            snapshots.record_hit(found) if found else await _merge_snapshots(build, result.stack, key)
        )
    lines = [(text, None) for text, _ in result.history]
    return replace(
        result,
        stack=LayerStack(result.stack.base, (one.id,)),
        identity=one.id,
        history=(*lines, ("squash of the build's steps", one)),
    )


async def _merge_snapshots(build: Build, stack: LayerStack, key: str) -> Snapshot:
    """Replay each step's changes on an overlay of the base image, whose upper directory then holds the net difference."""
    tools, base = build.tools, LayerStack(stack.base)
    async with AsyncExitStack() as held:
        for id in stack.snapshots:  # another build that packs them would move their directories
            await held.enter_async_context(tools.steps[id])
        # The files of layers stored as file system images are accessible only while they are mounted.
        await held.enter_async_context(tools.bench.open(stack))
        bench = await held.enter_async_context(tools.bench.open(base))
        names = reversed(tools.snapshots.lower_links(LayerStack(snapshots=stack.snapshots)))
        uppers = [str(tools.layout.links / name) for name in names]
        await build.helpers.run("merge", root=str(bench.root), uppers=uppers)
        await bench.unmount()
        return tools.snapshots.commit(bench.upper if any(bench.upper.iterdir()) else None, key, base, "squash")
