"""Runs user-configured commands in a container and summarizes their failures."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from msgspec.structs import replace

from common.aio.timeouts import wait_event
from common.errors import ShoalError
from worker.engine.bundle.exec_spec import ExecRequest
from worker.engine.container.container import Container
from worker.engine.lifecycle.execs import ExecManager
from worker.runtime.base import StdioStreams

MAX_SUMMARY_LINES = 3
MAX_SUMMARY_LENGTH = 300  # characters
_MAX_OUTPUT_BYTES = 4096
_HANG_UP_TIMEOUT = 5.0  # seconds


async def run_container_command(
    execs: ExecManager,
    container: Container,
    request: ExecRequest,
    timeout: float | None = None,
    *,
    stops_on_cancel: bool = False,
) -> str:
    """Run a command to completion. Return "" on success, or a phrase such as "exited with status 1".

    A canceled call leaves the command running, unless `stops_on_cancel` is set.
    """
    try:
        instance = execs.create(container, replace(request, attach_stdout=True, attach_stderr=True))
        execs.reserve_for_start(instance)
        streams = await execs.start(instance)
    except ShoalError as error:
        return f"failed to start: {error.message}"
    try:
        async with asyncio.timeout(timeout):
            output = await _read_output_tail(streams)
            await instance.exited.wait()
    except TimeoutError:
        execs.hang_up(instance)
        return f"did not finish within {timeout:g} seconds"
    except asyncio.CancelledError:
        if stops_on_cancel:
            execs.hang_up(instance)
            await wait_event(_HANG_UP_TIMEOUT, instance.exited)
        raise
    summary = summarize_output([output.decode(errors="replace")])
    return f"exited with status {instance.exit_code}{': ' if summary else ''}{summary}" if instance.exit_code else ""


def summarize_output(texts: Iterable[str]) -> str:
    """Join the last lines of `texts` into one short line. The end of the output is usually the most informative."""
    lines = [line.strip() for text in texts for line in text.splitlines()]
    joined = " | ".join(filter(None, lines[-MAX_SUMMARY_LINES:]))
    return joined if len(joined) <= MAX_SUMMARY_LENGTH else "…" + joined[1 - MAX_SUMMARY_LENGTH :]


async def _read_output_tail(streams: StdioStreams) -> bytes:
    output = b""
    try:
        while (chunk := await streams.read()) is not None:
            output = (output + chunk[1])[-_MAX_OUTPUT_BYTES:]
    finally:
        streams.close()
    return output
