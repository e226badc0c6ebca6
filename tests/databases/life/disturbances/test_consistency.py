"""Tests that the checks of overlapping tasks and of the data can fail, without a lab."""

from typing import cast
from unittest.mock import Mock

import pytest

from examples.lab.host import Host
from examples.lab.layout import LabError
from examples.lab.processes import Process
from tests.databases.life.disturbances import consistency
from tests.databases.life.disturbances.recording import Instance, Sample

HOST = cast(Host, Mock())
HOST.name = "worker1"


def samples_with_pids(*pids_by_sample: list[int]) -> list[Sample]:
    return [
        Sample(at, frozenset(Instance("writer", HOST, Process(pid, 1)) for pid in pids), is_frozen=False)
        for at, pids in enumerate(pids_by_sample)
    ]


def test_overlap_is_reported_unless_it_is_a_handover_during_one_sample() -> None:
    consistency.require_no_overlap(samples_with_pids([1], [1, 2], [2]), "writer")
    with pytest.raises(LabError, match="writer ran on"):
        consistency.require_no_overlap(samples_with_pids([1], [1, 2], [1, 2], [2]), "writer")


def test_more_runs_than_deploys_are_reported() -> None:
    samples = samples_with_pids([1], [1], [], [2])
    consistency.require_at_most_runs(samples, "writer", 2)
    with pytest.raises(LabError, match="deployed 1 times"):
        consistency.require_at_most_runs(samples, "writer", 1)


@pytest.mark.parametrize("data", [{"a": 6}, {"a": 3}, {}], ids=["ahead", "behind", "missing"])
def test_data_may_only_lack_the_last_record_of_the_log(data: dict[str, int]) -> None:
    consistency.require_one_moment({"a": 5, "b": 5}, {"a": 5, "b": 4})
    with pytest.raises(LabError, match="a has 5 records in the log"):
        consistency.require_one_moment({"a": 5}, data)


def test_loss_beyond_the_limit_is_reported() -> None:
    consistency.require_bounded_loss([], 10)
    consistency.require_bounded_loss([100, 110], 10)
    with pytest.raises(LabError, match="lost 11 s"):
        consistency.require_bounded_loss([100, 111], 10)
