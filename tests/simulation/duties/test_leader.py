"""Tests that the leader isolates a failing schedule or cleanup, and stores its overdue duties only when they change."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

from common.aio.duties import start_duty_ledger
from common.model import Node
from common.model.duty import HOUR, MINUTE
from manager.controllers.overdue_duties import publish_overdue_duties
from manager.loops.all import create_control_loops
from manager.loops.base import Requeue
from manager.loops.driver import ControlLoopDriver
from manager.loops.services.schedules import CronLoop
from manager.store.base import Change, PutObject, StoreView
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from tests.harness.serving import background_tasks
from tests.harness.virtual_time import VirtualTimeLoop, run

CLEANUP_LOOPS = ["orphans", "reaper", "one-offs", "leaving", "previews", "unused images", "idle blobs"]


@pytest.mark.parametrize(
    ("name", "subject"), [(CronLoop.name, "broken"), *((name, f"{name} broken") for name in CLEANUP_LOOPS)]
)
def test_failing_key_is_reported_and_retried_while_the_others_run(
    name: str, subject: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    broken = {"broken"}
    runs: list[str] = []

    def reconcile(view: StoreView, key: str) -> list[Change | Requeue]:
        if key in broken:
            raise KeyError(key)
        runs.append(key)
        return [Requeue(key, view.now + timedelta(minutes=1))]

    [control_loop] = [each for each in create_control_loops() if each.name == name]
    monkeypatch.setattr(control_loop, "start", lambda view: ["broken", "healthy"])
    monkeypatch.setattr(control_loop, "reconcile", reconcile)

    async def scenario(loop: VirtualTimeLoop) -> None:
        ledger = start_duty_ledger()
        start = datetime(2027, 1, 1, tzinfo=UTC)
        async with open_store(InMemoryConsensusLog(), lambda: start + timedelta(seconds=loop.time())) as store:
            await store.commit([PutObject(Node(id="leader"))])
            revision = store.view().revision
            driver = ControlLoopDriver(store, [control_loop])
            async with background_tasks(driver.run(), publish_overdue_duties(store, "leader", ledger)):
                await asyncio.sleep(HOUR + 1)
                [overdue] = store.view().get(Node, "leader").overdue_leader_duties
                assert (overdue.subject, overdue.cause) == (subject, "internal error (KeyError): see the daemon log")
                assert runs.count("healthy") >= 60

                broken.clear()
                await asyncio.sleep(10 * MINUTE)
                assert "broken" in runs
                assert store.view().get(Node, "leader").overdue_leader_duties == []
                assert store.view().revision == revision + 2

    run(scenario)
