"""Starts container runs, watches for their exit and applies the restart policy."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from datetime import UTC, datetime

from common.aio.backoff import Backoff
from common.aio.timeouts import wait_event
from common.errors import Conflict, ShoalError, Unavailable
from worker.engine.bundle.preparation import create_runtime_container
from worker.engine.container.container import SERVICE_NAME_LABEL, Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.lifecycle import log_forwarding
from worker.engine.lifecycle.freezer import forget_freezes
from worker.engine.lifecycle.health import initial_health, watch_health
from worker.engine.lifecycle.limit_watch import record_limit_counters
from worker.engine.lifecycle.removal import auto_remove_container, release_run_resources
from worker.engine.lifecycle.stopping import stop_container
from worker.engine.spec import links
from worker.engine.spec.ulimits import apply_low_nofile_limit
from worker.runtime.base import ExitStatus
from worker.runtime.start_errors import CommandStartFailed

# wraps a user's stop or restart of a container, and receives the request's timeout
StopHook = Callable[[Container, int | None], AbstractAsyncContextManager[None]]
_MIN_FREE_STATE_BYTES = 1 << 20  # with less under --state, a failed start is attributed to the lack of space
_BACKOFF_RESET_UPTIME = 10.0  # seconds of running after which the restart backoff resets
MAX_START_RETRY_DELAY = 5.0  # seconds between start attempts while a dependency is unavailable


async def start_container(deps: ContainerDeps, container: Container) -> bool:
    """Start a container on a user's request. Return False if it is already running. Raises Conflict or the start error."""
    try:
        async with container.lock:
            _check_startable(container)
            if container.active or container.restarting:
                return False
            container.restart_suppressed.clear()
            container.backoff.reset()
            await _start_run(deps, container, restart_count=0)
    except BaseException:
        if container.host_config.auto_remove and not container.active and container.state.status == "created":
            await asyncio.shield(auto_remove_container(deps, container))
        raise
    await deps.store.wait_for_saved_states()
    return True


async def restart_container(
    deps: ContainerDeps, container: Container, timeout: int | None, signal: str, stop_hook: StopHook
) -> None:
    _check_not_finished(container)
    try:
        with container.mark_user_restart():
            async with stop_hook(container, timeout):
                await stop_container(deps, container, timeout, signal)
                await start_container(deps, container)
                deps.publish_event(container, "restart")
    except BaseException:
        if not container.active:  # watchers are waiting for a next run that will not come
            deps.publish_event(container, "die", {"exitCode": str(container.state.exit_code)})
        raise
    finally:
        await asyncio.shield(_apply_auto_remove(deps, container))


async def _apply_auto_remove(deps: ContainerDeps, container: Container) -> None:
    """Apply `--rm` if the run has ended and no restart is in progress."""
    stopped = container.state.status == "exited" and not container.active and not container.is_alive
    if container.host_config.auto_remove and stopped:
        await auto_remove_container(deps, container)


def _check_startable(container: Container) -> None:
    if container.paused:
        raise Conflict("cannot start a paused container, try unpause instead", ("container", container.id))
    if container.removing or container.state.status in ("removing", "dead"):
        raise Conflict("container is marked for removal and cannot be started", ("container", container.id))
    _check_not_finished(container)


def _check_not_finished(container: Container) -> None:
    if container.is_permanently_stopped:
        service = container.labels.get(SERVICE_NAME_LABEL, "SERVICE")
        error = Conflict(
            f"cannot start container {container.name}: its task has finished; if it is not replaced automatically, "
            f"run `shoal start {service}`",
            ("container", container.id),
        )
        container.attach_waiters.fail(error)
        raise error


async def _start_run(deps: ContainerDeps, container: Container, *, restart_count: int) -> None:
    """Start one run, leaving the container stopped on failure. The caller holds the lock."""
    deps.runtime.warm_up_cgroups()
    container.set_state(starting=True)
    try:
        await deps.store.wait_for_saved_states()
        await log_forwarding.check_log_server(deps, container)
        pid = await create_runtime_container(deps, container)
        apply_low_nofile_limit(pid, container.host_config.ulimits)
        await container.attach_waiters.attach_all(deps.runtime, container.id)
        await deps.runtime.start(container.id)
    except BaseException as error:
        await asyncio.shield(_roll_back_start(deps, container, error))
        raise
    container.active = True
    container.set_state(
        status="running", starting=False, pid=pid, exit_code=0, error="", oom_killed=False, manually_stopped=False,
        started_at=datetime.now(UTC), restart_count=restart_count, health=initial_health(container),
        stopped_by_shutdown=False, exit_unknown=False, stopped_by_daemon=False, monitor_lost=False, was_killed=False,
        is_held=False, memory_kills=None, failed_forks=None,
    )  # fmt: skip
    deps.publish_event(container, "start")
    links.refresh_linking_hosts_files(deps, container)
    watch_running_container(deps, container)


