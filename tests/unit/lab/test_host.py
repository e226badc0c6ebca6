"""Tests waiting for a lab host's daemon."""

from types import SimpleNamespace
from typing import Any

import pytest

from examples.lab import host, processes
from examples.lab.host import Host
from examples.lab.layout import LabError


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    now = [100.0]
    time = SimpleNamespace(monotonic=lambda: now[0], sleep=lambda seconds: now.__setitem__(0, now[0] + seconds))
    monkeypatch.setattr(host, "time", time)
    monkeypatch.setattr(processes, "time", time)
    return now


class SlowHost(Host):
    """Fakes a host whose daemon responds from the fifth ping on. Each ping takes one second."""

    def __init__(self, clock: list[float], alive: list[bool]) -> None:
        self.name, self._clock, self._alive, self._pings = "one", clock, alive, 0

    @property
    def shoald(self) -> Any:
        return self._alive.pop(0) if len(self._alive) > 1 else self._alive[0] or None

    def answers(self) -> bool:
        self._clock[0] += 1
        self._pings += 1
        return self._alive[-1] and self._pings >= 5

    def tail(self, lines: int = 20) -> str:
        return "the end"


def test_forked_child_before_exec_is_not_mistaken_for_the_daemon() -> None:
    """After PID wraparound, the child can have a lower PID than its parent."""

    class Same(processes.Process, frozen=True):
        def cmdline(self) -> list[str]:
            return ["python", "-m", "shoal", "daemon"]

    lab_host = object.__new__(Host)
    lab_host.group = SimpleNamespace(direct_processes=lambda: [Same(7, 2000), Same(30_000, 1000)])
    daemon = lab_host.shoald
    assert daemon is not None
    assert daemon.pid == 30_000


def test_slow_daemon_is_not_treated_as_exited(clock: list[float]) -> None:
    SlowHost(clock, [True]).wait()


def test_daemon_exit_is_reported_with_log_tail(clock: list[float]) -> None:
    with pytest.raises(LabError, match="shoald exited on one; last log lines:\nthe end"):
        SlowHost(clock, [True, False]).wait()
