"""Forwards container logs to log servers, using the node's local log as the buffer.

A cursor is saved next to the log, so that forwarding resumes after a restart of the daemon or the container. Lines that are
rotated out while the server is unreachable are lost. The container writes only to the local log, so it never waits for the server.
"""

from __future__ import annotations

import asyncio
import platform
from collections.abc import Sequence
from pathlib import Path

import msgspec
import structlog

from common.aio.backoff import Backoff
from common.aio.timeouts import wait_event
from common.errors import Unavailable
from common.fs.durable import write_file_atomically
from common.model.task import LogServerError
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.spec.log_config import log_attributes, log_tag
from worker.runtime.base import LogLine
from worker.runtime.logdrivers.base import LogDriver, LogSourceContainer
from worker.runtime.logdrivers.registry import LOG_DRIVERS

log = structlog.get_logger()
LOG_SERVER_EVENT = "log_server"  # published when the log server of a task becomes unreachable or reachable
_MAX_REASON_LENGTH = 200  # characters
_RECONNECT_BACKOFF = 0.5, 30.0  # seconds: initial, maximum
_FLUSH_TIMEOUT = 5.0  # seconds that a removal waits for unsent lines


class LogCursor(msgspec.Struct, frozen=True):
    """Marks the last line sent: its timestamp, and how many lines with that timestamp were sent."""

    nanos: int = 0
    count: int = 0

    def skip_sent(self, lines: Sequence[LogLine]) -> Sequence[LogLine]:
        """Drop the lines already sent. `lines` must start with the first line at or after the cursor's timestamp."""
        skipped = 0
        while skipped < min(self.count, len(lines)) and lines[skipped].nanos == self.nanos:
            skipped += 1
        return lines[skipped:]

    def advance(self, lines: Sequence[LogLine]) -> LogCursor:
        last = lines[-1].nanos
        return LogCursor(last, sum(line.nanos == last for line in lines) + (self.count if last == self.nanos else 0))


def should_forward_logs(deps: ContainerDeps, container: Container) -> bool:
    """A rehearsal keeps only the local log, because the daemon connects from outside the containers' firewall."""
    return container.host_config.log_config.type in LOG_DRIVERS and not deps.blocks_outbound()


async def check_log_server(deps: ContainerDeps, container: Container) -> None:
    """Check that the log server of a standalone container is reachable, as Docker does at a start. Raises Unavailable.

    A task starts in any case, and its status reports the server.
    """
    if TASK_LABEL in container.labels:
        return
    options = container.host_config.log_config.config
    blocking = options.get("mode") != "non-blocking" and options.get("fluentd-async", "").lower() not in (
        "1",
        "t",
        "true",
    )
    if not should_forward_logs(deps, container) or not blocking:
        return
    driver = _create_driver(container)
    try:
        await driver.open()
    except OSError as error:
        raise Unavailable(
            f"failed to initialize logging driver {container.host_config.log_config.type}: {_describe_error(error)}"
        ) from None
    finally:
        driver.close()


def _describe_error(error: OSError) -> str:
    return str(error)[:_MAX_REASON_LENGTH] or "no response"


def _describe_server(container: Container) -> str:
    config = container.host_config.log_config
    return config.config.get(f"{config.type}-address") or config.type


def _create_driver(container: Container) -> LogDriver:
    record, config = container.record, container.host_config.log_config
    origin = LogSourceContainer(
        id=record.id,
        name=record.name,
        image_id=record.image_id,
        image_name=record.image,
        command=" ".join(record.command),
        created=record.created,
        hostname=platform.node(),
        tag=log_tag(container, "{{.ID}}"),
        details=log_attributes(container),
    )
    return LOG_DRIVERS[config.type][0](origin, config.config)


async def forward_logs(deps: ContainerDeps, container: Container) -> None:
    """Forward lines until the current run has ended and all are sent, or the container is removed."""
    file = deps.store.container_dir(container.id) / "sent.json"
    async with container.log_forward_lock:  # an earlier run's lines go first
        cursor = _load_cursor(file)
        driver = _RetryingDriver(deps, _create_driver(container), container)
        first_batch = True
        try:
            await driver.connect_while_running()
            reader = deps.runtime.log(container.id, container.log_path)
            async for batch in reader.read_batches(follow=True, since=cursor.nanos or None):
                unsent = cursor.skip_sent(batch) if first_batch else batch
                first_batch = first_batch and not batch
                if unsent:
                    if not await driver.send(unsent):
                        return
                    cursor = cursor.advance(unsent)
                    write_file_atomically(file, msgspec.json.encode(cursor), durable=False)
        finally:
            driver.close()


async def flush_logs(container: Container) -> None:
    """Wait a few seconds for unsent lines before the log is deleted, then abandon forwarding."""
    try:
        async with asyncio.timeout(_FLUSH_TIMEOUT), container.log_forward_lock:
            pass
    except TimeoutError:
        log.warning("timed out forwarding logs of removed container", container=container.id)
    container.log_forward_abandoned.set()


class _RetryingDriver:
    """Wraps a driver to reconnect and resend with exponential backoff, and maintains `Container.log_server_error`."""

    def __init__(self, deps: ContainerDeps, driver: LogDriver, container: Container) -> None:
        self._deps = deps
        self._driver = driver
        self._container = container
        self._is_open = False
        self._failures = 0  # consecutive

    async def connect_while_running(self) -> None:
        """Connect before the first line, so that an outage is also reported for a container that prints nothing."""
        backoff = Backoff(*_RECONNECT_BACKOFF)
        while self._container.running and not await self._try_send(()):
            await wait_event(backoff.next_delay(), self._container.log_forward_abandoned)

    async def send(self, lines: Sequence[LogLine]) -> bool:
        """Send `lines`, retrying until they arrive. Return False if the container was removed first."""
        backoff = Backoff(*_RECONNECT_BACKOFF)
        while not await self._try_send(lines):
            if await wait_event(backoff.next_delay(), self._container.log_forward_abandoned):
                return False
        return not self._container.log_forward_abandoned.is_set()

    async def _try_send(self, lines: Sequence[LogLine]) -> bool:
        try:
            if not self._is_open:
                await self._driver.open()
                self._is_open = True
            if lines:
                await self._driver.send(lines)
        except OSError as error:
            self.close()
            self._record_failure(error)
            return False

        self._failures = 0
        self._set_error(None)
        return True

    def _record_failure(self, error: OSError) -> None:
        """Report the second failure in a row. The first may only mean that the server has closed an idle connection."""
        self._failures += 1
        if self._failures == 2:
            log.warning("log server is unreachable", container=self._container.id, error=str(error))
            self._set_error(LogServerError(server=_describe_server(self._container), reason=_describe_error(error)))

    def _set_error(self, error: LogServerError | None) -> None:
        if error == self._container.log_server_error:
            return
        self._container.log_server_error = error
        if TASK_LABEL in self._container.labels:
            self._deps.publish_event(self._container, LOG_SERVER_EVENT)

    def close(self) -> None:
        self._is_open = False
        self._driver.close()


def _load_cursor(file: Path) -> LogCursor:
    try:
        return msgspec.json.decode(file.read_bytes(), type=LogCursor)
    except (FileNotFoundError, msgspec.MsgspecError):
        return LogCursor()
