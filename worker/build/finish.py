"""From a stage's last state to an image: snapshots become layers, the config gets its history.

With `--squash`, all that a build adds to its base image becomes one layer before.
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

from worker.build.snapshot import Snapshot, Stack, sync
from worker.build.work import Build, StageResult, cache_key
from worker.images.catalog import Stored
from worker.images.config import History, RootFS, image_config, write_config
from worker.images.layers import Layer
from worker.node.together import both, every


async def finished(build: Build, result: StageResult, created: datetime, latest: datetime | None = None) -> Stored:
    """Add the image. `created` is the time of what no snapshot dates; times later than `latest` become that one."""

    def dated(moment: datetime) -> datetime:
        return min(moment, latest) if latest else moment

    layers = await _layers(build, result.stack)
    history = list(result.image.history)  # the base's own steps stay as they are
    for text, snapshot in result.history:
        changed = snapshot is not None and not snapshot.empty
        moment = snapshot.created_at if snapshot and changed else created
        history.append(History(created=dated(moment), created_by=text, empty_layer=not changed))
    image = msgspec.structs.replace(
        result.image,
        created=dated(created),
        config=image_config(result.image.config),
        rootfs=RootFS(diff_ids=[layer.diff_id for layer in layers]),
        history=history,
    )
    return await build.tools.images.parts.add(build.hold, write_config(image), layers)


async def _layers(build: Build, stack: Stack) -> list[Layer]:
    """The stack as layers, lowest first; what is none yet is packed, side by side."""
    tools, known = build.tools, build.tools.images.parts.layers
    build.hold.add(*stack.base)
    layers = [known.get(chain) for chain in stack.base]
    async with AsyncExitStack() as locks:
        for id in stack.snapshots:  # of two builds that need the same layer one makes it
            await locks.enter_async_context(tools.steps[id])
        changed = [tools.snapshots[id] for id in stack.snapshots if not tools.snapshots[id].empty]
        build.hold.add(*(snapshot.chain for snapshot in changed if snapshot.chain))
        if all(snapshot.chain for snapshot in changed):
            return [*layers, *(known.get(snapshot.chain) for snapshot in changed)]
        folder = await locks.enter_async_context(tools.bench.folder())
        made = await _pack(build, [snapshot for snapshot in changed if not snapshot.chain], folder)
        for snapshot in changed:
            if snapshot.chain:
                layers.append(known.get(snapshot.chain))
                continue
            parent, diff = layers[-1].chain if layers else "", tools.layout.diff(snapshot.id)
            async with tools.snapshots.still([snapshot.id]):
                layer = await known.take(build.hold, parent, diff, folder / snapshot.id, made[snapshot.id])
                tools.snapshots.became(snapshot.id, layer.chain)
            layers.append(layer)
    return layers


async def _pack(build: Build, snapshots: Sequence[Snapshot], folder: Path) -> dict[str, dict[str, Any]]:
    layout = build.tools.layout
    jobs = (build.helpers.run("pack", upper=str(layout.diff(one.id)), blob=str(folder / one.id)) for one in snapshots)
    made, _ = await both(every(jobs), asyncio.to_thread(sync, layout.snapshots))
    return {one.id: facts for one, facts in zip(snapshots, made, strict=True)}


async def squashed(build: Build, result: StageResult) -> StageResult:
    """The same files and config. The history keeps its lines and has one more, which is the layer's."""
    snapshots, key = build.tools.snapshots, cache_key("squash", result.identity)
    async with build.tools.steps[key]:
        found = None if build.request.no_cache else snapshots.find(key)
        one = build.keep(snapshots.use(found) if found else await _merged(build, result.stack, key))
    lines = [(text, None) for text, _ in result.history]
    return replace(
        result,
        stack=Stack(result.stack.base, (one.id,)),
        identity=one.id,
        history=(*lines, ("squash of the build's steps", one)),
    )


async def _merged(build: Build, stack: Stack, key: str) -> Snapshot:
    """Each step's changes are done again on the base image: the kernel notes what differs from it in the end."""
    tools, base = build.tools, Stack(stack.base)
    async with AsyncExitStack() as held:
        for id in stack.snapshots:  # another build that makes layers of them would move their folders
            await held.enter_async_context(tools.steps[id])
        # Layers that are images have their files while they are mounted.
        await held.enter_async_context(tools.bench.open(stack))
        bench = await held.enter_async_context(tools.bench.open(base))
        names = reversed(tools.snapshots.short_names(Stack(snapshots=stack.snapshots)))
        uppers = [str(tools.layout.links / name) for name in names]
        await build.helpers.run("merge", root=str(bench.root), uppers=uppers)
        await bench.unmount()
        return tools.snapshots.adopt(bench.upper if any(bench.upper.iterdir()) else None, key, base, "squash")
