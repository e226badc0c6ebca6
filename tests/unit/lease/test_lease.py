"""The daemon's side: what the guard is told, and which tasks may begin."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from common.errors import Unavailable
from common.model.container import ContainerConfig
from common.settings import Settings
from tests.unit.lease.test_deadlines import home
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.record import MountPoint
from worker.lease import lease, terms
from worker.lease.lease import Lease
from worker.node.node import Engine


def container(id: str, *volumes: str, rw: bool = True, task: bool = True, **more: Any) -> Container:
    mounts = [MountPoint(type="volume", destination="/data", name=name, rw=rw) for name in volumes]
    known = {
        "id": id,
        "labels": {TASK_LABEL: id} if task else {},
        "record": SimpleNamespace(mounts=mounts),
        "config": ContainerConfig(stop_signal="SIGINT", stop_timeout=20),
        "bundle": Path("/run") / id,
        "removing": False,
        "over": False,
        "goes_on": True,
    }
    return cast(Container, SimpleNamespace(**{**known, **more}))


class World:
    def __init__(self, folder: Path) -> None:
        self.now = 1000.0
        self.folder = folder / "lease"
        self.containers: list[Container] = []
        settings = Settings(state=folder, cgroup_parent="/test")
        self.killed: list[str] = []
        containers = SimpleNamespace(list=lambda: self.containers, kill=self._kill)
        self._engine = cast(Engine, SimpleNamespace(settings=settings, containers=containers))
        self.lease = self.start()

    async def _kill(self, id: str) -> None:
        self.killed.append(id)

    def start(self) -> Lease:
        started = Lease(self._engine, lambda: "a", lambda: self.now)
        started.want([home(), home("cache", copies=())])
        return started

    def told(self) -> dict[str, tuple[float, float, float]]:
        """What the guard reads: since when, and after how many seconds a container is stopped and dead."""
        return {Path(term.group).name: (since, term.stop, term.end) for since, term in terms.read(self.folder)}


@pytest.fixture
def world(tmp_path: Path) -> World:
    return World(tmp_path)


async def test_only_tasks_that_write_to_a_volume_with_copies_have_a_time(world: World) -> None:
    others = [container("cache", "cache"), container("reader", "data", rw=False), container("own", "data", task=False)]
    db = container("db", "cache", "data")
    world.containers = [db, *others, container("ended", "data", over=True)]
    world.lease.hear(995.0)
    for each in world.containers:
        await world.lease.begin(each)
    assert world.told() == {"db": (995.0, 35.0, 55.0)}
    assert [world.lease.left(each) for each in others] == [None, None, None]
    world.lease.hear(999.0)
    assert world.told() == {"db": (999.0, 35.0, 55.0)}


async def test_a_task_whose_stop_signal_kills_needs_no_time_for_its_end(world: World) -> None:
    world.lease.hear(999.0)
    await world.lease.begin(db := container("db", "data", config=ContainerConfig(stop_signal="SIGKILL")))
    assert world.lease.left(db) == 54.0


async def test_a_task_waits_for_the_managers_and_does_not_begin_without_them(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lease, "PATIENCE", 0.01)
    db = container("db", "data")
    for heard in (0.0, 900.0):
        world.lease.hear(heard)
        with pytest.raises(Unavailable, match="may have started a copy of volume data on another node"):
            await world.lease.begin(db)


async def test_a_task_whose_volume_goes_while_it_waits_does_not_begin(world: World) -> None:
    waiting = asyncio.create_task(world.lease.begin(container("db", "data")))
    await asyncio.sleep(0)
    world.lease.want([])
    with pytest.raises(Unavailable, match="volume data was moved, changed or removed"):
        await waiting


async def test_a_task_that_started_too_late_is_killed(world: World) -> None:
    db = container("db", "data")
    world.lease.hear(999.0)
    await world.lease.begin(db)
    await world.lease.check(db)
    assert world.killed == []
    world.now += 3600  # the daemon stood still
    await world.lease.check(db)
    assert world.killed == ["db"]


async def test_nobody_gets_a_copy_before_a_time_counts(world: World) -> None:
    waiting = world.lease.certain()
    waiting.send(None)
    world.lease.hear(999.0)
    with pytest.raises(StopIteration):
        waiting.send(None)


async def test_the_next_daemon_goes_on_with_the_same_times(world: World) -> None:
    db = world.containers = [container("db", "data")]
    world.lease.hear(999.0)
    await world.lease.begin(db[0])
    world.now += 30
    assert world.start().left(db[0]) == 4.0


def test_a_task_that_was_ended_says_why_also_when_the_managers_are_heard_again(world: World, tmp_path: Path) -> None:
    ended = container("db", "data", goes_on=False, bundle=tmp_path)
    assert world.lease.reason(ended) == "", "it ended by itself"
    terms.mark(tmp_path / "pid")
    world.lease.hear(1000.0)
    assert "did not hear the managers" in world.lease.reason(ended)
    assert world.lease.reason(container("db", "data", bundle=tmp_path)) == "", "it runs"


async def test_signs_of_life_tell_the_time_only_where_it_matters(world: World) -> None:
    assert world.lease.sign() == 1000.0
    world.lease.want([home("cache", copies=())])
    assert world.lease.sign() == 0.0


async def test_time_that_has_begun_to_count_is_renewed_without_such_volumes(world: World) -> None:
    """Else it is long over when the volume of a running task gets a copy, as for a move."""
    world.lease.hear(999.0)
    world.lease.want([home("cache", copies=())])
    assert world.lease.sign() == 1000.0
