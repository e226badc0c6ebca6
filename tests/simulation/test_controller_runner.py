"""Tests the controller runner's scheduling, isolation and handling of leadership terms, in virtual time."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

from msgspec.structs import replace

from common.errors import Unavailable
from common.model import Stack, StackSpec
from manager.controllers.runner import Controller, run_controllers
from manager.store.base import ObjectChange, PutObject, Store, StoreView
from manager.store.retry import update_object
from manager.store.store import open_store
from tests.harness.serving import background_tasks
from tests.harness.virtual_time import VirtualTimeLoop, run
from tests.simulation.test_leader_lease_expiry import LeasedLog


class ScriptedController(Controller):
    """Syncs each stack as its ID describes, and records the start times."""

    name, kinds, max_concurrent, retry_delays = "scripted", (Stack,), 2, (1.0, 4.0)

    def __init__(self) -> None:
        self.starts = defaultdict[str, list[int]](list)
        self.errors: dict[str, str] = {}
        self.running = 0

    def start(self, view: StoreView) -> Iterable[str]:
        return [stack.id for stack in view.all(Stack)]

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (change.object.id,)

    async def sync(self, key: str) -> float | None:
        self.starts[key].append(round(asyncio.get_running_loop().time()))
        self.running += 1
        try:
            await asyncio.sleep({"hangs": 9999, "slow": 5}.get(key.rstrip("123"), 0))
        finally:
            self.running -= 1
        if key == "bug":
            raise KeyError(key)
        return 5.0 if key == "periodic" else None

    async def record_failure(self, key: str, message: str) -> None:
        self.errors[key] = message
        raise Unavailable("no quorum")


@asynccontextmanager
async def running(*ids: str, term: float = 1000) -> AsyncIterator[tuple[ScriptedController, Store, LeasedLog]]:
    log, controller = LeasedLog(), ScriptedController()
    async with open_store(log) as store:
        await store.commit([PutObject(Stack(id=id, spec=StackSpec(name=id))) for id in ids])
        log.become_leader(term)
        async with background_tasks(run_controllers(store, lambda: [controller])):
            yield controller, store, log


async def touch(store: Store, id: str) -> None:
    await update_object(store, Stack, id, lambda stack: replace(stack, commit=stack.commit + "x"))


def test_failing_and_hanging_keys_do_not_delay_the_others() -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        async with running("hangs", "bug", "periodic") as (controller, _store, _log):
            await asyncio.sleep(12)
            assert controller.starts == {"hangs": [0], "bug": [0, 1, 3, 7, 11], "periodic": [0, 5, 10]}
            assert controller.errors == {"bug": "internal error (KeyError): see the daemon log"}

    run(scenario)


def test_change_resets_the_backoff() -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        async with running("bug") as (controller, store, _log):
            await asyncio.sleep(5)
            await touch(store, "bug")
            await asyncio.sleep(4)
            assert controller.starts["bug"] == [0, 1, 3, 5, 6, 8]

    run(scenario)


def test_changes_during_a_sync_cause_one_more_sync() -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        async with running("slow") as (controller, store, _log):
            for pause in (1, 1, 18):
                await asyncio.sleep(pause)
                await touch(store, "slow")
            await asyncio.sleep(20)
            assert controller.starts["slow"] == [0, 5, 20]

    run(scenario)


def test_concurrency_is_limited() -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        async with running("slow1", "slow2", "slow3") as (controller, _store, _log):
            await asyncio.sleep(20)
            assert [*controller.starts.values()] == [[0], [0], [5]]

    run(scenario)


def test_work_is_canceled_when_the_term_ends_and_restarts_in_the_next() -> None:
    async def scenario(_: VirtualTimeLoop) -> None:
        async with running("hangs", term=10) as (controller, _store, log):
            await asyncio.sleep(20)
            assert controller.running == 0
            log.become_leader(10)
            await asyncio.sleep(1)
            assert controller.starts["hangs"] == [0, 20]

    run(scenario)
