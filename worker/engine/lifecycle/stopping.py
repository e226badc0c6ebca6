"""Stops, kills, pauses and unpauses containers, and stops them all when the host shuts down."""

from __future__ import annotations

import asyncio
import os
import signal as signals
import subprocess
from collections.abc import Sequence
from contextlib import closing, suppress

import structlog

from common.errors import Conflict, NotFound
from worker.engine.container.container import Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.lifecycle import freezer
from worker.engine.spec.validate import parse_signal

DEFAULT_STOP_TIMEOUT = 10  # seconds between the stop signal and SIGKILL
MAX_SHUTDOWN_GRACE = 60  # seconds; any longer and init would kill the daemon itself
_KILL_TIMEOUT = 5  # seconds to wait for an exit after SIGKILL
_EXIT_POLL_INTERVAL = 0.05
_TERMINAL_EOF = b"\x04"  # Ctrl-D
log = structlog.get_logger()


async def stop_container(
    deps: ContainerDeps, container: Container, timeout: int | None = None, signal: str = "", *, hold: bool = False
) -> bool:
    """Stop a container; return False if not running. `timeout` is seconds until SIGKILL (negative: never, None: its default).

    `hold` records that a user wants the container to stay stopped.
    """
    signum = parse_signal(signal) if signal else stop_signal(container)
    if container.restarting and await _cancel_restart(deps, container):
        return True
    if not container.active:
        return False
    if hold and not container.is_final_run:
        container.set_state(is_held=True)
    grace = stop_grace_period(container) if timeout is None else timeout
    await _terminate(deps, container, signum, grace)
    deps.publish_event(container, "stop")
    return True


async def _terminate(deps: ContainerDeps, container: Container, signum: int, grace: int) -> None:
    """Send signal `signum`, then SIGKILL after `grace` seconds. Return once the run is cleaned up."""
    ended = container.ended.next_occurrence()
    await _mark_manually_stopped(deps, container)
    await signal_container(deps, container, signum)
    if container.active and signum != signals.SIGKILL:
        await asyncio.wait({ended}, timeout=None if grace < 0 else grace)
    if container.active and not ended.done():
        if signum != signals.SIGKILL:
            container.set_state(was_killed=True)
            await signal_container(deps, container, signals.SIGKILL)
        await ended


async def signal_container(deps: ContainerDeps, container: Container, signum: int) -> None:
    """Signal a container, thawing it first so that it can react. A container that has just exited is ignored."""
    if signum == signals.SIGKILL and container.suspended:
        freezer.kill_suspended(container, deps.volumes.record_killed_writer)
    freezer.prepare_for_stop(container, deps.volumes.record_killed_writer)
    if container.paused and signum != signals.SIGKILL:
        with suppress(Conflict):
            await unpause(deps, container)
    try:
        await deps.runtime.kill(container.id, signum)
    except (Conflict, NotFound):
        return
    deps.publish_event(container, "kill", {"signal": str(signum)})


async def kill(deps: ContainerDeps, container: Container, signal: str = "") -> None:
    """Send a signal, SIGKILL by default. After SIGKILL, wait for the exit. Raises Conflict if the container is not running."""
    signum = parse_signal(signal) if signal else int(signals.SIGKILL)
    if container.restarting and await _cancel_restart(deps, container):
        return
    _require_running(container)
    if signum == signals.SIGKILL:
        await _terminate(deps, container, signum, 0)
        return
    if signum in (signals.SIGINT, signals.SIGTERM):
        container.was_interrupted = True
    if signum == stop_signal(container):
        await _mark_manually_stopped(deps, container)
    await notify(deps, container, signal)


async def notify(deps: ContainerDeps, container: Container, signal: str) -> None:
    """Send a signal that does not count as a stop, even if it is the stop signal. Raises Conflict if the container is not running."""
    signum = parse_signal(signal)
    _require_running(container)
    await deps.runtime.kill(container.id, signum)
    deps.publish_event(container, "kill", {"signal": str(signum)})


