"""Runs the controllers on the leader, and handles their scheduling, concurrency limits and retries.

Controllers are created at the start of each leadership term and canceled at its end, so their attributes last for one term. Each
key has its own task: a key that fails or hangs takes at most one of its controller's slots, and the other keys continue. Each sync
is an attempt of the controller's duty, so one that makes no progress is canceled and retried (common/aio/duties.py).
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from contextlib import nullcontext, suppress
from typing import Any

import structlog

from common.aio.backoff import backoff_delay
from common.aio.duties import attempt_duty, duty_ledger
from common.aio.keyed_tasks import KeyedTasks
from common.aio.supervise import describe_failure, run_with_restarts
from common.aio.timeouts import wait_event
from common.errors import RetryLater, ShoalError
from common.model.duty import Duty
from manager.store.base import ObjectChange, Store, StoreView
from manager.store.leadership import run_while_leader

ONLY_KEY = "cluster"  # for controllers whose work is not divided by object

SyncObserver = Callable[[str, float], None]  # receives a controller's name and the duration of one sync in seconds
log = structlog.get_logger()


class Controller(ABC):
    """Base class for leader-only work that performs I/O."""

    name: str
    kinds: tuple[type[Any], ...] = ()  # the object types whose changes `keys` receives
    duty: Duty | None = Duty.CLUSTER_MAINTENANCE  # None for an operation that a user started: it is never canceled
    max_concurrent = 1
    retry_delays = (2.0, 60.0)  # initial and maximum, in seconds

    def start(self, view: StoreView) -> Iterable[str]:
        """Return the keys to sync at the start of a term. The default is the IDs of all objects of `kinds`."""
        return [item.id for kind in self.kinds for item in view.all(kind)] if self.kinds else (ONLY_KEY,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        """Return the keys to sync immediately after a change, even if they are backing off."""
        return (change.object.id,)

    @abstractmethod
    async def sync(self, key: str) -> float | None:
        """Do the key's work. Return the seconds until its next sync, or None to wait for a change."""

    async def record_failure(self, key: str, message: str) -> None:  # noqa: B027 (optional)
        """Record a failure of `sync` on the object that `key` identifies."""

    def duty_subject(self, key: str) -> str:
        """Return the subject under which the key's attempts are recorded. It must differ between keys, and never change."""
        return self.name if key == ONLY_KEY else f"{self.name} {key}"

    def retry_delay(self, key: str, failures: int) -> float:
        return backoff_delay(failures - 1, *self.retry_delays)


async def run_controllers(
    store: Store, create: Callable[[], Iterable[Controller]], observe: SyncObserver = lambda name, seconds: None
) -> None:
    """Run the controllers that `create` returns during every leadership term, until canceled."""

    async def run_term() -> None:
        async with asyncio.TaskGroup() as group:
            for controller in create():
                runner = ControllerRunner(store, controller, observe)
                group.create_task(run_with_restarts(controller.name, runner.run), name=controller.name)

    await run_while_leader(store, run_term)


class ControllerRunner:
    """Runs one controller for one term."""

    def __init__(self, store: Store, controller: Controller, observe: SyncObserver) -> None:
        self._store = store
        self._controller = controller
        self._observe = observe
        self._slots = asyncio.Semaphore(controller.max_concurrent)
        self._wakeups: dict[str, asyncio.Event] = {}
        self._failures: dict[str, tuple[int, str]] = {}  # the number of consecutive failures, and the last message

    async def run(self) -> None:
        controller = self._controller
        events = self._store.watch(controller.kinds)
        async with asyncio.TaskGroup() as group:
            tasks = KeyedTasks(controller.name, self._run_key)
            keys = controller.start(self._store.view())
            while True:
                for key in keys:
                    self._wakeups.setdefault(key, asyncio.Event()).set()
                    tasks.start(group, key)
                changes = (await anext(events)).changes
                keys = [key for c in changes if type(c.object) in controller.kinds for key in controller.keys(c)]

    async def _run_key(self, key: str) -> None:
        wakeup = self._wakeups[key]
        while True:
            async with self._slots:
                wakeup.clear()
                delay = await self.sync(key)
            if delay is None and not wakeup.is_set():
                del self._wakeups[key]
                if duty := self._controller.duty:
                    duty_ledger().forget(duty, self._controller.duty_subject(key))
                return
            if await wait_event(delay, wakeup):
                self._failures.pop(key, None)

    async def sync(self, key: str) -> float | None:
        """Sync a key once, and return the seconds until its next sync or retry."""
        controller, clock = self._controller, asyncio.get_running_loop().time
        started_at, (failures, last_message) = clock(), self._failures.pop(key, (0, ""))
        try:
            async with (
                attempt_duty(controller.duty, controller.duty_subject(key)) if controller.duty else nullcontext()
            ):
                return await controller.sync(key)
        except Exception as error:  # noqa: BLE001 (one object must not stop the others)
            message = describe_failure(error)
            requested_delay = error.seconds if isinstance(error, RetryLater) else 0.0
        finally:
            self._observe(controller.name, clock() - started_at)
        if message != last_message:
            log.warning("controller failed, retrying", controller=controller.name, key=key, reason=message)
        self._failures[key] = failures + 1, message
        with suppress(ShoalError):  # the store is unavailable; the next failure is recorded instead
            await controller.record_failure(key, message)

        _, max_delay = controller.retry_delays
        return max(controller.retry_delay(key, failures + 1), min(requested_delay, max_delay))
