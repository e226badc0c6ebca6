"""Tests that a node deletes a removed preview's volumes, replicas and logs by its ID."""

import asyncio
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, cast
from unittest.mock import Mock

import msgspec
import pytest

from common.errors import Conflict
from common.model import NodeDescription, Preview, PreviewSpec, Task
from common.net.tunnel_api import NodeLocation
from common.preview_data import build_removal_request, preview_labels
from common.protocol.wire import Assignments
from common.settings import DaemonSettings
from tests.harness.storage import create_quiescer
from worker.agent.preview_removal import PreviewDataRemover
from worker.agent.volumes.volume_removal import VolumeRemover
from worker.api.cluster.volume_survey import merge_volume_survey
from worker.api.volume_usage import NodeVolumeEndpoints
from worker.engine.container.log_archive import ArchivedTask, TaskLogArchive
from worker.host.events import EventBus
from worker.storage.replication.replica_store import _DATA_DIR, _METADATA_FILE, ReplicaMetadata
from worker.storage.replication.replicator import VolumeReplicator
from worker.volumes.local import LocalVolumeStore

STACK = "shop-pr-4"
VOLUME = f"{STACK}_data"
REQUEST = build_removal_request(Preview(id="old", spec=PreviewSpec(name=STACK, group="shop-pr")))
ASSIGNMENTS = Assignments(volumes={REQUEST.id: REQUEST})
NEW_TASK = Task(id="task", preview_id="new")
NOW = datetime(2026, 1, 1, tzinfo=UTC)


async def remove_no_images(stack: str, preview_id: str) -> None:
    assert (stack, preview_id) == (STACK, "old")


async def create_remover(root: Path) -> PreviewDataRemover:
    settings = DaemonSettings(root=root, state=root / "state")
    volumes = LocalVolumeStore(settings, EventBus())
    await volumes.load_and_recover()
    replicator = VolumeReplicator(volumes, create_quiescer(volumes), cast(Any, None), lambda: "node")
    await replicator.load()
    remover = PreviewDataRemover(volumes, replicator, TaskLogArchive(settings), remove_no_images, list, lambda: None)
    remover.set_desired(ASSIGNMENTS, confirmed=True)
    return remover


def write_replica(root: Path, preview_id: str) -> None:
    directory = root / "volumes" / ".copies" / f"{STACK}_{preview_id}"
    (directory / _DATA_DIR).mkdir(parents=True)
    metadata = ReplicaMetadata(id="snapshot", epoch=1, taken_at=NOW, size=0, labels=preview_labels(preview_id))
    (directory / _METADATA_FILE).write_bytes(msgspec.json.encode(metadata))


def write_log(root: Path, preview_id: str) -> None:
    directory = root / "task-logs" / preview_id
    directory.mkdir(parents=True)
    names = dict.fromkeys(("id", "name", "node_id", "service_id", "service_name"), "")
    task = ArchivedTask(**names, stack=STACK, created=NOW, archived=NOW, size=1, preview_id=preview_id)
    (directory / "task.json").write_bytes(msgspec.json.encode(task))


async def test_only_data_with_the_requested_id_is_deleted(tmp_path: Path) -> None:
    for id in ("old", "new"):
        write_replica(tmp_path, id)
        write_log(tmp_path, id)
    remover = await create_remover(tmp_path)
    for name, id in {VOLUME: "new", f"{VOLUME}.before-2": "old", "": "old", f"{STACK}_manual": ""}.items():
        await remover.volumes.create(name, labels=preview_labels(id))

    assert await remover.process_requests()
    assert set(remover.volumes.names()) == {VOLUME, f"{STACK}_manual"}
    assert set(remover.replicator.list_replica_labels()) == {f"{STACK}_new"}
    assert [log.task.preview_id for log in remover.logs.list_logs()] == ["new"]
    node = remover.describe(NodeDescription(volumes=[VOLUME]))
    assert (node.removed_volumes, node.preview_volumes) == ([REQUEST.id], {"new": [VOLUME]})


async def test_request_is_not_confirmed_while_a_task_is_assigned(tmp_path: Path) -> None:
    remover = await create_remover(tmp_path)
    by_name = VolumeRemover(remover.volumes, lambda: "node")
    assignments = Assignments(volumes=ASSIGNMENTS.volumes, tasks={"task": Task(id="task", preview_id="old")})
    for each in (remover, by_name):
        each.set_desired(assignments, confirmed=True)
        await each.process_requests()
        assert not each.describe(NodeDescription()).removed_volumes


async def test_new_task_waits_until_the_former_volume_is_deleted(tmp_path: Path) -> None:
    remover = await create_remover(tmp_path)
    await remover.volumes.create(VOLUME, labels=preview_labels("old"))
    await remover.volumes.acquire(VOLUME, "container")
    admission = asyncio.create_task(remover.admit_task(NEW_TASK, [VOLUME]))
    assert not await remover.process_requests()
    assert not admission.done()

    await remover.volumes.release(VOLUME, "container")
    assert await remover.process_requests()
    await admission


async def test_mounted_volume_of_a_removed_preview_is_listed_as_pending(tmp_path: Path) -> None:
    """The managers forget the volumes of a preview that they have deleted."""
    remover = await create_remover(tmp_path)
    for id in ("new", "old"):
        await remover.volumes.create(id, labels=preview_labels(id))
    await remover.volumes.acquire("old", "container")
    assert not await remover.process_requests()

    users = Mock(list_containers=lambda _: [])
    sizes = Mock(find_size=lambda _: None)
    backups = Mock(find_time=lambda _: None)
    endpoints = NodeVolumeEndpoints(Mock(), remover.volumes, users, sizes, backups, remover.is_of_removed_preview)
    reported = [await endpoints._describe(volume) for volume in remover.volumes.list()]
    survey = merge_volume_survey([], [(NodeLocation(node_id="id", host="node2"), reported)], "id")
    assert {volume["Name"]: volume["Removing"] for volume in survey["Volumes"]} == {"new": [], "old": ["node2"]}


@pytest.mark.parametrize("creator", ["", "unknown"])
async def test_preview_cannot_mount_a_volume_that_it_did_not_create(tmp_path: Path, creator: str) -> None:
    remover = await create_remover(tmp_path)
    await remover.volumes.create(VOLUME, labels=preview_labels(creator))
    with pytest.raises(Conflict, match="was not created by this preview"):
        await remover.admit_task(NEW_TASK, [VOLUME])
    await remover.admit_task(Task(id="ordinary"), [VOLUME])
