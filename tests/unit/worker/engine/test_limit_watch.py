"""Tests how the counters of cgroup v1 and v2 become a container's record of kills and failed forks."""

import asyncio
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from common.model.container import HostConfig
from common.model.task import MemoryConsumer, MemoryKills
from tests.harness.wait import eventually
from worker.agent.containers.exit_message import has_exited_for_memory
from worker.engine.container.container import SERVICE_NAME_LABEL
from worker.engine.container.record import ContainerState
from worker.engine.lifecycle import limit_watch, oom_score_update
from worker.runtime.cgroups import Cgroup, CgroupHierarchies

MB = 1 << 20


class FakeContainer:
    """Has a directory in place of its cgroup."""

    running = True
    pid = 11

    def __init__(self, name: str, service: str, directory: Path, version: int) -> None:
        self.id = self.name = name
        self.labels = {SERVICE_NAME_LABEL: service} if service else {}
        self.state = ContainerState(status="running")
        v1_mounts = {"memory": directory, "pids": directory} if version == 1 else {}
        self.cgroup = Cgroup(name, CgroupHierarchies(v1_mounts, directory))
        self.cgroup.controller_dir("memory").mkdir()

    def set_state(self, **changes: Any) -> None:
        self.state = replace(self.state, **changes)

    def write(self, files: dict[str, object]) -> None:
        for name, value in files.items():
            (self.cgroup.controller_dir("memory") / name).write_text(str(value))

    def set_memory(self, *, usage: int = 0, peak: int = 0, limit: int = 0, hits: int = 0, kills: int = 0) -> None:
        if self.cgroup.hierarchies.version == 2:
            self.write({"memory.stat": f"anon {usage}", "memory.peak": peak, "memory.max": limit or "max"})
            self.write({"memory.events": f"oom {hits}\noom_kill {kills}\n"})
        else:
            self.write({"memory.stat": f"total_rss {usage}"})
            self.write({"memory.max_usage_in_bytes": peak, "memory.failcnt": hits})
            self.write(
                {"memory.limit_in_bytes": limit or (1 << 63) - 4096, "memory.oom_control": f"oom_kill {kills}\n"}
            )


class FakeNode:
    def __init__(self, directory: Path, version: int) -> None:
        self._directory = directory
        self._version = version
        self.index: list[FakeContainer] = []
        self.events: list[str] = []
        self.free_memory = 0
        self.settings = SimpleNamespace(cgroup_root="/docker")
        self.runtime = SimpleNamespace(cgroup=lambda id: next(each.cgroup for each in self.index if each.id == id))

    def publish_event(self, _: FakeContainer, action: str) -> None:
        self.events.append(action)

    def add(self, name: str, service: str = "", **memory: int) -> FakeContainer:
        container = FakeContainer(name, service, self._directory, self._version)
        container.set_memory(**memory)
        self.index.append(container)
        return container

    async def record(self, container: FakeContainer) -> ContainerState:
        await limit_watch.record_limit_counters(self, container)
        return container.state


