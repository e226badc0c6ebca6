"""Removes containers. `mark_removing()` is the commit point: after it, recovery finishes an interrupted removal."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from common.aio.shielded_thread import run_in_thread_shielded
from common.api.filters import QueryFilters
from common.api.timestamps import parse_datetime
from common.errors import Conflict, NotFound
from common.reasons import ErrorCode
from worker.engine.bundle import bundle_mounts
from worker.engine.container.container import Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.container.project_slots import find_held_container_ids
from worker.engine.container.record import ContainerRecord
from worker.engine.lifecycle import log_forwarding
from worker.engine.lifecycle.stopping import kill
from worker.host.gather import gather_pair

PRUNE_FILTERS = ("until", "label", "label!")


async def remove_container(
    deps: ContainerDeps, container: Container, *, force: bool = False, volumes: bool = False
) -> None:
    """Remove a container. Raises Conflict if it is running and `force` is not set, or if it is already being removed."""
    if container.removing:
        raise Conflict(f"removal of container {container.name} is already in progress", ("container", container.id))
    if (container.active or container.restarting) and not force:
        state = "paused" if container.paused else "restarting" if container.restarting else "running"
        hint = "unpause and then stop" if container.paused else "stop"
        raise Conflict(
            f'cannot remove container "{container.name}": container is {state}: {hint} the container before removing or '
            "force remove",
            ("container", container.id),
        )
    container.removing = True
    try:
        container.restart_suppressed.set()
        while not await _remove_if_stopped(deps, container, volumes=volumes):
            if not force:
                raise Conflict(f"container {container.name} was started while it was being removed: try again")
            await kill(deps, container)
    finally:
        container.removing = False


async def auto_remove_container(deps: ContainerDeps, container: Container) -> None:
    if not container.removing:
        await remove_container(deps, container, volumes=True)


async def _remove_if_stopped(deps: ContainerDeps, container: Container, *, volumes: bool) -> bool:
    """Remove the container unless it is running, in which case return False. Waits for a start in progress."""
    async with container.lock:
        if container.active:
            return False
        container.state = container.state_with(status="removing")
        container.removed_with_volumes = volumes
        try:
            if log_forwarding.should_forward_logs(deps, container):
                await log_forwarding.flush_logs(container)
            await deps.store.wait_for_saved_states()
            await run_in_thread_shielded(partial(deps.store.mark_removing, container.id, volumes=volumes))
            await destroy_container(deps, container.record, volumes=volumes)
        except BaseException:
            container.state = container.state_with(status="dead")
            raise
        deps.index.remove(container)
    deps.publish_event(container, "destroy")
    container.attach_waiters.fail(
        NotFound(f"No such container: {container.id}", ("container", container.id), code=ErrorCode.NO_SUCH_CONTAINER)
    )
    for waiters in (container.ended, container.removed):
        waiters.fire(container.state)
    return True


async def prune_containers(
    deps: ContainerDeps, containers: Sequence[Container], filters: QueryFilters
) -> tuple[list[str], int]:
    """Remove the stopped containers that match `filters`. Return their IDs and the total bytes of their writable layers.

    A server keeps held containers, whose services would otherwise stay down after a script's `docker start`.
    """
    held = set() if deps.settings.dev else find_held_container_ids(containers)
    cutoffs = [parse_datetime(text) for text in filters.values("until")]
    removed, freed = [], 0
    for container in containers:
        old = all(container.record.created < cutoff for cutoff in cutoffs)
        if old and _is_stopped(container) and container.id not in held and filters.matches_labels(container.labels):
            try:
                size = (await deps.images.container_sizes(container.id))[0]
                await remove_container(deps, container)
            except (Conflict, NotFound):
                continue  # started or removed concurrently
            removed.append(container.id)
            freed += size
    return removed, freed


def _is_stopped(container: Container) -> bool:
    return container.state.status in ("created", "exited", "dead") and not container.active and not container.removing


async def release_run_resources(deps: ContainerDeps, id: str, record: ContainerRecord | None) -> None:
    """Release the processes, network and mounts of a finished run or a failed start. The container keeps its volume references.

    Every step here and in `destroy_container` is idempotent, so that recovery can repeat it.
    """
    await gather_pair(deps.networks.close_sandbox(id), deps.runtime.delete(id, force=True))
    bundle_mounts.unmount_bundle(deps.store.bundle_dir(id))
    for root in (id, *(record.image_mounts if record else ())):
        await deps.images.unmount_rootfs(root)
    for point in record.mounts if record else ():
        if point.type == "volume":
            await deps.volumes.mark_container_stopped(point.name, id)


async def destroy_container(deps: ContainerDeps, record: ContainerRecord, *, volumes: bool) -> None:
    """Release all resources of a container. With `volumes`, also remove its anonymous volumes unless they are in use."""
    await release_run_resources(deps, record.id, record)
    for root in (record.id, record.delivery_root, *record.image_mounts):
        await deps.images.remove_writable_layer(root)
    for point in record.mounts:
        if point.type == "volume":
            await deps.volumes.release(point.name, record.id)
            if volumes and point.anonymous:
                with suppress(NotFound, Conflict):
                    await deps.volumes.remove(point.name)
    await deps.log_archive.add(record, deps.store.log_path(record.id))
    await run_in_thread_shielded(deps.store.remove, record.id)
