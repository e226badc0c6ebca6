"""Keeps the manager child running while the node's identity asks for one, and starts it again when it dies.

What the manager is to be reaches it on its standard input, so that no key is on disk or among the arguments.
"""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import suppress

import structlog
from msgspec.structs import replace

from common.backoff import Backoff
from common.identity import Identity
from common.identity.start import ManagerStart, encode, encode_update
from common.settings import Settings
from common.within import wait_event

log = structlog.get_logger()
_RESTART_BACKOFF = 0.5, 10.0  # seconds until a manager that keeps dying starts again: at first, at most
_HANDOVER_TIMEOUT = (
    5.0  # seconds that a manager may take to make way for another one: it survives worse ends than a kill
)
_BACKOFF_RESET_UPTIME = 60.0  # seconds after which a manager counts as one that did not die at once


class ManagerSupervisor:
    """`want` says what shall run, `run` sees to it until it is cancelled."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._desired: ManagerStart | None = None
        self._changed = asyncio.Event()
        self._idle = asyncio.Event()
        self._idle.set()
        self._backoff = Backoff(*_RESTART_BACKOFF)
        self._stdin: asyncio.StreamWriter | None = None  # of the child that runs

    def set_desired(self, start: ManagerStart | None) -> None:
        """Let a manager run as `start` says, anew if one runs already; None: let none run."""
        self._desired = start
        self._backoff.reset()
        self._changed.set()

    def update(self, identity: Identity) -> None:
        """Tell the manager that runs, and every later one, of a new certificate, new roots or new managers."""
        if self._desired is not None:
            self._desired = replace(self._desired, identity=identity)
        if self._stdin is not None:
            self._stdin.write(encode_update(identity))

    async def wait_stopped(self) -> None:
        """After `want(None)`: return once no manager runs."""
        await self._idle.wait()

    async def run(self) -> None:
        while True:
            start = self._desired
            self._changed.clear()
            if start is None:
                await self._changed.wait()
                continue
            try:
                await self._run_child(start)
            except OSError as error:  # the machine has no room for another process
                self._idle.set()
                log.error("the manager cannot be started, trying again", error=str(error), delay=self._backoff.delay)
                await self._wait_before_restart()

    async def _run_child(self, start: ManagerStart) -> None:
        """One child, until it ends or something else is wanted."""
        clock = asyncio.get_running_loop().time
        began = clock()
        self._idle.clear()
        process = await self._spawn(start)
        ended, changed = (asyncio.ensure_future(wait) for wait in (process.wait(), self._changed.wait()))
        try:
            await asyncio.wait((ended, changed), return_when=asyncio.FIRST_COMPLETED)
        finally:
            changed.cancel()
            self._stdin = None
            limit = self._settings.shutdown_timeout
            await _stop_process(process, min(limit, _HANDOVER_TIMEOUT) if self._changed.is_set() else limit)
            self._idle.set()
        if self._changed.is_set():
            return
        if clock() - began > _BACKOFF_RESET_UPTIME:
            self._backoff.reset()
        log.error("the manager ended, starting it again", code=process.returncode, delay=self._backoff.delay)
        await self._wait_before_restart()

    async def _wait_before_restart(self) -> None:
        """Longer each time, but not where something else is wanted."""
        await wait_event(self._backoff.next_delay(), self._changed)

    async def _spawn(self, start: ManagerStart) -> asyncio.subprocess.Process:
        settings = str(self._settings.state / "settings.json")
        command = [sys.executable, "-m", "shoal", "manager", settings, str(os.getpid())]
        process = await asyncio.create_subprocess_exec(*command, stdin=asyncio.subprocess.PIPE)
        assert process.stdin is not None
        if self._desired is start:
            self._desired = replace(start, force_new=False)  # once only: a later start must not force anything
        self._stdin = process.stdin
        self._stdin.write(encode(start))
        return process


async def _stop_process(process: asyncio.subprocess.Process, timeout: float) -> None:
    if process.returncode is not None:
        return
    with suppress(ProcessLookupError):
        process.terminate()
        try:
            async with asyncio.timeout(timeout):
                await process.wait()
        except TimeoutError:
            process.kill()
            await process.wait()
