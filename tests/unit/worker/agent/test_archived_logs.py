"""Tests archiving, trimming and reading the logs of removed tasks."""

import os
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from common.compose.names import STACK_LABEL
from common.one_off import ATTACHED, ONE_OFF_LABEL
from common.protocol.wire import ArchiveSelector, LogRequest
from common.settings import DaemonSettings
from worker.agent.logs.archived_logs import read_archived_logs
from worker.engine.container.container import SERVICE_NAME_LABEL, TASK_LABEL
from worker.engine.container.log_archive import TaskLogArchive, select_logs_to_keep
from worker.runtime import log_search
from worker.runtime.cri import encode_cri_records
from worker.runtime.logs import ContainerLog, LogReadScheduler

START = datetime(2026, 1, 1, tzinfo=UTC)


class Node:
    def __init__(self, root: Path, **settings: int) -> None:
        self.root = root
        self.archive = TaskLogArchive(DaemonSettings(root=root, **settings))

    async def remove_task(self, id: str, service: str, seconds: list[int], text: str = "", **labels: str) -> None:
        """Archive a log with a line at each of `seconds`. All lines but the last are in a rotated file."""
        records = [encode_cri_records(1, f"{id} {n}{text}\n".encode(), START + timedelta(seconds=n)) for n in seconds]
        path = self.root / f"{id}-json.log"
        path.write_bytes(b"".join(records[-1:]))
        path.with_name(f"{path.name}.1").write_bytes(b"".join(records[:-1]))
        own = {TASK_LABEL: id, SERVICE_NAME_LABEL: service, STACK_LABEL: service.rpartition("_")[0]}
        config = SimpleNamespace(labels={**own, "com.docker.swarm.node.id": "n1", **labels})
        created = START + timedelta(seconds=min(seconds, default=0))
        for _ in range(2):  # recovery repeats an interrupted removal
            await self.archive.add(SimpleNamespace(id=id, config=config, created=created), path)

    def batches(self, pattern: str = "", **selector):
        request = LogRequest(
            id="", task_id="", pattern=pattern, archive=ArchiveSelector(**{"node_id": "n1", **selector})
        )
        scheduler = LogReadScheduler()
        return read_archived_logs(self.archive, lambda path: ContainerLog(path, None, scheduler), request)

    async def read(self, pattern: str = "", **selector) -> list[str]:
        lines = [line async for batch in self.batches(pattern, **selector) for line in batch]
        return [line.data.decode().split(" ", 1)[1].strip() for line in lines]

    def task_ids(self) -> set[str]:
        return {archived.task.id for archived in self.archive.list_logs()}


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(tmp_path)


async def test_logs_are_merged_in_time_order_and_searched(node: Node) -> None:
    await node.remove_task("b", "shop_db", [2, 3, 6])
    await node.remove_task("a", "shop_web", [1, 4, 5])
    assert await node.read(stacks=["shop"]) == ["a 1", "b 2", "b 3", "a 4", "a 5", "b 6"]
    assert await node.read("[2-4]$", stacks=["shop"]) == ["b 2", "b 3", "a 4"]
    assert await node.read(services=["shop_db"]) == ["b 2", "b 3", "b 6"]


async def test_logs_that_span_many_batches_are_merged_in_time_order(node: Node) -> None:
    await node.remove_task("a", "shop_web", [*range(0, 3000, 2)], " " * 500)
    await node.remove_task("b", "shop_web", [*range(1001, 4000, 2)], " " * 200)
    seconds = [int(line.split()[1]) for line in await node.read(stacks=["shop"])]
    assert seconds == sorted([*range(0, 3000, 2), *range(1001, 4000, 2)])


async def test_logs_of_other_stacks_and_clusters_are_not_served(node: Node) -> None:
    await node.remove_task("a", "shop_v2_web", [1])
    assert await node.read(services=["shop_v2_web"], allowed_stacks=["shop_v2"]) == ["a 1"]
    assert await node.read(services=["shop_v2_web"], stacks=["shop", "shop_v2"], allowed_stacks=["shop"]) == []
    assert await node.read(stacks=["shop_v2"], node_id="n2") == []


async def test_only_logs_that_overlap_in_time_are_open_together(node: Node) -> None:
    for run in range(30):
        await node.remove_task(f"t{run}", "shop_job", [2 * run, 2 * run + 1])
    before = len(os.listdir("/proc/self/fd"))
    open_files = [
        len(os.listdir("/proc/self/fd")) - before async for batch in node.batches(stacks=["shop"]) for _ in batch
    ]
    assert (len(open_files), max(open_files)) == (60, 2)


async def test_search_of_small_logs_compiles_once_and_starts_no_helper_threads(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    for run in range(5):
        await node.remove_task(f"t{run}", "shop_job", [run])
    compile_pattern = Mock(wraps=log_search.LogPattern)
    create_pool = Mock(wraps=log_search.ThreadPoolExecutor)
    monkeypatch.setattr(log_search, "LogPattern", compile_pattern)
    monkeypatch.setattr(log_search, "ThreadPoolExecutor", create_pool)
    log_search.compile_search_pattern.cache_clear()
    assert await node.read("t3", stacks=["shop"]) == ["t3 3"]
    assert (compile_pattern.call_count, create_pool.call_count) == (1, 0)


async def test_empty_logs_and_attached_one_off_commands_are_not_archived(node: Node) -> None:
    await node.remove_task("empty", "shop_web", [])
    await node.remove_task("dump", "shop_db", [1], **{ONE_OFF_LABEL: ATTACHED})
    assert node.task_ids() == set()


async def test_zero_days_disable_the_archive(tmp_path: Path) -> None:
    node = Node(tmp_path, task_log_days=0)
    await node.remove_task("a", "shop_web", [1])
    assert node.task_ids() == set()


async def test_expired_logs_and_leftovers_are_deleted(node: Node) -> None:
    for id, age in (("old", timedelta(days=7, hours=1)), ("recent", timedelta(days=6, hours=23))):
        await node.remove_task(id, "shop_web", [1])
        description = node.archive.directory / id / "task.json"
        fields = msgspec.json.decode(description.read_bytes()) | {"archived": datetime.now(UTC) - age}
        description.write_bytes(msgspec.json.encode(fields))
    (node.archive.directory / "interrupted").mkdir()
    node.archive.trim()
    assert os.listdir(node.archive.directory) == ["recent"]


async def test_noisy_service_loses_its_own_oldest_logs_first(tmp_path: Path) -> None:
    node = Node(tmp_path, task_log_size=1)
    await node.remove_task("quiet", "shop_db", [1])
    for number in range(5):
        await node.remove_task(f"noisy{number}", "shop_web", [number], "x" * 400_000)
    node.archive.trim()
    assert node.task_ids() == {"quiet", "noisy3", "noisy4"}


async def test_number_of_logs_is_limited(node: Node) -> None:
    for number in range(5):
        await node.remove_task(f"t{number}", "shop_job", [number])
    kept = select_logs_to_keep(node.archive.list_logs(), max_size=1 << 30, max_count=2)
    assert [archived.task.id for archived in kept] == ["t3", "t4"]
