"""Runs of a container: starting one, noticing its end, and what its restart policy makes of that."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from datetime import UTC, datetime

from common.backoff import Backoff
from common.errors import Conflict, ShoalError, Unavailable
from common.within import within
from worker.engine.bundle.preparation import create_run
from worker.engine.container.container import SERVICE_NAME_LABEL, Container
from worker.engine.container.parts import Parts
from worker.engine.lifecycle import logsending
from worker.engine.lifecycle.health import first_health, watch_health
from worker.engine.lifecycle.removal import release_run, remove_ended
from worker.engine.lifecycle.stopping import stop
from worker.engine.spec import links
from worker.engine.spec.ulimits import tighten
from worker.runtime.base import Exit
from worker.runtime.faults import StartFailed

Company = Callable[
    [Container], AbstractAsyncContextManager[None]
]  # what surrounds a user's stop or restart of a container
_SETTLED = 10.0  # seconds of running after which the back-off begins anew
AGAIN = 5.0  # seconds at most between two tries to start what a missing part keeps from starting


async def start(parts: Parts, container: Container) -> bool:
    """Start by a user's wish; False where it runs already. Raises Conflict, and what stands in the way of the start."""
    try:
        async with container.lock:
            _refuse(container)
            if container.active or container.restarting:
                return False
            container.no_restart.clear()
            container.backoff.reset()
            await _launch(parts, container, restart_count=0)
    except BaseException:
        if container.host.auto_remove and not container.active and container.state.status == "created":
            await asyncio.shield(remove_ended(parts, container))
        raise
    return True


async def restart(parts: Parts, container: Container, timeout: int | None, signal: str, company: Company) -> None:
    """Stop, as stopping.stop() does, and start again."""
    _refuse_ended(container)
    try:
        with container.restarted():
            async with company(container):
                await stop(parts, container, timeout, signal)
                await start(parts, container)
                parts.publish(container, "restart")
    except BaseException:
        if not container.active:  # who follows the container has waited for its next run
            parts.publish(container, "die", {"exitCode": str(container.state.exit_code)})
        raise
    finally:
        await asyncio.shield(_remove_if_wanted(parts, container))


async def _remove_if_wanted(parts: Parts, container: Container) -> None:
    """`--rm`, once a run is over and no restart goes on with it."""
    over = container.state.status == "exited" and not container.active and not container.goes_on
    if container.host.auto_remove and over:
        await remove_ended(parts, container)


def _refuse(container: Container) -> None:
    if container.paused:
        raise Conflict("cannot start a paused container, try unpause instead", ("container", container.id))
    if container.removing or container.state.status in ("removing", "dead"):
        raise Conflict("container is marked for removal and cannot be started", ("container", container.id))
    _refuse_ended(container)


def _refuse_ended(container: Container) -> None:
    if container.over:
        service = container.labels.get(SERVICE_NAME_LABEL, "its service")
        raise Conflict(
            f"the task of {container.name} has ended and cannot run again: `shoal start {service}` makes a new one where none follows",
            ("container", container.id),
        )


async def _launch(parts: Parts, container: Container, *, restart_count: int) -> None:
    """One run, from a stopped container to a running one, or back to where it was. The lock is held."""
    parts.runtime.expect()
    container.set_state(starting=True)
    try:
        await logsending.check(container)
        pid = await create_run(parts, container)
        tighten(pid, container.host.ulimits)
        await container.attached.connect(parts.runtime, container.id)
        await parts.runtime.start(container.id)
    except BaseException as error:
        await asyncio.shield(_undo(parts, container, error))
        raise
    container.active = True
    container.set_state(
        status="running", starting=False, pid=pid, exit_code=0, error="", oom_killed=False, manually_stopped=False,
        started_at=datetime.now(UTC), restart_count=restart_count, health=first_health(container),
    )  # fmt: skip
    parts.publish(container, "start")
    links.follow(parts, container)
    follow(parts, container)


