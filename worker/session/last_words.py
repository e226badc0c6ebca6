"""What a failed container said last: its health check's output, or the end of its log. One line, short, for a task's error."""

from __future__ import annotations

import asyncio
import re

from common.errors import ShoalError
from worker.engine.container.record import ContainerState
from worker.engine.lifecycle.commands import summarize_output
from worker.runtime.base import LogReader

LOG_TAIL_LINES = 100  # lines of it that a program may print after what was wrong
_USAGE_START = re.compile(r"\s*usage\b", re.IGNORECASE)
_BUSYBOX_BANNER = re.compile(r"BusyBox v")
_USAGE_LAST_LINE = re.compile(r"\s|-|usage\b", re.IGNORECASE)  # how the last line of a program's help begins
LOG_READ_TIMEOUT = 1.0  # seconds for the log: the end of a task is told in any case


async def read_exit_message(state: ContainerState, log: LogReader) -> str:
    """ "" where the container ended well, or said nothing. One that ended by itself was not stopped for its health."""
    sick = state.health is not None and state.health.status == "unhealthy"
    if state.health is not None and sick and (state.manually_stopped or state.status == "running"):
        return summarize_output([state.health.said])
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
    """What was wrong with a command, where its program has shown its usage after that: "nc: invalid option -- 'k'"."""
    said = [line for line in lines if line.strip() and not _BUSYBOX_BANNER.match(line)]
    begin = next((number for number, line in enumerate(said) if _USAGE_START.match(line)), 0)
    return said[begin - 1 : begin] if begin and _USAGE_LAST_LINE.match(said[-1]) else lines
