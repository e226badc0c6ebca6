"""Tests how a node's tasks are gated by the placement of their volumes."""

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.errors import Unavailable
from common.model import ContainerSpec, Task, TaskSpec, TaskState, VolumePlacement, VolumePlacementSpec, VolumeState
from common.model.finishing import RequestDeadlines
from common.model.shared import Mount, VolumeOptions
from common.protocol.wire import Assignments, Message, VolumeStates
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually
from worker.agent.containers.naming import TASK_NAME_LABEL
from worker.agent.volumes import task_volumes
from worker.agent.volumes.task_volumes import TaskVolumes
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.record import ContainerState
from worker.storage.replication.quiesce import VolumeQuiescer


class FakeReplicator:
    """A fake of the replication service in worker/storage/replication."""

    def __init__(self) -> None:
        self.changed = asyncio.Event()
        self.states: dict[str, VolumeState] = {}
        self.ready_requests: list[Sequence[str]] = []
        self.final_syncs: list[tuple[str, str]] = []
        self.failures_left = 0

    def set_desired(self, placements: object, tasks: object) -> None:
        pass

    def volume_states(self) -> dict[str, VolumeState]:
        return self.states

    async def ensure_ready(self, names: Sequence[str]) -> None:
        self.ready_requests.append(names)

    async def ensure_demoted(self, name: str) -> None:
        pass

    async def run_final_sync(self, name: str, node_id: str) -> None:
        if self.failures_left:
            self.failures_left -= 1
            raise Unavailable("no space left on node b")
        self.final_syncs.append((name, node_id))


class VolumeHarness:
    def __init__(self) -> None:
        self.replicator = FakeReplicator()
        self.containers: list[Any] = []
        volume = SimpleNamespace(name="data", mountpoint="/volumes/data/_data")
        volumes: Any = SimpleNamespace(list=lambda: [volume], get=lambda name: volume)
        containers: Any = SimpleNamespace(list=lambda: self.containers)
        quiescer = VolumeQuiescer(volumes, containers, cast(Any, None))
        self.backup_states: dict[str, VolumeState] = {}
        self.task_volumes = TaskVolumes(
            volumes, quiescer, cast(Any, self.replicator), lambda: "a", lambda: self.backup_states
        )

    def add_writer(self, name: str) -> Any:
        mount = SimpleNamespace(rw=True, type="volume", name="data")
        container = SimpleNamespace(name=name, labels={}, is_alive=True, record=SimpleNamespace(mounts=[mount]))
        self.containers.append(container)
        return container


@pytest.fixture
async def harness() -> VolumeHarness:
    return VolumeHarness()


def make_placement(node_id: str = "a", **fields: Any) -> VolumePlacement:
    return VolumePlacement(id="home", spec=VolumePlacementSpec(name="data"), primary=node_id, **fields)


def task(source: str = "data", labels: dict[str, str] | None = None, **fields: Any) -> Task:
    mount = Mount(type="volume", source=source, target="/data", volume_options=VolumeOptions(labels=labels or {}))
    spec = TaskSpec(container_spec=ContainerSpec(image="db", mounts=[mount]))
    base = Task(
        id="t",
        service_id="s",
        slot=3,
        desired_state=TaskState.RUNNING,
        spec=spec,
        service_annotations={COMPOSE_MODE_LABEL: ""},
    )
    return replace(base, **fields)


@pytest.mark.parametrize(
    ("assigned_task", "shuts_down"),
    [
        (task(), True),
        (task(service_annotations={}), False),
        (task(labels={"shoal.copies": "1"}, service_annotations={}), True),
        (task("other"), False),
        (task(slot=0), False),
    ],
)
async def test_task_is_shut_down_when_its_volumes_primary_is_another_node(
    harness: VolumeHarness, assigned_task: Task, shuts_down: bool
) -> None:
    remote = Assignments(tasks={"t": assigned_task}, homes={"home": make_placement("b")})
    assert harness.task_volumes.set_desired(remote).tasks["t"].desired_state is (
        TaskState.SHUTDOWN if shuts_down else TaskState.RUNNING
    )
    local = Assignments(tasks={"t": assigned_task}, homes={"home": make_placement("a")})
    assert harness.task_volumes.set_desired(local) is local


async def test_per_slot_volume_name_is_expanded_to_find_its_placement(harness: VolumeHarness) -> None:
    spec = VolumePlacementSpec(name="data-3")
    other = VolumePlacement(id="home", spec=spec, primary="b")
    assigned = Assignments(tasks={"t": task("data-{{.Task.Slot}}")}, homes={"home": other})
    assert harness.task_volumes.set_desired(assigned).tasks["t"].desired_state is TaskState.SHUTDOWN


