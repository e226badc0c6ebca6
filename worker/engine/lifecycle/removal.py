"""Removing containers. From mark_removing() on a container is gone; whoever comes later finishes what is left to do."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from common.errors import Conflict, NotFound
from common.filters import Filters
from common.moments import parse_datetime
from worker.engine.bundle import bundlemounts
from worker.engine.container.container import Container
from worker.engine.container.parts import ContainerDeps
from worker.engine.container.record import ContainerRecord
from worker.engine.lifecycle import logsending
from worker.engine.lifecycle.stopping import kill
from worker.node.together import gather_pair

PRUNE_FILTERS = ("until", "label", "label!")


async def remove(parts: ContainerDeps, container: Container, *, force: bool = False, volumes: bool = False) -> None:
    """Raises Conflict for a running container without `force`, and for one that is being removed."""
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
        while not await _remove_if_stopped(parts, container, volumes=volumes):
            if not force:
                raise Conflict(f"container {container.name} was started while it was being removed: try again")
            await kill(parts, container)
    finally:
        container.removing = False


async def auto_remove_container(parts: ContainerDeps, container: Container) -> None:
    """What `--rm` asks for, with the anonymous volumes."""
    if not container.removing:
        await remove(parts, container, volumes=True)


async def _remove_if_stopped(parts: ContainerDeps, container: Container, *, volumes: bool) -> bool:
    """False where it runs, perhaps only since now: a start that was under way is waited for."""
    async with container.lock:
        if container.active:
            return False
        container.state = container.state_with(status="removing")
        container.removed_with_volumes = volumes
        try:
            if logsending.should_forward_logs(container):
                await logsending.flush_logs(container)
            parts.disk.mark_removing(container.id, volumes=volumes)
            await destroy_container(parts, container.record, volumes=volumes)
        except BaseException:
            container.state = container.state_with(status="dead")
            raise
        parts.index.remove(container)
    parts.publish_event(container, "destroy")
    container.attach_waiters.fail(NotFound(f"No such container: {container.id}", ("container", container.id)))
    for waiters in (container.ended, container.removed):
        waiters.fire(container.state)
    return True


async def prune(parts: ContainerDeps, containers: Sequence[Container], filters: Filters) -> tuple[list[str], int]:
    """Remove stopped containers, as far as filters allow: the ids of those that went, and the bytes of their writable layers."""
    limits = [parse_datetime(text) for text in filters.values("until")]
    gone, freed = [], 0
    for container in containers:
        old = all(container.record.created < limit for limit in limits)
        if old and _is_stopped(container) and filters.matches_labels(container.labels):
            try:
                size = (await parts.images.usage(container.id))[0]
                await remove(parts, container)
            except (Conflict, NotFound):
                continue  # started or removed by somebody else meanwhile
            gone.append(container.id)
            freed += size
    return gone, freed


def _is_stopped(container: Container) -> bool:
    return container.state.status in ("created", "exited", "dead") and not container.active and not container.removing


async def clean_up_run(parts: ContainerDeps, id: str, record: ContainerRecord | None) -> None:
    """After the end of a run, or of a start that failed: processes, network, mounts. The container still has its volumes.

    Every step is idempotent, here and in `release_all`, so that recovery can repeat it.
    """
    await gather_pair(parts.networks.close(id), parts.runtime.delete(id, force=True))
    bundlemounts.unmount_all(parts.disk.bundle_dir(id))
    for root in (id, *(record.image_roots if record else ())):
        await parts.images.unmount(root)
    for point in record.mounts if record else ():
        if point.type == "volume":
            await parts.volumes.deactivate(point.name, id)


async def destroy_container(parts: ContainerDeps, record: ContainerRecord, *, volumes: bool) -> None:
    """The whole container; with `volumes` its anonymous volumes too, where nobody else uses them."""
    await clean_up_run(parts, record.id, record)
    for root in (record.id, *record.image_roots):
        await parts.images.release(root)
    for point in record.mounts:
        if point.type == "volume":
            await parts.volumes.release(point.name, record.id)
            if volumes and point.anonymous:
                with suppress(NotFound, Conflict):
                    await parts.volumes.remove(point.name)
    parts.disk.remove(record.id)
