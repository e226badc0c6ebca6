"""Extracts a one-line message for a failed task's error from its health check output or the end of its log, and explains OOM kills."""

from __future__ import annotations

import asyncio
import re
from datetime import timedelta

from common.errors import ShoalError
from common.model.task import MemoryKills
from common.text.sizes import format_binary_size
from worker.engine.container.record import ContainerState
from worker.engine.lifecycle.commands import summarize_output
from worker.runtime.base import LogReader

LOG_TAIL_LINES = 100  # enough to see past a usage message
_USAGE_START = re.compile(r"\s*usage\b", re.IGNORECASE)
_BUSYBOX_BANNER = re.compile(r"BusyBox v")
_USAGE_LAST_LINE = re.compile(r"\s|-|usage\b", re.IGNORECASE)  # start of the last line of a usage message
_EXEC_FAILED = re.compile(  # as crun and runc report it
    r"exec container process \(missing dynamic library\?\) `([^`]{1,200})`|^exec (\S{1,200}): no such file or directory$"
)
_INTERPRETER_WITH_CR = re.compile(
    r"env: .{0,40}\w(\r|\\r)\W{1,3} No such file or directory"
)  # from `#!/usr/bin/env sh`
_CRLF_REMEDY = "convert it to LF, for example with `dos2unix`"
_MAX_EXIT_DELAY = timedelta(minutes=1)
LOG_READ_TIMEOUT = 1.0  # seconds; the task's exit is reported regardless


def has_exited_for_memory(state: ContainerState) -> bool:
    """Return whether a kill explains the exit. A server may outlive a killed worker by weeks, and then fail for another reason."""
    if state.memory_kills is None or state.finished_at is None:
        return False
    return state.finished_at - state.memory_kills.last_at < _MAX_EXIT_DELAY


def describe_oom_kill(kills: MemoryKills | None) -> str:
    """The largest consumer is omitted, because it may belong to a stack that the reader is not allowed to see."""
    if kills is None or not kills.limit:
        return "out of memory (the node ran out: `shoal status` names the largest consumer)"
    return f"out of memory (the limit is {format_binary_size(kills.limit)}: raise the service's memory limit)"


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
            batches = log.read_batches(tail=LOG_TAIL_LINES)
            lines = [line.data.decode(errors="replace") async for batch in batches for line in batch]
    except (ShoalError, OSError, TimeoutError):
        return ""
    return _explain_missing_interpreter(lines) or summarize_output(_strip_usage(lines))


def _explain_missing_interpreter(lines: list[str]) -> str:
    """Explain why an existing file could not be executed, or return "". The kernel reports only "No such file or directory"."""
    if any(_INTERPRETER_WITH_CR.search(line) for line in lines[-2:]):
        return f"the script has Windows (CRLF) line endings: {_CRLF_REMEDY}"
    if lines and (match := _EXEC_FAILED.search(lines[-1])):
        return (
            f"cannot execute {match[1] or match[2]}: its interpreter was not found. If it is a script with Windows (CRLF) line "
            f"endings, {_CRLF_REMEDY}; otherwise add its #! interpreter or its dynamic loader to the image"
        )
    return ""


def _strip_usage(lines: list[str]) -> list[str]:
    """Return only the error line if a usage message follows it, as in "nc: invalid option -- 'k'". Otherwise, return all lines."""
    output = [line for line in lines if line.strip() and not _BUSYBOX_BANNER.match(line)]
    start = next((i for i, line in enumerate(output) if _USAGE_START.match(line)), 0)
    return output[start - 1 : start] if start and _USAGE_LAST_LINE.match(output[-1]) else lines
