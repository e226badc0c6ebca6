"""Tests when the daemon enforces and confirms the lease of a task on shared storage."""

import asyncio
from pathlib import Path

import pytest

from common.model import Task
from tests.harness.leases import LeaseHarness, fake_container
from worker.storage.fencing import lease

LEASED = Task(id="db", lease_id="db.7")


@pytest.fixture
def harness(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> LeaseHarness:
    monkeypatch.setattr(lease, "_probe_watchdog", lambda directory, wake: True)
    harness = LeaseHarness(tmp_path)
    harness.containers = [fake_container(id, running=True, suspended=False) for id in ("db", "web")]
    return harness


async def run_once(harness: LeaseHarness) -> None:
    running = asyncio.create_task(harness.lease.run(lambda: None))
    await asyncio.sleep(0)
    running.cancel()
    await asyncio.wait([running])


def renew(harness: LeaseHarness) -> None:
    harness.now += 1
    harness.lease.record_leader_ack(harness.lease.heartbeat_timestamp())


@pytest.mark.parametrize("obstacle", ["", "renewed only earlier", "not stored", "not written", "not started"])
async def test_lease_is_confirmed_only_once_it_is_enforced(harness: LeaseHarness, obstacle: str) -> None:
    harness.lease.record_leader_ack(100.0)
    harness.lease.set_tasks([LEASED, Task(id="web")])
    harness.lease.set_desired([], is_stored=obstacle != "not stored")
    if obstacle != "renewed only earlier":
        renew(harness)
    if obstacle == "not written":
        harness.directory.touch()
    if obstacle == "not started":
        harness.containers = [fake_container("db", running=False)]

    await run_once(harness)
    assert harness.lease.confirmed_leases == ([] if obstacle else ["db.7"])
    has_deadline = obstacle not in ("renewed only earlier", "not written")
    assert harness.read_deadlines() == ({"db": (1001.0, 35.0, 55.0)} if has_deadline else {})


async def test_deadline_survives_a_restart_of_the_daemon_and_ends_with_the_lease(harness: LeaseHarness) -> None:
    harness.lease.set_tasks([LEASED])
    renew(harness)
    await run_once(harness)

    harness.now += 20
    harness.lease = harness.start()
    harness.lease.recover([], [LEASED])
    await run_once(harness)
    assert harness.read_deadlines() == {"db": (1001.0, 35.0, 55.0)}

    harness.lease.set_tasks([Task(id="db")])
    harness.lease.set_desired([])
    await run_once(harness)
    assert (harness.read_deadlines(), harness.lease.confirmed_leases) == ({}, [])
