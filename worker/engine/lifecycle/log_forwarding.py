"""Forwards container logs to log servers, using the node's local log as the buffer.

A cursor is saved next to the log, so that forwarding resumes after a restart of the daemon or the container. Lines that are
rotated out while the server is unreachable are lost. The container writes only to the local log, so it never waits for the server.
"""

from __future__ import annotations

import asyncio
import platform
import time
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, closing, suppress
from pathlib import Path

import msgspec
import structlog

from common.errors import Unavailable
from common.fs.durable import write_file_atomically
from common.model.task import LogServerError
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.lifecycle.log_sender import LogCursor, LogSender
from worker.engine.spec.log_config import log_attributes, log_tag
from worker.runtime.base import LogLine
from worker.runtime.logdrivers.base import ForwardingLogDriver, LogSourceContainer
from worker.runtime.logdrivers.registry import LOG_DRIVERS

log = structlog.get_logger()
LOG_SERVER_EVENT = "log_server"  # published when the log server of a task becomes unreachable or reachable
_MAX_REASON_LENGTH = 200  # characters
_FLUSH_TIMEOUT = 5.0  # seconds that a removal waits for unsent lines
_REMOVED_LOG_TIMEOUT = 300.0  # seconds for which sending continues after that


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


def _create_driver(container: Container) -> ForwardingLogDriver:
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
    """Forward lines until the current run has ended and all are sent, or a few minutes after the container is removed."""
    source = _ContainerLogSource(deps, container)
    with closing(LogSender(_create_driver(container), source)) as sender:
        async with container.log_forward_lock:  # an earlier run's lines go first
            cursor = _load_cursor(source.cursor_file)
            async with aclosing(_read_unsent_lines(deps, container, cursor)) as batches:
                await sender.send_all(batches, cursor)
        source.owns_cursor = False
        await sender.settle()


async def _read_unsent_lines(
    deps: ContainerDeps, container: Container, cursor: LogCursor
) -> AsyncGenerator[Sequence[LogLine], None]:
    reader = deps.runtime.log(container.id, container.log_path)
    is_first_batch = True
    async for batch in reader.read_batches(follow=True, since=cursor.nanos or None):
        unsent = cursor.skip_sent(batch) if is_first_batch else batch
        is_first_batch = is_first_batch and not batch
        if unsent:
            yield unsent


async def flush_logs(container: Container) -> None:
    """Wait a few seconds for unsent lines before the log is deleted. The rest is then sent from its open files."""
    with suppress(TimeoutError):
        async with asyncio.timeout(_FLUSH_TIMEOUT), container.log_forward_lock:
            pass
    container.log_removed_at = time.monotonic()


class _ContainerLogSource:
    """Implements LogSource, and maintains `Container.log_server_error`."""

    def __init__(self, deps: ContainerDeps, container: Container) -> None:
        self._deps = deps
        self._container = container
        self.cursor_file = deps.store.container_dir(container.id) / "sent.json"
        self.owns_cursor = True  # until the next run's lines are forwarded

    def is_running(self) -> bool:
        return self._container.running

    def is_abandoned(self) -> bool:
        removed_at = self._container.log_removed_at
        if removed_at is None or time.monotonic() < removed_at + _REMOVED_LOG_TIMEOUT:
            return False
        log.warning("timed out forwarding logs of removed container", container=self._container.id)
        return True

    def save_cursor(self, cursor: LogCursor) -> None:
        if self.owns_cursor and self._container.log_removed_at is None:
            with suppress(OSError):  # a full disk must not stop forwarding
                write_file_atomically(self.cursor_file, msgspec.json.encode(cursor), durable=False)

    def report_outage(self, error: OSError | None) -> None:
        container = self._container
        if (error is None) == (container.log_server_error is None):
            return

        if error is None:
            container.log_server_error = None
        else:
            log.warning("log server is unreachable", container=container.id, error=str(error))
            container.log_server_error = LogServerError(
                server=_describe_server(container), reason=_describe_error(error)
            )
        if TASK_LABEL in container.labels and container.log_removed_at is None:
            self._deps.publish_event(container, LOG_SERVER_EVENT)


def _load_cursor(file: Path) -> LogCursor:
    try:
        return msgspec.json.decode(file.read_bytes(), type=LogCursor)
    except (FileNotFoundError, msgspec.MsgspecError):
        return LogCursor()
