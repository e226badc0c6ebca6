"""Tests that overlapping log streams print each line once."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.stack.watch.log_printer import TaskLogPrinter
from tests.unit.cli.fake import FakeDaemon, chunked_response, fake_daemon, frame

SERVICE = {"ID": "s", "Spec": {"TaskTemplate": {"ContainerSpec": {}}}}
FOLLOWED, REST = "GET /services/s/logs", "GET /tasks/a/logs"


def line(second: int, text: str, task: str = "a", stream: int = 1) -> bytes:
    return frame(stream, f"2026-01-02T15:04:0{second}.123456000Z com.docker.swarm.task.id={task} {text}".encode())


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[FakeDaemon]:
    with fake_daemon(tmp_path, {}) as fake:
        yield fake


@pytest.fixture
def printer(daemon: FakeDaemon) -> TaskLogPrinter:
    client = DaemonClient(Endpoint(daemon.url, path=daemon.url.removeprefix("unix://")))
    return TaskLogPrinter(client, None, 0, timestamps=False)


def test_rest_resumes_within_a_timestamp(
    daemon: FakeDaemon, printer: TaskLogPrinter, capfd: pytest.CaptureFixture[str]
) -> None:
    daemon.responses[FOLLOWED] = chunked_response(line(1, "one\n"), line(2, "two\n"), line(5, "other\n", task="b"))
    daemon.responses[REST] = chunked_response(line(2, "two\n"), line(2, "two\n"), line(3, "unterminated"))
    printer.follow_service(SERVICE)
    printer.print_rest_of_task(SERVICE, "a")
    assert capfd.readouterr().out == "one\ntwo\nother\ntwo\nunterminated\n"
    assert "04%3A02.123" in daemon.lines[-1]


def test_slower_followed_stream_repeats_nothing(
    daemon: FakeDaemon, printer: TaskLogPrinter, capfd: pytest.CaptureFixture[str]
) -> None:
    lines = [line(1, "one\n"), line(2, "two\n")]
    daemon.responses[REST] = chunked_response(*lines)
    daemon.responses[FOLLOWED] = chunked_response(*lines, line(3, "three\n"))
    printer.print_rest_of_task(SERVICE, "a")
    printer.follow_service(SERVICE)
    assert capfd.readouterr().out == "one\ntwo\nthree\n"


def test_lines_after_a_clock_change_are_printed(
    daemon: FakeDaemon, printer: TaskLogPrinter, capfd: pytest.CaptureFixture[str]
) -> None:
    daemon.responses[FOLLOWED] = chunked_response(line(5, "one\n"), line(1, "two\n"), line(2, "three\n", stream=2))
    printer.follow_service(SERVICE)
    assert capfd.readouterr() == ("one\ntwo\n", "three\n")