async def test_task_waits_only_for_volumes_with_a_placement(harness: VolumeHarness) -> None:
    harness.task_volumes.set_desired(Assignments(homes={"home": make_placement()}))
    harness.replicator.states["data"] = VolumeState(epoch=1)
    await harness.task_volumes.ensure_ready(task(service_annotations={}), ["data", "free"])
    assert [names for names in harness.replicator.ready_requests if names] == [["data"]]


async def test_global_task_waits_while_its_volume_is_handed_over(harness: VolumeHarness) -> None:
    agent = task(slot=0)
    closed = make_placement(closed=True, move_target="b")
    harness.task_volumes.set_desired(Assignments(tasks={"t": agent}, homes={"home": closed}))
    ready = asyncio.create_task(harness.task_volumes.ensure_ready(agent, ["data"]))
    await asyncio.sleep(0)
    assert not ready.done()
    harness.task_volumes.set_desired(Assignments(tasks={"t": agent}, homes={"home": make_placement("b", epoch=2)}))
    await ready


def container_of(task_id: str, status: str) -> Container:
    labels = {TASK_LABEL: task_id, TASK_NAME_LABEL: f"service-of-{task_id}.3.{task_id}"}
    mount = SimpleNamespace(rw=True, type="volume", name="data")
    record: Any = SimpleNamespace(id=task_id, config=SimpleNamespace(labels=labels), mounts=[mount])
    return Container(record, replace(ContainerState(), status=status), Mock())


@pytest.mark.parametrize(
    ("mount", "waits"),
    [
        (SimpleNamespace(rw=True, type="bind", name="", source="/srv/db"), True),
        (SimpleNamespace(rw=True, type="volume", name="anonymous"), True),
        (SimpleNamespace(rw=False, type="bind", name="", source="/srv/db"), False),
        (SimpleNamespace(rw=True, type="bind", name="", source="/etc/localtime"), False),
    ],
)
async def test_task_waits_for_a_predecessor_with_the_same_pinned_data(
    harness: VolumeHarness, mount: Any, waits: bool
) -> None:
    old, new = harness.containers[:] = container_of("old", "running"), container_of("new", "created")
    for container in (old, new):
        cast(Any, container.record).mounts = [mount]
    successor = replace(task(id="new"), service_annotations={COMPOSE_MODE_LABEL: ""})
    harness.task_volumes.set_desired(Assignments(tasks={"new": successor}))
    waiter = asyncio.create_task(harness.task_volumes.wait_for_predecessor(new))
    await asyncio.sleep(0)
    assert waiter.done() is not waits
    old.set_state(status="exited")
    await asyncio.wait_for(waiter, 60)


@pytest.mark.parametrize("first", ["old", "new"])
async def test_task_waits_for_its_predecessor_until_either_stops(harness: VolumeHarness, first: str) -> None:
    old, new = harness.containers[:] = container_of("old", "running"), container_of("new", "created")
    assigned = Assignments(tasks={"new": task(id="new")}, homes={"home": make_placement()})
    harness.task_volumes.set_desired(assigned)
    waiter = asyncio.create_task(harness.task_volumes.wait_for_predecessor(new))
    with old.mark_user_restart():
        for status in ("exited", "running"):
            old.set_state(status=status)
            harness.task_volumes.set_desired(assigned)
            for _ in range(10):
                await asyncio.sleep(0)
    assert not waiter.done(), "neither a restart nor a new assignment may end the wait"
    if first == "old":
        old.set_state(status="exited")
        await asyncio.wait_for(waiter, 60)
    else:
        harness.task_volumes.set_desired(replace(assigned, tasks={}))
        with pytest.raises(Unavailable, match="the task was shut down while waiting"):
            await asyncio.wait_for(waiter, 60)


@pytest.mark.parametrize("case", ["granted", "granted later", "withdrawn"])
async def test_task_does_not_wait_for_a_writer_that_finishes_its_requests(harness: VolumeHarness, case: str) -> None:
    _, new = harness.containers[:] = container_of("old", "running"), container_of("new", "created")

    async def assign(deadlines: RequestDeadlines | None) -> None:
        old = replace(task(id="old"), desired_state=TaskState.SHUTDOWN, request_deadlines=deadlines)
        tasks = {"old": old, "new": task(id="new")}
        harness.task_volumes.set_desired(Assignments(tasks=tasks, homes={"home": make_placement()}))
        for _ in range(10):
            await asyncio.sleep(0)

    deadlines = RequestDeadlines() if case == "withdrawn" else RequestDeadlines(requests=datetime.now(UTC))
    await assign(None if case == "granted later" else deadlines)
    waiter = asyncio.create_task(harness.task_volumes.wait_for_predecessor(new))
    await asyncio.sleep(0)
    await assign(deadlines)
    assert waiter.done() is (case != "withdrawn")
    waiter.cancel()


