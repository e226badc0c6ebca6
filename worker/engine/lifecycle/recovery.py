"""A daemon's start: finding out what every container really is now, whatever killed the last daemon and whenever.

Half-created containers and half-removed ones are taken away, half-started ones are put back, running ones are followed again,
and those that ended meanwhile get their end: exit code, event, restart policy. Other parts of the worker are told who uses what.
"""

from __future__ import annotations

from datetime import UTC, datetime

import structlog

from common.errors import ShoalError
from worker.engine.container.container import Container
from worker.engine.container.disk import Remains
from worker.engine.container.parts import Parts
from worker.engine.lifecycle import logsending
from worker.engine.lifecycle.health import first_health
from worker.engine.lifecycle.holding import let_go
from worker.engine.lifecycle.removal import release_all, release_run, remove_ended
from worker.engine.lifecycle.running import follow, restart_later, wanted
from worker.runtime.base import Exit
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import Layout

log = structlog.get_logger()
_LOST = 255  # exit code of a container whose end nobody saw, as after a reboot


async def recover(parts: Parts) -> None:
    """Before the first request; needs the other parts started."""
    for record, state in parts.disk.existing():
        parts.index.add(container := Container(record, state, parts.disk))
        let_go(container)
    found = {container.id: await _look(parts, container) for container in parts.index}
    await parts.volumes.recover(_volume_users(parts), [id for id, seen in found.items() if isinstance(seen, int)])
    await parts.networks.recover([id for id, seen in found.items() if seen is not None])
    for remains in list(parts.disk.remains()):
        await _take_away(parts, remains)
    for container in parts.index:
        await _settle(parts, container, found[container.id])


async def _look(parts: Parts, container: Container) -> int | Exit | None:
    """The pid of a run that goes on, the end of one that is over, None where nothing is known of one."""
    seen = await parts.runtime.recover(container.id, container.bundle)
    if container.running:
        return seen
    unsaved = isinstance(seen, int) and await parts.runtime.started(container.id)
    return seen if unsaved else None


def _volume_users(parts: Parts) -> dict[str, list[str]]:
    users: dict[str, list[str]] = {}
    for container in parts.index:
        for point in container.record.mounts:
            if point.type == "volume":
                users.setdefault(point.name, []).append(container.id)
    return users


async def _take_away(parts: Parts, remains: Remains) -> None:
    """Finish a removal, undo a creation. Without a readable record nothing but the id's own things can be there."""
    id = remains.id
    try:
        await parts.runtime.recover(id, parts.disk.bundle(id))
        if remains.record is not None:
            await release_all(parts, remains.record, volumes=remains.volumes)
            return
        await release_run(parts, id, None)
        roots = [root for users in parts.images.in_use().values() for root in users]
        for root in (id, *(root for root in roots if root.startswith(f"{id}."))):
            await parts.images.release(root)
        parts.disk.remove(id)
    except (ShoalError, OSError) as error:
        log.warning("the rest of a container cannot be removed", container=id, error=str(error))


async def _settle(parts: Parts, container: Container, seen: int | Exit | None) -> None:
    if isinstance(seen, int):
        _take_back(parts, container, seen)
    elif seen is not None:
        follow(parts, container)
    else:
        await _settle_stopped(parts, container)


def _take_back(parts: Parts, container: Container, pid: int) -> None:
    if not container.running:  # a full disk, or the daemon's death, kept its start from being saved
        container.set_state(starting=False, started_at=datetime.now(UTC), health=first_health(container))
    frozen = Cgroup(Layout(container.id, container.bundle).cgroup()).frozen()
    status = "paused" if frozen else "running"
    if (status, pid) != (container.state.status, container.state.pid):
        container.set_state(status=status, pid=pid)
    follow(parts, container)


async def _settle_stopped(parts: Parts, container: Container) -> None:
    """Nothing runs: clear away what a half start or a half end left, then let policy and --rm have their say."""
    await release_run(parts, container.id, container.record)
    if logsending.sends(container):
        parts.background.spawn(f"log of {container.name}", logsending.send(parts, container))
    if container.running:  # a reboot came between, or its end could not be saved on a full disk
        container.set_state(status="exited", pid=0, exit_code=_LOST, finished_at=datetime.now(UTC))
        parts.publish(container, "die", {"exitCode": str(_LOST)})
    elif container.state.starting or container.restarting:
        status = "created" if container.state.started_at is None else "exited"
        container.set_state(status=status, starting=False, pid=0)
    if container.state.started_at is None:
        return
    if wanted(container, container.state.exit_code):
        container.set_state(status="restarting")
        parts.background.spawn(f"restart of {container.name}", restart_later(parts, container, container.backoff.pause))
    elif container.host.auto_remove:
        parts.background.spawn(f"removal of {container.name}", remove_ended(parts, container))
