"""Tests how `shoal up` waits for changes to its stack."""

import socket
import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from cli.api.errors import ApiError
from cli.stack.watch.changes import StackWatch

FOREVER = 3600.0  # seconds


@pytest.fixture
def sleeps(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    recorded: list[float] = []
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    monkeypatch.setattr(time, "sleep", recorded.append)
    return recorded


def test_wait_ends_with_a_change_and_reopens_a_closed_stream(sleeps: list[float]) -> None:
    managers = []

    def open_stream(*_, query):
        assert query == {"stack": "shop"}
        ours, theirs = socket.socketpair()
        managers.append(theirs)
        return SimpleNamespace(connection=SimpleNamespace(sock=ours), close=ours.close)

    with closing(StackWatch(SimpleNamespace(clock=time, stream=open_stream), "shop")) as watch:
        watch.wait_for_change(FOREVER)
        managers[0].sendall(b"change")
        watch.wait_for_change(FOREVER)
        watch.wait_for_change(0)
        assert (len(managers), sleeps) == (1, [])
        managers[0].close()
        watch.wait_for_change(FOREVER)
        watch.wait_for_change(FOREVER)
        assert (len(managers), sleeps) == (2, [FOREVER])
    with managers[1]:
        assert managers[1].recv(1) == b""


def test_wait_takes_its_full_time_if_the_daemon_has_no_watch_stream(sleeps: list[float]) -> None:
    def reject(*_, **__):
        raise ApiError(404, "page not found")

    StackWatch(SimpleNamespace(clock=time, stream=reject), "shop").wait_for_change(1)
    assert sleeps == [1]
