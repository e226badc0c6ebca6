"""Applies the node's `build-memory` setting to the RUN commands of a build."""

from __future__ import annotations

from msgspec.structs import replace

from common.disk_settings import parse_build_memory
from common.model.container import Resources
from common.settings import DaemonSettings
from common.text.sizes import format_binary_size
from worker.host import host

_KILLED = 137  # the exit code of a process that received SIGKILL


def default_memory_limit(settings: DaemonSettings) -> int:
    """Return the limit of a RUN command in bytes, or 0 for none."""
    return parse_build_memory(settings.build_memory).resolve(host.memory_bytes())


def limit_memory(resources: Resources, default: int, *, confined: bool) -> Resources:
    """Return the resources with the default limit, unless they have their own. A confined build cannot exceed the default."""
    is_too_high = confined and resources.memory > default
    if not default or (resources.memory and not is_too_high):
        return resources
    return replace(resources, memory=default, memory_swap=0)


def explain_exit_code(code: int, resources: Resources) -> str:
    """Return a suffix for the error of a failed command, or "". The runtime deletes the cgroup that could confirm an OOM kill."""
    if code != _KILLED or not resources.memory:
        return ""
    return (
        f" (killed, most likely at its memory limit of {format_binary_size(resources.memory)}: "
        "make the command use less, or raise --memory or the node's build-memory setting)"
    )
