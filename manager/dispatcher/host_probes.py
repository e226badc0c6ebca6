"""Finds out whether the hosts of silent nodes still respond, which distinguishes a stalled daemon from a dead server."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping
from functools import partial

MAX_CONCURRENT_PROBES = 256

HostProbe = Callable[[str], Awaitable[bool]]  # takes a host:port


class HostProber:
    """Probes hosts in the background, and calls `on_response` with the node ID of each that responds. `clock` returns seconds."""

    def __init__(self, probe: HostProbe | None, clock: Callable[[], float], on_response: Callable[[str], None]) -> None:
        self._probe = probe
        self._clock = clock
        self._on_response = on_response
        self._in_progress: set[str] = set()
        self._started_at: dict[str, float] = {}

    def start_probes(self, addresses: Mapping[str, str], group: asyncio.TaskGroup) -> None:
        """Probe the nodes at `addresses`. If they are too many, those whose last probe is oldest go first."""
        if self._probe is None:
            return

        waiting = sorted(addresses.keys() - self._in_progress, key=lambda id: (self._started_at.get(id, -math.inf), id))
        for node_id in waiting[: MAX_CONCURRENT_PROBES - len(self._in_progress)]:
            self._in_progress.add(node_id)
            self._started_at[node_id] = self._clock()
            task = group.create_task(self._run_probe(self._probe, node_id, addresses[node_id]), name="probe a host")
            task.add_done_callback(partial(self._finish_probe, node_id))

    async def _run_probe(self, probe: HostProbe, node_id: str, address: str) -> None:
        if await probe(address):
            self._on_response(node_id)

    def _finish_probe(self, node_id: str, _: asyncio.Task[None]) -> None:
        self._in_progress.discard(node_id)