async def _undo(parts: Parts, container: Container, error: BaseException) -> None:
    """A start that failed: what it made is taken away, what went wrong is remembered."""
    try:
        await release_run(parts, container.id, container.record)
    finally:
        message = error.message if isinstance(error, ShoalError) else str(error)
        code = error.exit_code if isinstance(error, StartFailed) else 128
        status = "created" if container.state.started_at is None else "exited"
        container.set_state(status=status, starting=False, pid=0, exit_code=code, error=message)
        failure = error if isinstance(error, ShoalError) else ShoalError(message or type(error).__name__)
        container.attached.fail(failure)


def follow(parts: Parts, container: Container) -> None:
    """Wait for the end of a run in the background, and check its health until then."""
    container.active = True
    parts.background.spawn(f"end of {container.name}", _until_end(parts, container))
    if logsending.sends(container):
        parts.background.spawn(f"log of {container.name}", logsending.send(parts, container))
    if container.state.health is not None:
        parts.background.spawn(f"health of {container.name}", watch_health(parts, container))


async def _until_end(parts: Parts, container: Container) -> None:
    deaf = parts.runtime.on_oom(container.id, lambda: _out_of_memory(parts, container))
    try:
        exit = await parts.runtime.wait(container.id)
    finally:
        deaf()
    async with container.lock:
        delay = await _finish(parts, container, exit)
    if delay is not None:
        await restart_later(parts, container, delay)
    else:
        await _remove_if_wanted(parts, container)


def _out_of_memory(parts: Parts, container: Container) -> None:
    """The kernel has killed one of its processes; the container itself may run on."""
    if not container.state.oom_killed:
        container.set_state(oom_killed=True)
        parts.publish(container, "oom")


async def _finish(parts: Parts, container: Container, exit: Exit) -> float | None:
    """The run is over: give back what it held, then say so; the seconds until its policy wants another run, None for never.

    In this order, since whoever hears of the end may remove the container, its network, or take its ports at once.
    """
    before = container.state
    delay = next_delay(container, exit)
    end = {
        "status": "exited" if delay is None else "restarting", "pid": 0, "exit_code": exit.code, "oom_killed": exit.oom_killed,
        "finished_at": exit.finished_at, "restart_count": before.restart_count + (delay is not None),
    }  # fmt: skip
    container.save_early(**end)  # with its files the exit code goes
    try:
        await release_run(parts, container.id, container.record)
    finally:
        container.active = False
        if delay is not None and container.no_restart.is_set():  # somebody stopped it meanwhile
            delay, end = None, {**end, "status": "exited", "restart_count": before.restart_count}
        container.set_state(**end)
        if exit.oom_killed and not before.oom_killed:
            parts.publish(container, "oom")
        seconds = (exit.finished_at - before.started_at).total_seconds() if before.started_at else 0
        parts.publish(container, "die", {"exitCode": str(exit.code), "execDuration": str(max(0, int(seconds)))})
        container.ended.fire(container.state)
    return delay


async def restart_later(parts: Parts, container: Container, delay: float) -> None:
    """Start again after `delay` seconds, unless somebody stops or removes the container until then. What is missing only for now, as the
    managers after a power cut are, is waited for."""
    backoff = Backoff(delay, AGAIN)
    while not await within(backoff.grow(), container.no_restart):
        async with container.lock:
            if container.no_restart.is_set():
                return
            try:
                await _launch(parts, container, restart_count=container.state.restart_count)
                return
            except Unavailable:
                container.set_state(status="restarting")


def next_delay(container: Container, exit: Exit) -> float | None:
    """Seconds until the next run; None where the container stays ended."""
    if container.no_restart.is_set() or not wanted(container, exit.code):
        return None
    started = container.state.started_at
    settled = started is not None and (exit.finished_at - started).total_seconds() >= _SETTLED
    if settled:
        container.backoff.reset()
    return container.backoff.grow()


def wanted(container: Container, exit_code: int) -> bool:
    """What the policy says of a container that ended with this code; also asked when a daemon starts."""
    policy, state = container.host.restart_policy, container.state
    if policy.name == "always":
        return True
    if policy.name == "unless-stopped":
        return not state.manually_stopped
    if policy.name == "on-failure":
        return exit_code != 0 and (not policy.maximum_retry_count or state.restart_count < policy.maximum_retry_count)
    return False
