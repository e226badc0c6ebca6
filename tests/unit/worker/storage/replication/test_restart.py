"""Tests that replication restarts after a failure without weakening fencing or blocking unrelated tasks."""

import asyncio
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, cast

import pytest

from common.aio import supervise
from common.errors import Forbidden
from common.model import Task
from common.settings import DaemonSettings
from tests.harness.leases import make_volume_placement
from tests.harness.serving import background_tasks
from tests.harness.storage import create_quiescer
from tests.harness.wait import eventually
from worker.agent.volumes.task_volumes import TaskVolumes
from worker.host.events import EventBus
from worker.storage.replication.replica_store import ReplicaMetadata, ReplicaSyncCommit, VolumeReplicaStore
from worker.storage.replication.replicator import VolumeReplicator
from worker.storage.replication.shadow_policy import shadows_dir
from worker.volumes.epoch_record import TRANSITION_DIR, VolumeHandover
from worker.volumes.history import VolumeHistory
from worker.volumes.local import LocalVolumeStore


@pytest.fixture
async def volumes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[LocalVolumeStore]:
    monkeypatch.setattr(supervise, "_RETRY_DELAYS", (0.001, 0.001))
    local = LocalVolumeStore(DaemonSettings(root=tmp_path, state=tmp_path), EventBus())
    await local.load_and_recover()
    yield local
    await local.close()


async def test_task_without_any_data_waits_for_the_promise_to_the_former_primary(volumes: LocalVolumeStore) -> None:
    awaited: list[str] = []

    async def wait_until_promotable(name: str) -> None:
        awaited.append(name)

    replicator = VolumeReplicator(
        volumes, create_quiescer(volumes), cast(Any, None), lambda: "b", wait_until_promotable=wait_until_promotable
    )
    replicator.set_desired({"data": make_volume_placement(node_id="b", replicas=())}, {})
    await replicator.load()
    await replicator.ensure_ready(["data"])
    assert awaited == ["data"]


async def test_failing_replica_store_blocks_syncs_but_not_other_tasks(
    volumes: LocalVolumeStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    quiescer = create_quiescer(volumes)
    replicator = VolumeReplicator(volumes, quiescer, cast(Any, None), lambda: "b")
    replicator.set_desired({"data": make_volume_placement()}, {})
    monkeypatch.setattr(VolumeReplicaStore, "load", lambda _: 1 / 0)
    async with asyncio.timeout(10), background_tasks(replicator.run()):
        await TaskVolumes(volumes, quiescer, replicator, lambda: "b").ensure_ready(Task(id="t"), ["other"])
        with pytest.raises(Forbidden):
            replicator.require_primary("data", "a")
        monkeypatch.undo()
        await replicator.ensure_ready(())
        replicator.require_primary("data", "a")


async def test_restarted_sync_loop_waits_for_the_lease_and_leaves_others_running(volumes: LocalVolumeStore) -> None:
    waits: list[asyncio.Task[Any] | None] = []

    async def fail_once_then_wait() -> None:
        waits.append(asyncio.current_task())
        if len(waits) == 2:
            raise KeyError("a bug")
        await asyncio.Future()

    replicator = VolumeReplicator(volumes, create_quiescer(volumes), cast(Any, None), lambda: "a", fail_once_then_wait)
    replicator.set_desired({name: make_volume_placement(name) for name in ("one", "two")}, {})
    async with background_tasks(replicator.run()):
        await eventually(lambda: len(waits) >= 3)
        assert len(waits) == 3
        assert not any(task is None or task.done() for task in waits)


async def test_only_an_unfinished_first_sync_is_deleted_with_its_placement(volumes: LocalVolumeStore) -> None:
    names = ("complete", "uncontacted", "partial")
    for name in names:
        (volumes.replicas_dir / name / "data").mkdir(parents=True)
    replicator = VolumeReplicator(volumes, create_quiescer(volumes), cast(Any, None), lambda: "b")
    replicator.set_desired({name: make_volume_placement(name) for name in names}, {})

    async with background_tasks(replicator.run()):
        await replicator.ensure_ready(())
        await replicator.begin_sync("partial", "", VolumeHistory())
        await replicator.begin_sync("complete", "", VolumeHistory())
        metadata = ReplicaMetadata(id="first", epoch=1, taken_at=datetime.now(UTC), size=0)
        await replicator._replica_store.commit("complete", "run", ReplicaSyncCommit(metadata=metadata, passes=[]))

        replicator.set_desired({}, {})
        await eventually(lambda: {path.name for path in volumes.replicas_dir.iterdir()} == {"complete", "uncontacted"})


async def test_next_sync_removes_the_shadows_of_an_interrupted_demotion(volumes: LocalVolumeStore) -> None:
    replicator = VolumeReplicator(volumes, create_quiescer(volumes), cast(Any, None), lambda: "b")
    replicator.set_desired({"data": make_volume_placement()}, {})

    async with background_tasks(replicator.run()):
        await replicator.ensure_ready(())
        shadows = shadows_dir(volumes.replicas_dir / "data" / TRANSITION_DIR / "_data")
        (shadows / "generation").mkdir(parents=True)

        await replicator.begin_sync("data", "", VolumeHistory())
        assert not shadows.exists()


async def test_killed_writer_is_reported_after_a_reboot_until_the_epoch_ends(
    volumes: LocalVolumeStore, tmp_path: Path
) -> None:
    await volumes.create("data")
    volumes.record_epoch("data", 1)
    volumes.record_killed_writer(["data", "removed"])
    volumes.record_handover("data", 1, VolumeHandover("b", 2, datetime.now(UTC), ("b",)))

    rebooted = LocalVolumeStore(DaemonSettings(root=tmp_path, state=tmp_path), EventBus())
    await rebooted.load_and_recover()
    rebooted.revoke_shutdown_handover("data")
    replicator = VolumeReplicator(rebooted, create_quiescer(rebooted), cast(Any, None), lambda: "a")
    assert replicator.volume_states()["data"].writer_killed_at

    rebooted.record_epoch("data", 2)
    assert not replicator.volume_states()["data"].writer_killed_at
