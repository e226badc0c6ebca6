"""Runs a daemon and its manager in one event loop, in virtual time with random stalls. No loop may exit or spin."""

import asyncio
import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from random import Random

import aiohttp

import manager.daemon
import worker.daemon
from common.identity import NodeIdentity, NodeIdentityFile
from common.identity.manager_start import ManagerStartParams
from common.settings import DaemonSettings
from tests.harness.netns import host
from tests.harness.serving import background_tasks
from tests.harness.virtual_time import VirtualTimeLoop, run
from worker.membership.membership import NodeMembership

MINUTES = 10
# per clock read; seconds
STALL_PROBABILITY, MAX_STALL = (
    0.01,
    5.0,
)


class InProcessManager:
    """Runs the manager as an asyncio task, because a child process would not share the virtual clock."""

    def __init__(self, settings: DaemonSettings) -> None:
        self._settings = settings
        self._task: asyncio.Task[None] | None = None

    def set_desired(self, start: ManagerStartParams | None) -> None:
        if self._task is not None:
            self._task.cancel()
        if start is not None:
            self._task = asyncio.create_task(manager.daemon.run_manager(self._settings, start, _no_updates))

    def update(self, identity: NodeIdentity) -> None:
        raise AssertionError("a standalone node has no certificate")

    async def wait_stopped(self) -> None:
        if self._task is not None:
            await asyncio.wait([self._task])

    def check(self) -> None:
        assert self._task is not None
        assert not self._task.done(), self._task


async def _no_updates() -> AsyncIterator[NodeIdentity]:
    await asyncio.Event().wait()
    yield NodeIdentity()


async def _node_states(settings: DaemonSettings) -> list[str]:
    connector = aiohttp.UnixConnector(str(settings.state / "shoal.sock"))
    async with aiohttp.ClientSession(connector=connector) as session, session.get("http://d/nodes") as response:
        return [node["Status"]["State"] for node in await response.json()]


def test_node_loops_keep_running_and_yield_under_cpu_stalls() -> None:
    directory, random = Path("/dev/shm") / f"shoal-busy-{os.urandom(3).hex()}", Random(0)
    settings = DaemonSettings(root=directory / "root", state=directory / "state", registry=["off"])
    for path in (settings.root, settings.state):
        path.mkdir(parents=True)

    async def run_node(_: VirtualTimeLoop) -> None:
        file, child = NodeIdentityFile(settings.root), InProcessManager(settings)
        member = NodeMembership(settings, file, file.load(), child)
        await member.start()
        async with background_tasks(
            worker.daemon.run_worker(settings, member), member.run(), member.watch_address()
        ) as tasks:
            for _ in range(MINUTES):
                await asyncio.sleep(60)
                child.check()
                assert not any(task.done() for task in tasks), tasks
            assert await _node_states(settings) == ["ready"]
        child.set_desired(None)
        await child.wait_stopped()

    try:
        with host():
            run(run_node, late=lambda: random.uniform(0, MAX_STALL) if random.random() < STALL_PROBABILITY else 0.0)
    finally:
        shutil.rmtree(directory)
