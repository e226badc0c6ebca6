"""The watchdog sends each container its stop signal at the first deadline and kills its cgroup at the second, without help from
the daemon.
"""

from pathlib import Path

import pytest

from worker.storage.fencing.deadline_file import (
    DEADLINE_FILE,
    FencingDeadline,
    encode_fencing_deadlines,
    read_fencing_deadlines,
    write_lease_start_times,
)
from worker.storage.fencing.guard import KILL_RECHECK_INTERVAL, FencingWatchdog

NEVER = float("inf")


def make_deadline(name: str = "c", stop_after: float = 45, kill_after: float = 55) -> FencingDeadline:
    return FencingDeadline(
        stop_after, kill_after, 15, f"/run/{name}/pid", f"/cgroup/{name}", f"/cgroup/{name}/cgroup.freeze"
    )


class WatchdogHarness:
    def __init__(self) -> None:
        self.alive = {"/cgroup/c", "/cgroup/d"}
        self.actions: list[str] = []
        self.watchdog = FencingWatchdog(
            lambda deadline: self.actions.append(f"stop {deadline.cgroup[-1]}"), self.kill_cgroup
        )

    def kill_cgroup(self, deadline: FencingDeadline) -> bool:
        self.actions.append(f"kill {deadline.cgroup[-1]}")
        was_alive = deadline.cgroup in self.alive
        self.alive.discard(deadline.cgroup)
        return was_alive


def test_container_is_signaled_once_and_killed_at_its_deadlines() -> None:
    harness, deadlines = WatchdogHarness(), [(100.0, make_deadline())]
    assert harness.watchdog.enforce_deadlines(deadlines, 120.0) == 145.0
    assert harness.actions == []
    assert harness.watchdog.enforce_deadlines(deadlines, 145.0) == 155.0
    assert harness.watchdog.enforce_deadlines(deadlines, 150.0) == 155.0
    assert harness.actions == ["stop c"]
    assert harness.watchdog.enforce_deadlines(deadlines, 155.0) == 155.0 + KILL_RECHECK_INTERVAL, (
        "the watchdog must recheck for surviving processes"
    )
    assert harness.watchdog.enforce_deadlines(deadlines, 155.1) == NEVER
    assert harness.actions == ["stop c", "kill c", "kill c"]


def test_stop_signal_is_sent_again_if_renewed_lease_expires() -> None:
    harness = WatchdogHarness()
    harness.watchdog.enforce_deadlines([(100.0, make_deadline())], 146.0)
    assert harness.watchdog.enforce_deadlines([(147.0, make_deadline())], 148.0) == 192.0
    harness.watchdog.enforce_deadlines([(147.0, make_deadline())], 193.0)
    assert harness.actions == ["stop c", "stop c"]


def test_watchdog_kills_immediately_after_missing_the_deadline() -> None:
    harness = WatchdogHarness()
    harness.watchdog.enforce_deadlines(
        [(100.0, make_deadline()), (100.0, make_deadline("d", 500, 600)), (0.0, make_deadline("e"))], 400.0
    )
    assert harness.actions == ["kill c"]


def test_deadline_file_is_renewed_in_place(tmp_path: Path) -> None:
    deadlines = [make_deadline("c"), make_deadline("d", 1.5, 2.5)]
    assert read_fencing_deadlines(tmp_path) == []
    (tmp_path / DEADLINE_FILE).write_bytes(encode_fencing_deadlines([1.0, 2.0], deadlines))
    inode = (tmp_path / DEADLINE_FILE).stat().st_ino
    write_lease_start_times(tmp_path, [10.25, 0.0])
    assert read_fencing_deadlines(tmp_path) == [(10.25, deadlines[0]), (0.0, deadlines[1])]
    assert (tmp_path / DEADLINE_FILE).stat().st_ino == inode


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\x01",
        encode_fencing_deadlines([1.0], [make_deadline()])[:-3],
        encode_fencing_deadlines([1.0, 2.0], [make_deadline()]),
    ],
)
def test_corrupt_deadline_file_yields_no_deadlines(tmp_path: Path, data: bytes) -> None:
    (tmp_path / DEADLINE_FILE).write_bytes(data)
    assert read_fencing_deadlines(tmp_path) == []