@pytest.fixture(params=[1, 2], ids=["v1", "v2"])
def node(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeNode:
    fake = FakeNode(tmp_path, request.param)
    monkeypatch.setattr(limit_watch, "read_free_memory", lambda _: fake.free_memory)
    return fake


async def test_each_kill_is_recorded_once_with_its_own_cause(node: FakeNode) -> None:
    web = node.add("web.1", "web", limit=20 * MB)
    assert (await node.record(web)).memory_kills is None

    web.set_memory(limit=20 * MB, hits=1, kills=1)
    first = (await node.record(web)).memory_kills
    assert (first.count, first.limit, first.largest_consumer) == (1, 20 * MB, None)
    assert (await node.record(web)).memory_kills == first

    web.set_memory(limit=20 * MB, hits=1, kills=2)
    second = (await node.record(web)).memory_kills
    assert (second.count, second.limit) == (2, 0)
    assert node.events == [limit_watch.LIMIT_EVENT, "oom", limit_watch.LIMIT_EVENT]


async def test_largest_consumer_includes_all_replicas_of_a_service(node: FakeNode) -> None:
    node.free_memory = 200 * MB
    victim = node.add("db.1", "db", peak=900 * MB, limit=1000 * MB, kills=1)  # the peak was page cache
    node.add("web.1", "web", usage=150 * MB)
    node.add("web.2", "web", usage=150 * MB)
    node.add("standalone", usage=250 * MB)

    kills = (await node.record(victim)).memory_kills
    assert (kills.limit, kills.largest_consumer) == (0, MemoryConsumer(name="web", is_service=True, size=300 * MB))


async def test_killed_process_still_counts_for_its_container(node: FakeNode) -> None:
    node.free_memory = 650 * MB
    victim = node.add("import", peak=600 * MB, kills=1)
    node.add("db.1", "db", usage=200 * MB)
    assert (await node.record(victim)).memory_kills.largest_consumer == MemoryConsumer(name="import", size=600 * MB)


async def test_failed_forks_count_only_at_the_own_limit_and_are_throttled(node: FakeNode) -> None:
    web = node.add("web.1", "web")
    web.write({"pids.events": "max 3\n", "pids.max": 100, "pids.peak": 7})
    assert (await node.record(web)).failed_forks is None

    web.write({"pids.peak": 100})
    forks = (await node.record(web)).failed_forks
    assert (forks.count, forks.limit) == (3, 100)

    web.write({"pids.events": "max 9\n"})
    assert (await node.record(web)).failed_forks == forks
    web.set_state(failed_forks=replace(forks, last_at=forks.last_at - timedelta(hours=1)))
    assert (await node.record(web)).failed_forks.count == 9


@pytest.mark.parametrize(("delay", "expected"), [(timedelta(seconds=-1), True), (timedelta(days=3), False)])
def test_only_a_recent_kill_explains_an_exit(delay: timedelta, expected: bool) -> None:
    killed_at = datetime(2026, 1, 1, tzinfo=UTC)
    kills = MemoryKills(count=1, last_at=killed_at)
    assert has_exited_for_memory(ContainerState(memory_kills=kills, finished_at=killed_at + delay)) is expected


async def test_resize_of_the_node_rescales_the_scores_that_shoal_chose(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    database = node.add("db.1", "db")
    database.host_config = HostConfig(memory_reservation=400 * MB)
    database.write({"cgroup.procs": "11\n12\n"})
    scores = {None: -900, 11: -100, 12: 300}
    sizes = iter([4000 * MB])
    monkeypatch.setattr(limit_watch, "POLL_INTERVAL", 0)
    monkeypatch.setattr(limit_watch, "read_memory_capacity", lambda _: next(sizes, 1000 * MB))
    monkeypatch.setattr(oom_score_update, "read_oom_score", lambda pid=None: scores[pid])
    monkeypatch.setattr(oom_score_update, "set_oom_score", lambda score, pid: scores.update({pid: score}))

    async with asyncio.TaskGroup() as group:
        watch = group.create_task(limit_watch.watch_limits(node))
        await eventually(lambda: scores[11] == -400)
        watch.cancel()
    assert scores[12] == 300


@pytest.mark.parametrize(
    ("sizes", "score"),
    [([100, 100], -400), ([600, 10], -390), ([200, 150, 150], -100), ([50] * 16, 0)],
    ids=["within", "one large process", "partly spent", "many workers"],
)
def test_reservation_protects_a_container_once_and_not_each_of_its_processes(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch, sizes: list[int], score: int
) -> None:
    web = node.add("web.1", "web", usage=sum(sizes) * MB)
    web.host_config = HostConfig(memory_reservation=400 * MB)
    size_by_pid = dict(enumerate(sizes, start=web.pid))
    web.write({"cgroup.procs": "\n".join(map(str, size_by_pid))})
    scores = dict.fromkeys(size_by_pid, -200)
    monkeypatch.setattr(oom_score_update, "read_resident_memory", lambda pid: size_by_pid[pid] * MB)
    monkeypatch.setattr(oom_score_update, "read_oom_score", lambda pid=None: scores.get(pid, -900))
    monkeypatch.setattr(oom_score_update, "set_oom_score", lambda score, pid: scores.update({pid: score}))

    oom_score_update.update_oom_score(web, web.cgroup, 1000 * MB)

    assert set(scores.values()) == {score}