async def test_volume_states_are_sent_in_full_and_then_incrementally(harness: VolumeHarness) -> None:
    sent: list[Message] = []

    async def send(message: Message) -> None:
        sent.append(message)

    epoch1, epoch2 = VolumeState(epoch=1), VolumeState(epoch=2)
    harness.replicator.states = {"data": epoch1, "other": epoch1}
    async with background_tasks(harness.task_volumes.stream_volume_states(send)):
        await eventually(lambda: len(sent) == 1)
        harness.replicator.states = {"data": epoch2}
        harness.replicator.changed.set()
        await eventually(lambda: len(sent) == 2)
    assert sent == [
        VolumeStates(states={"data": epoch1, "other": epoch1}),
        VolumeStates(states={"data": epoch2, "other": VolumeState()}),
    ]


async def test_sync_progress_is_held_back_until_it_is_due(
    harness: VolumeHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent: list[Message] = []

    async def send(message: Message) -> None:
        sent.append(message)

    async def set_state(state: VolumeState) -> None:
        harness.replicator.states = {"data": state}
        harness.replicator.changed.set()
        await eventually(lambda: not harness.replicator.changed.is_set())

    first, second, third = (VolumeState(epoch=1, taken_at=datetime(2026, 5, day, tzinfo=UTC)) for day in (1, 2, 3))
    failed = replace(second, error="disk full")
    monkeypatch.setattr(task_volumes, "REPORT_BATCH_DELAY", 0)
    monkeypatch.setattr(task_volumes, "PROGRESS_REPORT_INTERVAL", 1e12)
    harness.replicator.states = {"data": first}
    async with background_tasks(harness.task_volumes.stream_volume_states(send)):
        for state in (first, second, failed, second):
            await set_state(state)
        monkeypatch.setattr(task_volumes, "PROGRESS_REPORT_INTERVAL", 0.01)
        await set_state(third)
        await eventually(lambda: len(sent) == 4)
    assert sent == [VolumeStates(states={"data": state}) for state in (first, failed, second, third)]


async def test_volume_states_include_backup_status(harness: VolumeHarness) -> None:
    sent: list[Message] = []

    async def send(message: Message) -> None:
        sent.append(message)

    at = datetime(2026, 5, 1, tzinfo=UTC)
    harness.replicator.states = {"data": VolumeState(epoch=1)}
    harness.backup_states = {"data": VolumeState(backed_up_at=at, error="backup: connection lost")}
    async with background_tasks(harness.task_volumes.stream_volume_states(send)):
        await eventually(lambda: bool(sent))
    assert sent == [
        VolumeStates(states={"data": VolumeState(epoch=1, backed_up_at=at, error="backup: connection lost")})
    ]


async def test_volume_is_handed_over_once_no_container_uses_it(
    harness: VolumeHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(task_volumes, "HANDOVER_POLL_INTERVAL", 0.001)
    monkeypatch.setattr(task_volumes, "HANDOVER_RETRY_DELAY", 0.001)
    sent: list[VolumeStates] = []

    async def send(message: Message) -> None:
        assert isinstance(message, VolumeStates)
        sent.append(message)

    harness.replicator.states["data"] = VolumeState(epoch=1)
    harness.replicator.failures_left = 1
    container = harness.add_writer("web")
    async with (
        background_tasks(harness.task_volumes.hand_over_moving_volumes()),
        background_tasks(harness.task_volumes.stream_volume_states(send)),
    ):
        harness.task_volumes.set_desired(
            Assignments(homes={"home": make_placement(move_target="b", closed=True, close_count=4)})
        )
        await eventually(
            lambda: bool(sent) and "the volume is in use by container web" in sent[-1].states["data"].error
        )
        assert harness.replicator.final_syncs == []
        container.is_alive = False
        await eventually(lambda: sent[-1].states["data"].handoff_count == 4)
        assert harness.replicator.final_syncs == [("data", "b")]
        assert sent[-1].states["data"].error == ""
