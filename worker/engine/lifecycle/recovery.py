"""Recovers the actual state of every container at daemon startup, at whatever point the previous daemon died.

Partly created or removed containers are deleted, interrupted starts are rolled back, and running containers are watched again.
Containers that exited in the meantime get their exit code, event and restart policy. The volume and network components are
informed of the containers that use them.
"""

from __future__ import annotations

from datetime import UTC, datetime

import structlog

from common.errors import ShoalError
from worker.engine.container.container import Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.container.store import IncompleteContainer
from worker.engine.lifecycle import log_forwarding
from worker.engine.lifecycle.freezer import thaw_container
from worker.engine.lifecycle.health import initial_health
from worker.engine.lifecycle.removal import auto_remove_container, clean_up_run, destroy_container
from worker.engine.lifecycle.running import restart_later, should_restart, watch_run
from worker.runtime.base import ExitStatus
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import BundleLayout

log = structlog.get_logger()
_UNKNOWN_EXIT_CODE = 255  # for an exit that was not observed, as after a reboot


async def recover_containers(parts: ContainerDeps) -> None:
    """Recover all containers. Call after the other components have started and before serving requests."""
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
    """Return the pid if the container is still running, its exit status if it has exited, or None if no run is known."""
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
    """Finish a removal or roll back a creation. Without a readable record, only resources named after the ID can exist."""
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
    if not container.running:  # a full disk or a crash kept the start from being saved
        container.set_state(starting=False, started_at=datetime.now(UTC), health=initial_health(container))
    frozen = Cgroup(BundleLayout(container.id, container.bundle).cgroup_path()).is_freeze_requested()
    status = "paused" if frozen else "running"
    if (status, pid) != (container.state.status, container.state.pid):
        container.set_state(status=status, pid=pid)
    watch_run(parts, container)


async def _reconcile_stopped(parts: ContainerDeps, container: Container) -> None:
    """Clean up an interrupted start or exit of a stopped container, then apply its restart policy and `--rm`."""
    await clean_up_run(parts, container.id, container.record)
    if log_forwarding.should_forward_logs(container):
        parts.background.spawn(f"log of {container.name}", log_forwarding.forward_logs(parts, container))
    if container.running:  # the host rebooted, or a full disk kept the exit from being saved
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