async def end_input(deps: ContainerDeps, container: Container) -> None:
    """Close the standard input of a container with `stdin_once`, or type Ctrl-D on its terminal. Idempotent.

    Closing a terminal would send SIGHUP, and a second Ctrl-D could make a shell run a line that was only partly typed.
    """
    if not container.config.open_stdin or container.state.has_input_ended:
        return
    container.set_state(has_input_ended=True)
    with suppress(Conflict, ConnectionError), closing(await deps.runtime.attach(container.id)) as streams:
        if container.config.tty:
            await streams.write(_TERMINAL_EOF)
        streams.close_stdin()


def _require_running(container: Container) -> None:
    if not container.running:
        raise Conflict(f"cannot kill container: {container.name}: container {container.id} is not running")


async def _mark_manually_stopped(deps: ContainerDeps, container: Container) -> None:
    container.restart_suppressed.set()
    container.set_state(manually_stopped=True, stopped_by_daemon=container.is_final_run)
    await deps.store.wait_for_saved_states()


async def _cancel_restart(deps: ContainerDeps, container: Container) -> bool:
    """Cancel a pending restart. Return False if the next run has already started."""
    container.restart_suppressed.set()
    async with container.lock:
        if not container.restarting:
            return False
        container.set_state(status="exited", manually_stopped=True)
        await deps.store.wait_for_saved_states()
        return True


def stop_signal(container: Container) -> int:
    return parse_signal(container.config.stop_signal or "SIGTERM")


def stop_grace_period(container: Container) -> int:
    """Return the seconds between the stop signal and SIGKILL. Negative means unlimited."""
    return DEFAULT_STOP_TIMEOUT if container.config.stop_timeout is None else container.config.stop_timeout


async def pause(deps: ContainerDeps, container: Container) -> None:
    async with container.lock:
        if container.restarting:
            raise Conflict(f"Container {container.id} is restarting, wait until the container is running")
        if not container.running:
            raise Conflict(f"Container {container.id} is not running")
        if container.paused:
            raise Conflict(f"Container {container.id} is already paused")
        if container.suspended:
            raise Conflict(f"Container {container.id} is already paused, until this node reaches its cluster again")
        await freezer.pause_container(container)
    deps.publish_event(container, "pause")


async def unpause(deps: ContainerDeps, container: Container) -> None:
    async with container.lock:
        freezer.check_not_suspended(container)
        if not container.paused:
            raise Conflict(f"Container {container.id} is not paused")
        freezer.unpause_container(container)
    deps.publish_event(container, "unpause")


def is_host_shutting_down() -> bool:
    """Return whether systemd reports that the host is shutting down; False without systemd. Blocking."""
    command = ["systemctl", "is-system-running"]
    try:
        output = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=10, check=False).stdout
    except (OSError, subprocess.TimeoutExpired):
        return False
    return output == b"stopping\n"


async def stop_all_for_shutdown(deps: ContainerDeps, containers: Sequence[Container]) -> None:
    """Stop the containers for a host shutdown, each with its own stop signal and timeout.

    Otherwise they would wait for init's final SIGKILL, which systemd sends after 90 seconds. Their saved status stays running,
    so the next daemon detects the reboot and applies the restart policies. Background tasks have already stopped, so this daemon
    does not record the exits.
    """
    running = [container for container in containers if container.running or container.lock.locked()]
    log.info("host is shutting down, stopping containers", count=len(running))
    await asyncio.gather(*(_stop_for_shutdown(deps, container) for container in running))


async def _stop_for_shutdown(deps: ContainerDeps, container: Container) -> None:
    async with container.lock:  # wait for a start in progress
        pid = container.state.pid
    if not container.running or not pid:
        return

    container.set_state(stopped_by_shutdown=True)
    await deps.store.wait_for_saved_states()
    grace = stop_grace_period(container)
    await signal_container(deps, container, stop_signal(container))
    if not await _poll_for_exit(pid, MAX_SHUTDOWN_GRACE if grace < 0 else min(grace, MAX_SHUTDOWN_GRACE)):
        await signal_container(deps, container, signals.SIGKILL)
        await _poll_for_exit(pid, _KILL_TIMEOUT)


async def _poll_for_exit(pid: int, timeout: float) -> bool:
    for _ in range(int(timeout / _EXIT_POLL_INTERVAL)):
        if not os.path.exists(f"/proc/{pid}"):
            return True
        await asyncio.sleep(_EXIT_POLL_INTERVAL)
    return False
