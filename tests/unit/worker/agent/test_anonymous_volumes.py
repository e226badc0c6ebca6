"""Tests which anonymous volumes and container files a task inherits from its predecessor on a node."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, VOLUMES_RENEWED_LABEL
from common.errors import NotFound
from common.model import ContainerSpec, Task, TaskSpec, TaskState, Version
from common.model.container import HostConfig
from common.protocol.wire import Assignments
from worker.agent.containers.translate import task_labels
from worker.agent.volumes.anonymous_volumes import SUPERSEDED_LABEL, SlotAnonymousVolumes
from worker.engine.container.record import ContainerState
from worker.engine.spec.mounts import InheritedStorage, anonymous_volume, inherit_volume
from worker.volumes.base import VolumeInfo

START = datetime(2026, 1, 1, tzinfo=UTC)


class FakeVolumes:
    def __init__(self) -> None:
        self.by_name: dict[str, VolumeInfo] = {}

    def list(self) -> list[VolumeInfo]:
        return [*self.by_name.values()]

    def get(self, name: str) -> VolumeInfo:
        if name not in self.by_name:
            raise NotFound(name)
        return self.by_name[name]


class FakeContainers:
    def __init__(self) -> None:
        self.existing: list[Any] = []

    def list(self) -> list[Any]:
        return [*self.existing]

    async def remove(self, id: str, *, force: bool, volumes: bool) -> None:
        self.existing = [container for container in self.existing if container.id != id]


class FakeNode:
    """A fake node whose tasks mount an anonymous volume at /data."""

    def __init__(self) -> None:
        self.containers, self.volumes = FakeContainers(), FakeVolumes()
        self.tasks: dict[str, Task] = {}
        self.slot_volumes: Any = SlotAnonymousVolumes(self.containers, self.volumes)  # type: ignore[arg-type]
        self.now = START
        self.service_id = "s"
        self.former_services: tuple[tuple[str, int], ...] = ()

    def assign_task(self, id: str, level: int = 1, **labels: str) -> InheritedStorage | None:
        self.tasks[id] = Task(
            id=id,
            service_id=self.service_id,
            former_services=self.former_services,
            slot=1,
            name=f"shop_db.1.{id}",
            spec=TaskSpec(container_spec=ContainerSpec(image="x", env=[f"LEVEL={level}"])),
            spec_version=Version(index=level),
            service_annotations={COMPOSE_MODE_LABEL: "true", **labels},
            desired_state=TaskState.RUNNING,
        )
        inherited: InheritedStorage | None = self.slot_volumes.find_inherited_storage(
            self.tasks[id], Assignments(tasks=self.tasks)
        )
        return inherited

    def run(self, id: str, level: int = 1, **labels: str) -> tuple[str, str]:
        """Start a task. Return its volume name and the ID of the task whose writable layer it inherits, or ""."""
        inherited = self.assign_task(id, level, **labels)
        assert inherited is not None
        self.now += timedelta(seconds=1)
        mount = inherit_volume(anonymous_volume("/data"), inherited)
        volume = VolumeInfo(name=mount.name, labels=mount.labels, created_at=self.now.isoformat())
        self.volumes.by_name.setdefault(mount.name, volume)
        record = SimpleNamespace(mounts=(mount,), created=self.now)
        container = SimpleNamespace(
            id=id,
            record=record,
            host_config=HostConfig(),
            labels=task_labels(self.tasks[id]),
            running=True,
            is_alive=True,
            removing=False,
            state=ContainerState(status="running"),
        )
        self.containers.existing.append(container)
        return mount.name, inherited.root

    def stop(self, id: str) -> None:
        self.now += timedelta(seconds=1)
        self.tasks[id] = replace(self.tasks[id], desired_state=TaskState.SHUTDOWN)
        container = self.find(id)
        container.running = container.is_alive = False
        container.state = ContainerState(status="exited", finished_at=self.now)

    async def remove(self, id: str) -> None:
        await self.containers.remove(id, force=True, volumes=True)
        del self.tasks[id]

    def find(self, id: str) -> Any:
        return next(container for container in self.containers.existing if container.id == id)


@pytest.fixture
def node() -> FakeNode:
    return FakeNode()


async def test_successor_inherits_volume_and_also_files_if_spec_is_unchanged(node: FakeNode) -> None:
    volume, _ = node.run("a")
    node.stop("a")
    assert node.run("b") == (volume, "a")
    node.stop("b")
    assert node.run("c", level=2) == (volume, ""), "a changed spec must not inherit the writable layer"
    for id in ("a", "b"):
        await node.remove(id)
    node.stop("c")
    await node.remove("c")
    assert node.run("d", level=3) == (volume, ""), "the volume must be inherited even if no container remains"


async def test_concurrent_tasks_in_a_slot_share_no_volume_or_files(node: FakeNode) -> None:
    first, _ = node.run("a")
    second, files = node.run("b")
    assert (second != first, files) == (True, "")
    node.stop("b")
    await node.remove("b")
    third, _ = node.run("c", level=2)
    node.stop("a")
    node.stop("c")
    assert node.run("d", level=2) == (third, "c")


def test_task_that_is_prepared_next_to_its_predecessor_inherits_only_the_volume(node: FakeNode) -> None:
    volume, _ = node.run("a")
    prepared = replace(node.tasks["a"], id="b", desired_state=TaskState.READY)
    inherited = node.slot_volumes.find_inherited_storage(prepared, Assignments(tasks=node.tasks))
    assert (inherited.names, inherited.root) == ({"/data": volume}, "")


def test_rollback_finds_the_anonymous_volume_that_a_failed_version_replaced_with_a_named_one(node: FakeNode) -> None:
    volume, _ = node.run("a")
    node.stop("a")
    node.run("b", level=2)
    node.volumes.by_name["named"] = VolumeInfo(name="named")
    node.find("b").record.mounts = (replace(anonymous_volume("/data"), name="named"),)
    node.stop("b")
    assert node.run("c") == (volume, "a")


def test_renewal_label_replaces_anonymous_volumes_once(node: FakeNode) -> None:
    first, _ = node.run("a")
    node.stop("a")
    second, _ = node.run("b", level=2, **{VOLUMES_RENEWED_LABEL: "2"})
    node.stop("b")
    assert second != first
    assert node.run("c", level=3, **{VOLUMES_RENEWED_LABEL: "2"}) == (second, "")


def test_tasks_of_plain_swarm_services_inherit_nothing(node: FakeNode) -> None:
    node.run("a")
    task = replace(node.tasks["a"], service_annotations={})
    assert node.slot_volumes.find_inherited_storage(task, Assignments()) is None


def test_scheduled_job_run_inherits_nothing(node: FakeNode) -> None:
    task = Task(id="t1", service_id="backup", slot=1, service_annotations={COMPOSE_MODE_LABEL: ""}, fresh=True)
    assert node.slot_volumes.find_inherited_storage(task, Assignments()) is None


@pytest.mark.parametrize(("former", "inherits"), [(("s", 0), True), (("s", 6), False), (("other", 0), False)])
def test_restored_service_inherits_until_it_is_renewed(node: FakeNode, former: tuple[str, int], inherits: bool) -> None:
    volume, _ = node.run("a", level=5)
    node.stop("a")
    node.service_id = "restored"
    node.former_services = (former,)
    assert (node.run("b")[0] == volume) == inherits

    node.stop("b")
    assert node.run("c", level=2, **{VOLUMES_RENEWED_LABEL: "2"})[0] != volume


def test_start_first_task_inherits_a_detached_volume(node: FakeNode) -> None:
    volume, _ = node.run("a")
    node.stop("a")
    node.run("b", level=2)
    node.find("b").record.mounts = ()  # its image has no VOLUME
    assert node.run("c")[0] == volume
    assert node.run("d")[0] != volume


async def test_volume_of_a_failed_start_first_task_is_not_the_latest(node: FakeNode) -> None:
    volume, _ = node.run("a")
    failed = node.volumes.get(node.run("b", level=2)[0])
    node.volumes.by_name[failed.name] = replace(failed, labels={**(failed.labels or {}), SUPERSEDED_LABEL: ""})
    await node.remove("a")
    await node.remove("b")
    assert node.run("c")[0] == volume
