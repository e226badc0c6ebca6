"""Recovers the actual state of every container at daemon startup, no matter when the previous daemon died.

Partly created or removed containers are deleted, interrupted starts are rolled back, and running containers are watched again. For a
container that exited in the meantime, recovery records the exit code, publishes the event and applies the restart policy. The volume
and network components are informed of the containers that use them.
"""

from __future__ import annotations

from datetime import UTC, datetime

import structlog

from common.errors import ShoalError
from common.model.task import UNKNOWN_EXIT_CODE
from worker.engine.container.container import Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.container.store import IncompleteContainer
from worker.engine.lifecycle import log_forwarding
from worker.engine.lifecycle.freezer import forget_freezes, recover_freezes
from worker.engine.lifecycle.health import initial_health
from worker.engine.lifecycle.removal import auto_remove_container, destroy_container, release_run_resources
from worker.engine.lifecycle.running import restart_later, should_restart, watch_running_container
from worker.runtime.base import ExitStatus
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import OciBundleLayout

log = structlog.get_logger()


async def recover_containers(deps: ContainerDeps) -> None:
    """Recover all containers. Call after the other components have started and before serving requests."""
    for record, state in deps.store.load_containers():
        deps.index.add(container := Container(record, state, deps.store))
        recover_freezes(container)
    runs = {container.id: await _inspect_run(deps, container) for container in deps.index}
    await deps.volumes.recover(_volume_users(deps), [id for id, run in runs.items() if isinstance(run, int)])
    await deps.networks.recover([id for id, run in runs.items() if run is not None])
    for incomplete in list(deps.store.find_incomplete()):
        await _remove_incomplete(deps, incomplete)
    for container in deps.index:
        await _reconcile(deps, container, runs[container.id])


async def _inspect_run(deps: ContainerDeps, container: Container) -> int | ExitStatus | None:
    """Return the pid if the container is still running, its exit status if it has exited, or None if no run is known."""
    run = await deps.runtime.recover(container.id, container.bundle)
    if container.running:
        return run
    unsaved = isinstance(run, int) and await deps.runtime.is_started(container.id)
    return run if unsaved else None


def _volume_users(deps: ContainerDeps) -> dict[str, list[str]]:
    users: dict[str, list[str]] = {}
    for container in deps.index:
        for point in container.record.mounts:
            if point.type == "volume":
                users.setdefault(point.name, []).append(container.id)
    return users


async def _remove_incomplete(deps: ContainerDeps, incomplete: IncompleteContainer) -> None:
    """Finish a removal or roll back a creation. Without a readable record, only resources named after the ID can exist."""
    id = incomplete.id
    try:
        await deps.runtime.recover(id, deps.store.bundle_dir(id))
        if incomplete.record is not None:
            await destroy_container(deps, incomplete.record, volumes=incomplete.volumes)
            return
        await release_run_resources(deps, id, None)
        roots = [root for users in deps.images.containers_by_image().values() for root in users]
        for root in (id, *(root for root in roots if root.startswith(f"{id}."))):
            await deps.images.remove_writable_layer(root)
        deps.store.remove(id)
    except (ShoalError, OSError) as error:
        log.warning("failed to clean up incomplete container", container=id, error=str(error))


async def _reconcile(deps: ContainerDeps, container: Container, run: int | ExitStatus | None) -> None:
    if isinstance(run, int):
        _adopt_running(deps, container, run)
    elif run is not None:
        watch_running_container(deps, container)
    else:
        await _reconcile_stopped(deps, container)


def _adopt_running(deps: ContainerDeps, container: Container, pid: int) -> None:
    if not container.running:  # a full disk or a crash kept the start from being saved
        container.set_state(starting=False, started_at=datetime.now(UTC), health=initial_health(container))
    frozen = Cgroup(OciBundleLayout(container.id, container.bundle).cgroup_path()).is_freeze_requested()
    is_paused = container.paused if container.suspended else frozen
    status = "paused" if is_paused else "running"
    if (status, pid) != (container.state.status, container.state.pid):
        container.set_state(status=status, pid=pid)
    watch_running_container(deps, container)


async def _reconcile_stopped(deps: ContainerDeps, container: Container) -> None:
    """Clean up an interrupted start or exit of a stopped container, then apply its restart policy and `--rm`."""
    await release_run_resources(deps, container.id, container.record)
    forget_freezes(container)
    if log_forwarding.should_forward_logs(deps, container):
        deps.background.spawn(f"forward logs of {container.name}", log_forwarding.forward_logs(deps, container))
    if container.running:  # the host rebooted, or a full disk kept the exit from being saved
        container.set_state(
            status="exited", pid=0, exit_code=UNKNOWN_EXIT_CODE, exit_unknown=True, finished_at=datetime.now(UTC)
        )
        deps.publish_event(container, "die", {"exitCode": str(UNKNOWN_EXIT_CODE)})
    elif container.state.starting or container.restarting:
        status = "created" if container.state.started_at is None else "exited"
        container.set_state(status=status, starting=False, pid=0)
    if container.state.started_at is None:
        return
    if should_restart(container, container.state.exit_code):
        container.set_state(status="restarting")
        deps.background.spawn(f"restart {container.name}", restart_later(deps, container, container.backoff.delay))
    elif container.host_config.auto_remove:
        deps.background.spawn(f"remove {container.name}", auto_remove_container(deps, container))