async def _roll_back_start(deps: ContainerDeps, container: Container, error: BaseException) -> None:
    try:
        await release_run_resources(deps, container.id, container.record)
    finally:
        message = error.message if isinstance(error, ShoalError) else str(error)
        code = error.exit_code if isinstance(error, CommandStartFailed) else 128
        status = "created" if container.state.started_at is None else "exited"
        container.set_state(status=status, starting=False, pid=0, exit_code=code, error=message)
        failure = error if isinstance(error, ShoalError) else ShoalError(message or type(error).__name__)
        container.attach_waiters.fail(failure)


def watch_running_container(deps: ContainerDeps, container: Container) -> None:
    container.active = True
    deps.background.spawn(f"wait for exit of {container.name}", _watch_exit(deps, container))
    if log_forwarding.should_forward_logs(deps, container):
        deps.background.spawn(f"forward logs of {container.name}", log_forwarding.forward_logs(deps, container))
    if container.state.health is not None:
        deps.background.spawn(f"check health of {container.name}", watch_health(deps, container))


async def _watch_exit(deps: ContainerDeps, container: Container) -> None:
    unsubscribe = deps.runtime.on_oom(container.id, lambda: _on_oom_kill(deps, container))
    try:
        exit = await deps.runtime.wait(container.id)
    finally:
        unsubscribe()
    await record_limit_counters(deps, container)
    async with container.lock:
        delay = await _finish_run(deps, container, exit)
    if delay is not None:
        await restart_later(deps, container, delay)
    else:
        await _apply_auto_remove(deps, container)


def _on_oom_kill(deps: ContainerDeps, container: Container) -> None:
    """Record that the kernel OOM-killed one of the container's processes. The container itself may keep running."""
    if not container.state.oom_killed:
        container.set_state(oom_killed=True)
        deps.publish_event(container, "oom")


async def _finish_run(deps: ContainerDeps, container: Container, exit: ExitStatus) -> float | None:
    """Clean up an exited run, then publish its exit. Return the seconds until the next run, or None for no restart.

    The order matters: a listener may immediately remove the container or its network, or reuse its ports.
    """
    previous = container.state
    delay = next_restart_delay(container, exit)
    changes = {
        "status": "exited" if delay is None else "restarting", "pid": 0, "exit_code": exit.code, "oom_killed": exit.oom_killed,
        "finished_at": exit.finished_at, "restart_count": previous.restart_count + (delay is not None),
        "monitor_lost": exit.monitor_lost,
    }  # fmt: skip
    await container.save_pending_state(**changes)  # the cleanup deletes the file with the exit code
    try:
        await release_run_resources(deps, container.id, container.record)
    finally:
        container.active = False
        forget_freezes(container)
        if delay is not None and container.restart_suppressed.is_set():  # stopped during the cleanup
            delay, changes = None, {**changes, "status": "exited", "restart_count": previous.restart_count}
        container.set_state(**changes)
        if exit.oom_killed and not previous.oom_killed:
            deps.publish_event(container, "oom")
        seconds = (exit.finished_at - previous.started_at).total_seconds() if previous.started_at else 0
        deps.publish_event(container, "die", {"exitCode": str(exit.code), "execDuration": str(max(0, int(seconds)))})
        container.ended.fire(container.state)
    return delay


async def restart_later(deps: ContainerDeps, container: Container, delay: float) -> None:
    """Restart after `delay` seconds, unless the container is stopped or removed first.

    Keeps retrying while a dependency is unavailable, such as the managers after a power failure, or space in /run.
    """
    backoff = Backoff(delay, MAX_START_RETRY_DELAY)
    while not await wait_event(backoff.next_delay(), container.restart_suppressed):
        async with container.lock:
            if container.restart_suppressed.is_set():
                return
            try:
                await _start_run(deps, container, restart_count=container.state.restart_count)
                return
            except Unavailable:
                container.set_state(status="restarting")
            except (OSError, ShoalError):  # conmon and the OCI runtime cannot log the cause without space either
                if shutil.disk_usage(deps.settings.state).free >= _MIN_FREE_STATE_BYTES:
                    raise
                container.set_state(status="restarting")


def next_restart_delay(container: Container, exit: ExitStatus) -> float | None:
    """Return the seconds until the next run, or None if the container stays stopped."""
    if container.restart_suppressed.is_set() or not should_restart(container, exit.code):
        return None
    started = container.state.started_at
    stable = started is not None and (exit.finished_at - started).total_seconds() >= _BACKOFF_RESET_UPTIME
    if stable:
        container.backoff.reset()
    return container.backoff.next_delay()


def should_restart(container: Container, exit_code: int) -> bool:
    """Return whether the restart policy restarts a container that exited with this code. Also used at daemon startup."""
    policy, state = container.host_config.restart_policy, container.state
    if policy.name == "always":
        return True
    if policy.name == "unless-stopped":
        return not state.manually_stopped
    if policy.name == "on-failure":
        return exit_code != 0 and (not policy.maximum_retry_count or state.restart_count < policy.maximum_retry_count)
    return False
