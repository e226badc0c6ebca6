"""Serves a container's resource statistics (streamed every second, or a single sample) and its process list."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, Collection
from datetime import UTC, datetime
from typing import Any

import msgspec
from aiohttp import web

from common.api.http import json_response, query_bool, stream_response
from common.auth import caller
from common.auth.caller import ADMIN
from common.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError
from worker.engine.container.container import Container
from worker.engine.containers import ContainerManager
from worker.network.assembly.networks import LocalNetworkManager
from worker.runtime.conmon import ConmonRuntime
from worker.runtime.process import run_process

SAMPLE_INTERVAL = 1.0  # seconds
_ZERO_TIME = "0001-01-01T00:00:00Z"
_EMPTY_CPU_STATS = {
    "cpu_usage": {"total_usage": 0, "usage_in_kernelmode": 0, "usage_in_usermode": 0},
    "throttling_data": {"periods": 0, "throttled_periods": 0, "throttled_time": 0},
}
_EMPTY_SAMPLE = {
    "read": _ZERO_TIME, "preread": _ZERO_TIME, "pids_stats": {}, "memory_stats": {}, "num_procs": 0, "storage_stats": {},
    "blkio_stats": {}, "cpu_stats": _EMPTY_CPU_STATS, "precpu_stats": _EMPTY_CPU_STATS,
}  # fmt: skip
# avoids truncating lines to the daemon's terminal width
_PS_COMMAND = (
    "env",
    "-u",
    "COLUMNS",
    "ps",
)
_MAX_PS_ARGS_LENGTH = 4096
_NON_ADMIN_PS_ARGS = ("-ef", "aux", "-aux")  # other arguments could reveal environment variables
_RENAMED_PID = re.compile(r"(?<!\S)(\S*)=\s*(PID\S*)")


def routes(runtime: ConmonRuntime, networks: LocalNetworkManager, containers: ContainerManager) -> list[web.RouteDef]:
    async def stats(request: web.Request) -> web.StreamResponse:
        container = containers.get(request.match_info["id"])
        streaming, one_shot = query_bool(request, "stream", True), query_bool(request, "one-shot")
        if streaming and one_shot:
            raise InvalidArgument("cannot have stream=true and one-shot=true")
        if streaming:
            return await stream_response(request, _stream_samples(runtime, networks, containers, container))
        first = await sample_container_stats(runtime, networks, container, None)
        if one_shot or not container.running:
            return json_response(first)
        await asyncio.sleep(SAMPLE_INTERVAL)
        return json_response(await sample_container_stats(runtime, networks, container, first))

    return [web.get("/containers/{id}/stats", stats)]


async def _stream_samples(
    runtime: ConmonRuntime, networks: LocalNetworkManager, containers: ContainerManager, container: Container
) -> AsyncGenerator[bytes, None]:
    """Stream samples until the container is removed. Samples are empty while the container is stopped."""
    sample: dict[str, Any] | None = None
    loop = asyncio.get_running_loop()
    due = loop.time()
    while _exists(containers, container):
        sample = await sample_container_stats(runtime, networks, container, sample)
        yield msgspec.json.encode(sample) + b"\n"
        due = max(due + SAMPLE_INTERVAL, loop.time())
        await asyncio.sleep(due - loop.time())


async def sample_container_stats(
    runtime: ConmonRuntime, networks: LocalNetworkManager, container: Container, previous: dict[str, Any] | None
) -> dict[str, Any]:
    """Take one sample in Docker's format. `previous` is the previous sample, from which clients compute rates."""
    result: dict[str, Any] = {"name": f"/{container.name}", "id": container.id, "os_type": "linux", **_EMPTY_SAMPLE}
    if not container.running:
        return result
    try:
        result |= await runtime.stats(container.id)
    except NotFound:  # it just exited
        return result
    result["read"] = datetime.now(UTC).isoformat().replace("+00:00", "Z")
    if interfaces := networks.interface_stats(container.id):
        result["networks"] = interfaces
    if previous is not None:
        result |= {"preread": previous["read"], "precpu_stats": previous["cpu_stats"]}
    return result


def _exists(containers: ContainerManager, container: Container) -> bool:
    try:
        return containers.get(container.id) is container
    except NotFound:
        return False


def container_top_routes(runtime: ConmonRuntime, containers: ContainerManager) -> list[web.RouteDef]:
    """Return the route for GET /containers/{id}/top, which filters the host's `ps` output as Docker does."""

    async def top(request: web.Request) -> web.StreamResponse:
        # The node that the client calls checks this, even if the container is on another one.
        arguments = request.query.get("ps_args") or "-ef"
        if caller.current_caller().role != ADMIN and arguments not in _NON_ADMIN_PS_ARGS:
            raise Forbidden(
                f"only admins are allowed to pass custom ps arguments: omit them, or use {_NON_ADMIN_PS_ARGS[1]}"
            )

        container = containers.get(request.match_info["id"])
        if len(arguments) > _MAX_PS_ARGS_LENGTH:
            raise InvalidArgument(f"ps arguments exceed the limit of {_MAX_PS_ARGS_LENGTH} characters")
        if renamed := _RENAMED_PID.search(arguments):
            raise InvalidArgument(f'specifying "{renamed[1]}={renamed[2]}" is not allowed')
        if not container.running:
            raise Conflict(f"container {container.id} is not running")
        pids = await runtime.pids(container.id)
        titles, processes = parse_ps_output(await _run_ps(arguments.split(), pids), set(map(str, pids)))
        return json_response({"Titles": titles, "Processes": processes})

    return [web.get("/containers/{id}/top", top)]


async def _run_ps(arguments: list[str], pids: Collection[int]) -> str:
    """Run ps for only these pids if the arguments allow it, and otherwise for all processes."""
    filtered = await run_process([*_PS_COMMAND, *arguments, "-q" + ",".join(map(str, pids))]) if pids else None
    result = filtered if filtered and not filtered.code else await run_process([*_PS_COMMAND, *arguments])
    if result.code:
        raise ShoalError(f"error running ps: {result.stderr.decode(errors='replace').strip()}")
    return result.stdout.decode(errors="replace")


def parse_ps_output(text: str, pids: Collection[str]) -> tuple[list[str], list[list[str]]]:
    """Return the column titles and the rows for `pids` from ps output. Raises InvalidArgument if there is no PID column."""
    lines = text.splitlines()
    titles = lines[0].split() if lines else []
    if "PID" not in titles:
        raise InvalidArgument("Couldn't find PID field in ps output")
    column = titles.index("PID")
    rows = (line.split(None, len(titles) - 1) for line in lines[1:])
    return titles, [row for row in rows if len(row) > column and row[column] in pids]
