"""Tests which volumes are synced together, and when a group is separated and joined again."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Task, TaskState, VolumePlacement, VolumePlacementSpec
from common.model.volume_placement import SEPARATE_FOR_COST, SEPARATE_FOR_PAUSE
from tests.harness.replication import make_writer
from worker.storage.replication.schedule import VolumeSyncCost
from worker.storage.replication.sync_groups import SEPARATION_SECONDS, SyncGrouping


def make_placements(*names: str) -> dict[str, VolumePlacement]:
    return {
        name: VolumePlacement(id=name, spec=VolumePlacementSpec(name=name, copies=2), primary="a", replicas=["b", "c"])
        for name in names
    }


@pytest.fixture
def grouping() -> SyncGrouping:
    grouping = SyncGrouping()
    grouping.update(make_placements("data", "wal"), [make_writer("data", "wal")])
    return grouping


def record_syncs(grouping: SyncGrouping, name: str, frozen_seconds: float, count: int, now: float = 0) -> None:
    for _ in range(count):
        group = grouping.get(name)
        group.last_freeze_seconds = frozen_seconds
        group.schedule.record_success(VolumePlacementSpec(), now, now, VolumeSyncCost(frozen_seconds), is_idle=False)
        grouping.review(name, now)


def test_writers_link_their_volumes_transitively() -> None:
    grouping = SyncGrouping()
    tasks = [make_writer("db-{{.Task.Slot}}", "wal"), make_writer("wal", "logs", "site", read_only="site")]
    grouping.update(make_placements("db-1", "wal", "logs", "site"), tasks)
    assert grouping.get("db-1").names == ("db-1", "logs", "wal")
    assert grouping.get("site").names == ("site",)


@pytest.mark.parametrize(
    ("settings", "fields", "is_grouped"),
    [
        ({"failover_after": 10**12}, {"replicas": ["c", "b"]}, True),
        ({"every": 10**9}, {}, False),
        ({"pause": False}, {}, False),
        ({"pre_copy": ["dump"]}, {}, False),
        ({"post_copy": ["unlock"]}, {}, False),
        ({}, {"replicas": ["b"]}, False),
        ({}, {"move_target": "d"}, False),
    ],
)
def test_only_volumes_with_the_same_nodes_and_settings_are_grouped(
    grouping: SyncGrouping, settings: dict[str, Any], fields: dict[str, Any], is_grouped: bool
) -> None:
    placements = make_placements("data", "wal")
    placements["wal"] = replace(placements["wal"], spec=replace(placements["wal"].spec, **settings), **fields)
    grouping.update(placements, [make_writer("data", "wal")])
    assert (grouping.get("data") is grouping.get("wal")) == is_grouped


def test_group_outlives_its_writer_until_another_one_uses_a_volume(grouping: SyncGrouping) -> None:
    group = grouping.get("data")
    grouping.update(make_placements("data", "wal"), [])
    assert grouping.get("wal") is group

    grouping.update(make_placements("data", "wal"), [make_writer("wal")])
    assert grouping.get("data").names == ("data",)


@pytest.mark.parametrize(
    ("frozen_seconds", "count", "reason"),
    [(0.3, 10, ""), (2, 2, ""), (2, 3, SEPARATE_FOR_COST), (10, 1, SEPARATE_FOR_PAUSE)],
)
def test_group_is_separated_by_a_long_pause_or_a_lasting_cost(
    grouping: SyncGrouping, frozen_seconds: float, count: int, reason: str
) -> None:
    record_syncs(grouping, "data", frozen_seconds, count)
    assert grouping.explain_separate_syncs("wal") == reason
    assert grouping.get("wal").names == (("wal",) if reason else ("data", "wal"))


def test_group_is_joined_again_after_a_while_once_it_is_cheap(grouping: SyncGrouping) -> None:
    record_syncs(grouping, "data", 10, 1)
    record_syncs(grouping, "data", 0.01, 3, now=SEPARATION_SECONDS - 1)
    record_syncs(grouping, "wal", 2, 3, now=SEPARATION_SECONDS - 1)
    record_syncs(grouping, "data", 0.01, 1, now=SEPARATION_SECONDS)
    assert grouping.get("data").names == ("data",)

    record_syncs(grouping, "wal", 0.01, 1, now=SEPARATION_SECONDS)
    assert grouping.get("data").names == ("data", "wal")
    assert not grouping.explain_separate_syncs("data")


def make_job(*sources: str) -> Task:
    return replace(make_writer(*sources), desired_state=TaskState.COMPLETE)


def test_volumes_that_only_a_job_writes_to_are_grouped() -> None:
    grouping = SyncGrouping()
    for tasks in ([make_job("index", "files")], []):
        grouping.update(make_placements("index", "files"), tasks)
        assert grouping.get("index").names == ("files", "index")


def test_job_does_not_regroup_the_volumes_of_a_service(grouping: SyncGrouping) -> None:
    group = grouping.get("data")
    grouping.update(make_placements("data", "wal", "dumps"), [make_writer("data", "wal"), make_job("data", "dumps")])
    assert grouping.get("data") is group
    assert grouping.get("dumps").names == ("dumps",)


def test_job_does_not_split_the_group_of_a_stopped_service(grouping: SyncGrouping) -> None:
    grouping.update(make_placements("data", "wal"), [make_job("data")])
    assert grouping.get("wal").names == ("data", "wal")
