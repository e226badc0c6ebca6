"""Decides when a node's scheduled backups to one target may run.

They take turns, so that each finds the free space that the earlier staging copies have left. A backup gives up its turn and continues:

1. if it is uploading, and has had the turn for MAX_TURN_SECONDS;
2. after MAX_HOOK_TURN_SECONDS if it has hooks, because they may hang.

Retention needs restic's exclusive lock. It therefore runs during a turn, and is postponed while another backup uploads. Once it has been
postponed for MAX_RETENTION_DELAY, it is overdue:

3. If one upload has run for that long, only its end can help. The other backups continue, and a warning names it.
4. Otherwise, uploads overlap without a pause. Rule 1 is suspended, so that they cannot prevent retention forever.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager

MAX_TURN_SECONDS = 30.0
MAX_HOOK_TURN_SECONDS = 10.0
MAX_RETENTION_DELAY = 24 * 3600.0  # seconds


class BackupQueue:
    """Orders the backups to one target. `on_change` is called when the result of `list_waits` may have changed."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._lock = asyncio.Lock()
        self._current = ""  # the volume that has the turn
        self._is_turn_long = False
        self._timers: list[asyncio.TimerHandle] = []
        self._waiting: set[str] = set()
        self._uploading: dict[str, float] = {}  # start times by volume, oldest first
        self._retention_due_at: dict[str, float] = {}  # by volume, on the event loop's clock

    def list_waits(self) -> dict[str, str]:
        """Return the volume that each volume waits for. Short turns are omitted, so that reports are rare."""
        return dict.fromkeys(self._waiting, self._current) if self._is_turn_long else {}

    @asynccontextmanager
    async def take_turn(self, name: str, *, has_hooks: bool) -> AsyncIterator[None]:
        """Wait for the volume's turn, and run its backup in the block."""
        await self._acquire(name)
        if has_hooks:
            self._timers.append(asyncio.get_running_loop().call_later(MAX_HOOK_TURN_SECONDS, self._release, name))
        try:
            yield
        finally:
            self._uploading.pop(name, None)
            self._release(name)

    def report_upload(self, name: str) -> None:
        """Note that the volume's staging copy is complete, and restic is saving it."""
        self._uploading.setdefault(name, asyncio.get_running_loop().time())
        self._release_if_uploading()

    def request_retention(self, name: str) -> None:
        self._retention_due_at.setdefault(name, asyncio.get_running_loop().time())

    def list_overdue_retention(self) -> dict[str, str]:
        """Return, for each volume whose retention is overdue, the volume with the oldest running upload."""
        if not self._uploading:
            return {}
        return dict.fromkeys(_select_overdue(self._retention_due_at), next(iter(self._uploading)))

    async def claim_retention(self, name: str) -> list[str]:
        """Note that the volume's backup has succeeded or failed, and return the volumes whose retention it must apply now."""
        self._uploading.pop(name, None)
        if self._uploading or not self._retention_due_at:
            return []

        if self._current != name:
            await self._acquire(name)
        for timer in self._timers[1:]:  # its hooks have ended
            timer.cancel()
        if self._uploading:
            return []

        due = [*self._retention_due_at]
        self._retention_due_at.clear()
        return due

    async def _acquire(self, name: str) -> None:
        self._waiting.add(name)
        if self._is_turn_long:
            self._on_change()
        try:
            await self._lock.acquire()
        finally:
            self._waiting.discard(name)
        self._current = name
        self._timers = [asyncio.get_running_loop().call_later(MAX_TURN_SECONDS, self._mark_turn_long)]

    def _mark_turn_long(self) -> None:
        self._is_turn_long = True
        self._release_if_uploading()
        self._on_change()

    def _release_if_uploading(self) -> None:
        needs_pause = _select_overdue(self._retention_due_at) and not _select_overdue(self._uploading)
        if self._is_turn_long and self._current in self._uploading and not needs_pause:
            self._release(self._current)

    def _release(self, name: str) -> None:
        if self._current != name:
            return

        for timer in self._timers:
            timer.cancel()
        self._current = ""
        self._lock.release()
        if self._is_turn_long:
            self._is_turn_long = False
            self._on_change()


def _select_overdue(times: Mapping[str, float]) -> list[str]:
    """Return the volumes whose time lies more than MAX_RETENTION_DELAY in the past."""
    now = asyncio.get_running_loop().time()
    return [name for name, time in times.items() if now - time > MAX_RETENTION_DELAY]
