"""A daemon's start: finding out what every container really is now, whatever killed the last daemon and whenever.

Half-created containers and half-removed ones are taken away, half-started ones are put back, running ones are followed again,
and those that ended meanwhile get their end: exit code, event, restart policy. Other parts of the worker are told who uses what.
"""

from __future__ import annotations

from datetime import UTC, datetime

import structlog

from common.errors import ShoalError
from worker.engine.container.container import Container
from worker.engine.container.disk import IncompleteContainer
from worker.engine.container.parts import ContainerDeps
from worker.engine.lifecycle import logsending
from worker.engine.lifecycle.health import initial_health
from worker.engine.lifecycle.holding import thaw_container
from worker.engine.lifecycle.removal import auto_remove_container, clean_up_run, destroy_container
from worker.engine.lifecycle.running import restart_later, should_restart, watch_run
from worker.runtime.base import ExitStatus
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import BundleLayout

log = structlog.get_logger()
_UNKNOWN_EXIT_CODE = 255  # exit code of a container whose end nobody saw, as after a reboot


async def recover_containers(parts: ContainerDeps) -> None:
    """Before the first request; needs the other parts started."""
    for record, state in parts.disk.load_containers():
        parts.index.add(container := Container(record, state, parts.disk))
        thaw_container(container)
    found = {container.id: await _inspect_run(parts, container) for container in parts.index}
    await parts.volumes.recover(_volume_users(parts), [id for id, seen in found.items() if isinstance(seen, int)])
    await parts.networks.recover([id for id, seen in found.items() if seen is not None])
    for remains in list(parts.disk.find_incomplete()):
        await _remove_incomplete(parts, remains)
    for container in parts.index:
        await _reconcile(parts, container, found[container.id])


async def _inspect_run(parts: ContainerDeps, container: Container) -> int | ExitStatus | None:
    """The pid of a run that goes on, the end of one that is over, None where nothing is known of one."""
    seen = await parts.runtime.recover(container.id, container.bundle)
    if container.running:
        return seen
    unsaved = isinstance(seen, int) and await parts.runtime.is_started(container.id)
    return seen if unsaved else None


def _volume_users(parts: ContainerDeps) -> dict[str, list[str]]:
    users: dict[str, list[str]] = {}
    for container in parts.index:
        for point in container.record.mounts:
            if point.type == "volume":
                users.setdefault(point.name, []).append(container.id)
    return users


async def _remove_incomplete(parts: ContainerDeps, remains: IncompleteContainer) -> None:
    """Finish a removal, undo a creation. Without a readable record nothing but the id's own things can be there."""
    id = remains.id
    try:
        await parts.runtime.recover(id, parts.disk.bundle_dir(id))
        if remains.record is not None:
            await destroy_container(parts, remains.record, volumes=remains.volumes)
            return
        await clean_up_run(parts, id, None)
        roots = [root for users in parts.images.containers_by_image().values() for root in users]
        for root in (id, *(root for root in roots if root.startswith(f"{id}."))):
            await parts.images.release(root)
        parts.disk.remove(id)
    except (ShoalError, OSError) as error:
        log.warning("the rest of a container cannot be removed", container=id, error=str(error))


async def _reconcile(parts: ContainerDeps, container: Container, seen: int | ExitStatus | None) -> None:
    if isinstance(seen, int):
        _adopt_running(parts, container, seen)
    elif seen is not None:
        watch_run(parts, container)
    else:
        await _reconcile_stopped(parts, container)


def _adopt_running(parts: ContainerDeps, container: Container, pid: int) -> None:
    if not container.running:  # a full disk, or the daemon's death, kept its start from being saved
        container.set_state(starting=False, started_at=datetime.now(UTC), health=initial_health(container))
    frozen = Cgroup(BundleLayout(container.id, container.bundle).cgroup_path()).is_freeze_requested()
    status = "paused" if frozen else "running"
    if (status, pid) != (container.state.status, container.state.pid):
        container.set_state(status=status, pid=pid)
    watch_run(parts, container)


async def _reconcile_stopped(parts: ContainerDeps, container: Container) -> None:
    """Nothing runs: clear away what a half start or a half end left, then let policy and --rm have their say."""
    await clean_up_run(parts, container.id, container.record)
    if logsending.should_forward_logs(container):
        parts.background.spawn(f"log of {container.name}", logsending.forward_logs(parts, container))
    if container.running:  # a reboot came between, or its end could not be saved on a full disk
        container.set_state(status="exited", pid=0, exit_code=_UNKNOWN_EXIT_CODE, finished_at=datetime.now(UTC))
        parts.publish_event(container, "die", {"exitCode": str(_UNKNOWN_EXIT_CODE)})
    elif container.state.starting or container.restarting:
        status = "created" if container.state.started_at is None else "exited"
        container.set_state(status=status, starting=False, pid=0)
    if container.state.started_at is None:
        return
    if should_restart(container, container.state.exit_code):
        container.set_state(status="restarting")
        parts.background.spawn(f"restart of {container.name}", restart_later(parts, container, container.backoff.delay))
    elif container.host.auto_remove:
        parts.background.spawn(f"removal of {container.name}", auto_remove_container(parts, container))
