"""Tests which anonymous volumes a node keeps as the tasks of a slot replace each other."""

from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from common.compose.names import VOLUMES_RENEWED_LABEL
from common.model import Task, Volume, VolumeSpec
from common.protocol.wire import Assignments
from common.settings import DaemonSettings
from common.specs.anonymous_volumes import attached_volume_pattern, format_slot_labels
from worker.agent.containers.translate import task_labels
from worker.agent.volumes.anonymous_volumes import SLOT_LABEL, VERSION_LABEL
from worker.agent.volumes.slot_volume_retention import SlotVolumeRetention
from worker.agent.volumes.volume_removal import VolumeRemover
from worker.engine.container.record import ContainerState
from worker.engine.spec.mounts import InheritedStorage, anonymous_volume, inherit_volume
from worker.volumes.local import LocalVolumeStore


class Slot:
    """Stands in for the container manager, and calls the retention as the agent does."""

    def __init__(self, volumes: LocalVolumeStore) -> None:
        self.volumes = volumes
        self.containers: dict[str, Any] = {}
        self.retention = SlotVolumeRetention(self, volumes)  # type: ignore[arg-type]

    def list(self) -> Any:
        return [*self.containers.values()]

    async def remove(self, id: str, **_: bool) -> None:
        for point in self.containers.pop(id).record.mounts:
            await self.volumes.release(point.name, id)

    async def start(self, id: str, path: str = "/data", *, renews: bool = False, writes: bool = True) -> None:
        """Start a task with a new volume that is named after it."""
        version = str(ord(id))
        annotations = {VOLUMES_RENEWED_LABEL: version} if renews else {}
        task = Task(id=id, service_id="s", slot=1, name=f"shop_db.1.{id}", service_annotations=annotations)
        inherited = InheritedStorage({SLOT_LABEL: "s.1", VERSION_LABEL: version})
        point = inherit_volume(anonymous_volume(path, name=f"volume-{id}"), inherited)
        await self.volumes.create(point.name, labels=point.labels)
        directory = await self.volumes.acquire(point.name, id)
        if writes:
            (directory / "row").touch()

        record = SimpleNamespace(mounts=[point], created=id)
        container: Any = SimpleNamespace(
            id=id, record=record, labels=task_labels(task), is_alive=False, state=ContainerState()
        )
        self.containers[id] = container
        await self.retention.record_creation(container, task, inherited)
        await self.retention.record_use(container, is_starting=True)
        container.is_alive = True

    async def stop(self, id: str, exit_code: int = 0) -> None:
        container = self.containers[id]
        container.is_alive = False
        container.state = ContainerState(status="exited", exit_code=exit_code)
        await self.retention.trim(container)

    async def update(self, ids: str, path: str = "/data") -> None:
        """Start each task before its predecessor stops."""
        for id in ids:
            running = [container.id for container in self.list() if container.is_alive]
            await self.start(id, path)
            for other in running:
                await self.stop(other)

    async def remove_history(self) -> str:
        """Remove the exited containers, and return the tasks whose volumes remain."""
        for container in self.list():
            if not container.is_alive:
                await self.retention.remove_container(container)
        return "".join(sorted(volume.name[-1] for volume in self.volumes.list()))


@pytest.fixture
async def slot(tmp_path: Path) -> Slot:
    volumes = LocalVolumeStore(DaemonSettings(root=tmp_path, state=tmp_path), Mock())
    await volumes.load_and_recover()
    return Slot(volumes)


async def test_start_first_keeps_the_first_volume_and_the_newest_two(slot: Slot) -> None:
    await slot.update("abcdef")
    assert await slot.remove_history() == "aef"


async def test_failed_updates_do_not_push_out_the_last_good_volume(slot: Slot) -> None:
    await slot.update("ab")
    for id in "cde":
        await slot.start(id)
        await slot.stop(id, exit_code=1)
    await slot.update("f")
    assert await slot.remove_history() == "abef"


async def test_task_that_crashes_after_taking_over_does_not_count_as_good(slot: Slot) -> None:
    await slot.update("abc")
    await slot.start("d")
    await slot.stop("c", exit_code=1)
    assert await slot.remove_history() == "abcd"
    await slot.update("e")
    assert await slot.remove_history() == "ade"


async def test_detached_series_is_not_trimmed_later(slot: Slot) -> None:
    await slot.update("abc")
    await slot.update("d", "/other")
    await slot.update("efgh")
    assert await slot.remove_history() == "abcdegh"


async def test_renewal_keeps_the_earlier_volumes(slot: Slot) -> None:
    await slot.update("ab")
    await slot.start("c", renews=True)
    await slot.update("def")
    assert await slot.remove_history() == "abcef"


@pytest.mark.parametrize(("writes", "remaining"), [(True, "ab"), (False, "b")])
async def test_detached_volume_stays_unless_it_is_empty(slot: Slot, writes: bool, remaining: str) -> None:
    await slot.start("a", writes=writes)
    await slot.stop("a")
    assert slot.volumes.containers_using("volume-a") == ["a"]
    await slot.start("b")
    assert not slot.volumes.containers_using("volume-a"), "the task history must not block `volume rm`"
    assert await slot.remove_history() == remaining


@pytest.mark.parametrize(
    ("slots", "remaining"), [({"1": "here", "2": "here"}, "a"), ({"2": "here"}, "abc"), ({"1": "other"}, "abc")]
)
async def test_removal_request_deletes_only_the_attached_series(
    slot: Slot, slots: dict[str, str], remaining: str
) -> None:
    await slot.update("a", "/other")
    await slot.update("bc")
    await slot.stop("c")
    await slot.remove_history()
    await slot.volumes.load_and_recover()

    spec = VolumeSpec(name=attached_volume_pattern("shop_db", "s"), labels=format_slot_labels(slots))
    request = Volume(id="request", spec=spec, created_at=datetime.max.replace(tzinfo=UTC))
    remover = VolumeRemover(slot.volumes, lambda: "here")
    remover.set_desired(Assignments(volumes={request.id: request}), confirmed=True)
    assert await remover.process_requests()
    assert await slot.remove_history() == remaining
