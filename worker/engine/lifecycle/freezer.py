"""Freezes containers briefly. Even if the daemon is killed, they resume within `MAX_FREEZE_SECONDS`.

Three mechanisms thaw them: the end of the `with` block; a watchdog process, on timeout or when the daemon dies; and the next
daemon, which finds a marker file in the bundle. A container paused by a user has no marker and stays paused.

`suspend_container` freezes without a time limit. It is only for tasks that the fencing watchdog kills if the daemon dies.
"""

from __future__ import annotations

import asyncio
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress

from common.errors import ShoalError, Unavailable
from worker.engine.container.container import Container
from worker.runtime.base import ExecSpec
from worker.runtime.cgroups import FREEZE_POLL_INTERVAL, Cgroup
from worker.runtime.conmon import ConmonRuntime
from worker.runtime.execs import ExecProcess
from worker.runtime.layout import OciBundleLayout
from worker.runtime.markers import SUSPENDED_MARKER

MAX_FREEZE_SECONDS = 10
_THAW_POLL_INTERVAL = 0.02
_MARKER_FILE = "held"
_WATCHDOG_SCRIPT = """timeout "$1" cat; shift; while [ $# -gt 0 ]; do [ -e "$3" ] || echo "$2" >"$1"; shift 3; done"""


@asynccontextmanager
async def freeze_containers(containers: Sequence[Container]) -> AsyncIterator[None]:
    """Freeze the containers for the duration of the block. The caller must hold their locks.

    Raises Unavailable at the end of the block if one of them did not stay frozen, and TimeoutError if the block takes too long.
    """
    groups = [_cgroup_of(container) for container in containers]
    async with _thaw_watchdog(containers), asyncio.timeout(MAX_FREEZE_SECONDS):
        try:
            for container, group in zip(containers, groups, strict=True):
                await _freeze(container, group)
            yield
            if not all(group.is_fully_frozen() for group in groups):
                raise Unavailable(
                    "a container did not stay paused because it was stopped or the operation took too long: try again"
                )
        finally:
            for container in containers:
                if not container.suspended:
                    thaw_container(container)


async def _freeze(container: Container, group: Cgroup) -> None:
    marker = container.bundle / _MARKER_FILE
    marker.touch()
    container.frozen_until = float("inf")

    polls = group.poll_freeze(can_thaw=lambda: not container.suspended)
    try:
        while not next(polls):
            await asyncio.sleep(FREEZE_POLL_INTERVAL)
            if not marker.exists():  # a stop has thawed it, and nothing would undo another freeze
                raise Unavailable(f"container {container.name} was stopped while being paused: try again")
    except OSError:
        raise Unavailable(f"container {container.name} exited while being paused: try again") from None


async def exec_between_freezes(runtime: ConmonRuntime, container: Container, spec: ExecSpec) -> ExecProcess:
    """Start an exec. If the runtime refuses because of a brief freeze, try again after the thaw.

    The container's lock would also exclude freezes, but a graceful stop can hold it for minutes.
    """
    loop = asyncio.get_running_loop()
    while True:
        attempted_at = loop.time()
        try:
            return await runtime.exec(container.id, spec)
        except ShoalError as error:
            was_frozen = "paused" in error.message and container.frozen_until >= attempted_at
            if not was_frozen or container.suspended:
                raise

        while container.frozen_until > loop.time() and not container.suspended:  # noqa: ASYNC110
            await asyncio.sleep(_THAW_POLL_INTERVAL)


def suspend_container(container: Container) -> None:
    """Freeze a container until `thaw_container` is called."""
    container.suspended = True
    container.frozen_until = float("inf")
    with suppress(OSError):  # it has exited
        (container.bundle / _MARKER_FILE).touch()
        (container.bundle / SUSPENDED_MARKER).touch()
        _cgroup_of(container).freeze()


def thaw_container(container: Container) -> None:
    """Thaw a container that this module froze. Idempotent."""
    marker = container.bundle / _MARKER_FILE
    if marker.exists():
        _cgroup_of(container).thaw()
        (container.bundle / SUSPENDED_MARKER).unlink(missing_ok=True)
        marker.unlink(missing_ok=True)
    container.suspended = False
    container.frozen_until = min(container.frozen_until, asyncio.get_running_loop().time())


def _cgroup_of(container: Container) -> Cgroup:
    return Cgroup(OciBundleLayout(container.id, container.bundle).cgroup_path())


@asynccontextmanager
async def _thaw_watchdog(containers: Sequence[Container]) -> AsyncIterator[None]:
    """Run a watchdog that thaws the containers after `MAX_FREEZE_SECONDS`, or when the daemon's death closes its stdin.

    It skips those that are suspended by then.
    """
    if not containers:
        yield
        return

    args = []
    for container in containers:
        file, value = _cgroup_of(container).thaw_file_and_value
        args += [str(file), value, str(container.bundle / SUSPENDED_MARKER)]

    watchdog = await asyncio.create_subprocess_exec(
        "sh", "-c", _WATCHDOG_SCRIPT, "sh", str(MAX_FREEZE_SECONDS), *args,
        stdin=PIPE, stdout=DEVNULL, stderr=DEVNULL, start_new_session=True,
    )  # fmt: skip
    try:
        yield
    finally:
        if watchdog.returncode is None:
            watchdog.kill()  # the watchdog must not undo a later pause by a user
        assert watchdog.stdin is not None
        watchdog.stdin.close()
        await watchdog.wait()
