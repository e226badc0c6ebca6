"""Extracts a one-line message for a failed task's error from its health check output or the end of its log."""

from __future__ import annotations

import asyncio
import re

from common.errors import ShoalError
from worker.engine.container.record import ContainerState
from worker.engine.lifecycle.commands import summarize_output
from worker.runtime.base import LogReader

LOG_TAIL_LINES = 100  # enough to see past a usage message
_USAGE_START = re.compile(r"\s*usage\b", re.IGNORECASE)
_BUSYBOX_BANNER = re.compile(r"BusyBox v")
_USAGE_LAST_LINE = re.compile(r"\s|-|usage\b", re.IGNORECASE)  # start of the last line of a usage message
LOG_READ_TIMEOUT = 1.0  # seconds; the task's exit is reported regardless


async def read_exit_message(state: ContainerState, log: LogReader) -> str:
    """Return the message, or "" if the container succeeded or printed nothing.

    The health check's output is used only if the container is still running or was stopped, not if it exited on its own.
    """
    unhealthy = state.health is not None and state.health.status == "unhealthy"
    if state.health is not None and unhealthy and (state.manually_stopped or state.status == "running"):
        return summarize_output([state.health.last_output])
    if not state.exit_code:
        return ""
    try:
        async with asyncio.timeout(LOG_READ_TIMEOUT):
            return summarize_output(
                _strip_usage([line.data.decode(errors="replace") async for line in log.read(tail=LOG_TAIL_LINES)])
            )
    except (ShoalError, OSError, TimeoutError):
        return ""


def _strip_usage(lines: list[str]) -> list[str]:
    """Return only the error line if a usage message follows it, as in "nc: invalid option -- 'k'". Otherwise, return all lines."""
    output = [line for line in lines if line.strip() and not _BUSYBOX_BANNER.match(line)]
    start = next((i for i, line in enumerate(output) if _USAGE_START.match(line)), 0)
    return output[start - 1 : start] if start and _USAGE_LAST_LINE.match(output[-1]) else lines
