"""Limits the builds that a push starts. They run next to the leader, at a time that no operator has chosen."""

from __future__ import annotations

from contextvars import ContextVar

from msgspec.structs import replace

from worker.builder.base import BuildRequest
from worker.builder.confinement import MAX_PROCESSES

CPU_SHARES = 256  # a quarter of a task's default

_is_unattended = ContextVar("unattended", default=False)


def mark_unattended() -> None:
    """Apply the limits to the builds of the current API request."""
    _is_unattended.set(True)


def is_unattended() -> bool:
    return _is_unattended.get()


def limit_if_unattended(request: BuildRequest) -> BuildRequest:
    if not _is_unattended.get():
        return request
    return replace(request, resources=replace(request.resources, cpu_shares=CPU_SHARES, pids_limit=MAX_PROCESSES))
