"""Frees disk space by dropping the unpacked images of old revisions, which a rollback can pull from the built-in registry.

The task history holds the images of the last few revisions, so its containers go too. Their volumes and logs stay.

The registry's blobs share the image store, in which their retention markers protect them (worker/images/retention.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress

import structlog

from common.errors import Conflict, NotFound, Unavailable
from common.protocol.references import ImageNeed
from worker.disk.image_collector import BuildCacheLayers
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.project_slots import find_held_container_ids
from worker.engine.containers import ContainerManager
from worker.images.cluster_references import ClusterImageReferences
from worker.images.store import LocalImageStore

log = structlog.get_logger()


async def drop_restorable_images(
    images: LocalImageStore,
    containers: ContainerManager,
    build_cache: BuildCacheLayers,
    references: ClusterImageReferences,
    _free_bytes: int,
) -> None:
    """Delete the collectible images that a manager confirms to be restorable, with the containers of their ended tasks."""
    catalog = images.components.catalog
    users = images.containers_by_image()
    used = _find_used_images(users, containers)
    records = {stored.id: stored.record for stored in catalog if stored.record.collection and stored.id not in used}
    try:
        needs = await references.fetch_needs([catalog[id] for id in records], ignore_pinned_tags=True)
    except Unavailable:
        return

    dropped = []
    for id in (id for id, need in needs.items() if need.reason is ImageNeed.RESTORABLE):
        await asyncio.sleep(0)  # each image needs a disk write
        if id not in catalog or catalog[id].record is not records[id]:
            continue  # it was tagged, pulled or removed after the query started
        stored = catalog[id]
        await _remove_containers(containers, users.get(id, ()))
        is_unchanged = id in catalog and catalog[id].record is records[id]
        if is_unchanged and images.removal.unregister_if_unused(stored):
            dropped.append(stored)

    if dropped:
        log.info("deleted unpacked images of old revisions to free disk space", images=[each.id for each in dropped])
        await images.components.garbage.collect()
        await build_cache.release_layers({chain for stored in dropped for chain in stored.chains})


def _find_used_images(users: Mapping[str, Sequence[str]], containers: ContainerManager) -> set[str]:
    """Return the IDs of the images that more than ended tasks use. `users` lists each image's containers."""
    ended = {container.id for container in containers.list() if _is_ended_task(container)}
    ended -= find_held_container_ids(containers.list())
    return {id for id, container_ids in users.items() if not ended.issuperset(container_ids)}


async def _remove_containers(containers: ContainerManager, ids: Sequence[str]) -> None:
    for id in ids:
        with suppress(NotFound, Conflict):  # it is already being removed
            await containers.remove(id)


def _is_ended_task(container: Container) -> bool:
    return TASK_LABEL in container.labels and container.is_permanently_stopped
