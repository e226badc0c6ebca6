"""The watchdog sends each container its stop signal at the first deadline and kills its cgroup at the second, without help from
the daemon.
"""

from pathlib import Path

import pytest

from worker.storage.fencing.deadline_file import (
    DEADLINE_FILE,
    FencingDeadline,
    encode_deadlines,
    read_deadlines,
    write_lease_starts,
)
from worker.storage.fencing.guard import KILL_RECHECK_INTERVAL, FencingWatchdog

NEVER = float("inf")


def make_deadline(name: str = "c", stop: float = 45, end: float = 55) -> FencingDeadline:
    return FencingDeadline(stop, end, 15, f"/run/{name}/pid", f"/cgroup/{name}", f"/cgroup/{name}/cgroup.freeze")


class WatchdogHarness:
    def __init__(self) -> None:
        self.alive = {"/cgroup/c", "/cgroup/d"}
        self.done: list[str] = []
        self.guard = FencingWatchdog(lambda term: self.done.append(f"stop {term.cgroup[-1]}"), self.end)

    def end(self, term: FencingDeadline) -> bool:
        self.done.append(f"kill {term.cgroup[-1]}")
        there = term.cgroup in self.alive
        self.alive.discard(term.cgroup)
        return there


def test_container_is_signaled_once_and_killed_at_its_deadlines() -> None:
    world, terms = WatchdogHarness(), [(100.0, make_deadline())]
    assert world.guard.enforce_deadlines(terms, 120.0) == 145.0
    assert world.done == []
    assert world.guard.enforce_deadlines(terms, 145.0) == 155.0
    assert world.guard.enforce_deadlines(terms, 150.0) == 155.0
    assert world.done == ["stop c"]
    assert world.guard.enforce_deadlines(terms, 155.0) == 155.0 + KILL_RECHECK_INTERVAL, (
        "the watchdog must recheck for surviving processes"
    )
    assert world.guard.enforce_deadlines(terms, 155.1) == NEVER
    assert world.done == ["stop c", "kill c", "kill c"]


def test_stop_signal_is_sent_again_if_renewed_lease_expires() -> None:
    world = WatchdogHarness()
    world.guard.enforce_deadlines([(100.0, make_deadline())], 146.0)
    assert world.guard.enforce_deadlines([(147.0, make_deadline())], 148.0) == 192.0
    world.guard.enforce_deadlines([(147.0, make_deadline())], 193.0)
    assert world.done == ["stop c", "stop c"]


def test_watchdog_kills_immediately_after_missing_the_deadline() -> None:
    world = WatchdogHarness()
    world.guard.enforce_deadlines(
        [(100.0, make_deadline()), (100.0, make_deadline("d", 500, 600)), (0.0, make_deadline("e"))], 400.0
    )
    assert world.done == ["kill c"]


def test_deadline_file_is_renewed_in_place(tmp_path: Path) -> None:
    terms = [make_deadline("c"), make_deadline("d", 1.5, 2.5)]
    assert read_deadlines(tmp_path) == []
    (tmp_path / DEADLINE_FILE).write_bytes(encode_deadlines([1.0, 2.0], terms))
    place = (tmp_path / DEADLINE_FILE).stat().st_ino
    write_lease_starts(tmp_path, [10.25, 0.0])
    assert read_deadlines(tmp_path) == [(10.25, terms[0]), (0.0, terms[1])]
    assert (tmp_path / DEADLINE_FILE).stat().st_ino == place


@pytest.mark.parametrize(
    "data",
    [b"", b"\x01", encode_deadlines([1.0], [make_deadline()])[:-3], encode_deadlines([1.0, 2.0], [make_deadline()])],
)
def test_corrupt_deadline_file_yields_no_deadlines(tmp_path: Path, data: bytes) -> None:
    (tmp_path / DEADLINE_FILE).write_bytes(data)
    assert read_deadlines(tmp_path) == []
