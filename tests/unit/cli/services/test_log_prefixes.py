"""Tests how the client prints a log stream."""

from collections.abc import Callable, Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.show.logs import LogPrefixer, stream_logs
from cli.show.tasks import IdToNameResolver
from cli.terminal import frames
from tests.unit.cli.fake import chunked_response, fake_daemon, frame

PrintLogs = Callable[..., None]


def message(node: str, text: str, stream: int = 1, *, before: str = "", details: str = "") -> bytes:
    return frame(stream, f"{before}com.docker.swarm.node.id={node}{details} {text}".encode())


@pytest.fixture
def print_logs(tmp_path: Path) -> Iterator[PrintLogs]:
    with fake_daemon(tmp_path, {}) as daemon:
        client = DaemonClient(Endpoint(daemon.url, path=daemon.url.removeprefix("unix://")))

        def run(*chunks: bytes, prefix: bool = True, details: bool = False, timestamps: bool = False) -> None:
            daemon.responses["GET /logs"] = chunked_response(*chunks)
            prefixer = LogPrefixer(IdToNameResolver(client, False), task_ids=True, trunc=True) if prefix else None
            stream_logs(client, "/logs", {"timestamps": timestamps}, prefixer, details=details)

        yield run


@pytest.mark.parametrize("size", [1, 5, 50, 1000])
def test_prefixes_widen_with_the_longest_source_so_far(
    print_logs: PrintLogs, capfd: pytest.CaptureFixture[str], size: int
) -> None:
    data = message("a", "one\n") + message("bbb", "größer\n", 2) + message("a", "\n") + message("a", " two\n")
    print_logs(*(data[start : start + size] for start in range(0, len(data), size)))
    assert capfd.readouterr() == ("@a    | one\n@a      | \n@a      |  two\n", "@bbb    | größer\n")


def test_unterminated_line_is_not_joined_with_another_tasks_line(
    print_logs: PrintLogs, capfd: pytest.CaptureFixture[str]
) -> None:
    print_logs(message("a", "done") + message("b", "next\n"))
    assert capfd.readouterr().out == "@a    | done\n@b    | next\n"


def test_timestamp_precedes_the_prefix_and_details_follow_it(
    print_logs: PrintLogs, capfd: pytest.CaptureFixture[str]
) -> None:
    print_logs(message("a", "one\n", before="TIME ", details=",env=x%2Cy"), details=True, timestamps=True)
    assert capfd.readouterr().out == "TIME @a    | env=x,y one\n"


def test_daemon_error_is_raised_after_the_lines_before_it(
    print_logs: PrintLogs, capfd: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(CliError, match="in stream: disk failed"):
        print_logs(message("a", "one\n") + frame(3, b"disk failed"))
    assert capfd.readouterr().out == "@a    | one\n"


@pytest.mark.parametrize("prefix", [True, False])
def test_consecutive_lines_of_a_stream_share_a_write(
    print_logs: PrintLogs, monkeypatch: pytest.MonkeyPatch, prefix: bool
) -> None:
    write_all = Mock()
    monkeypatch.setattr(frames, "write_all", write_all)
    print_logs(message("a", "x\n") * 20 + message("a", "y\n", 2) * 20 + message("a", "z\n"), prefix=prefix)
    writes = [(call.args[0], call.args[1].count(b"\n")) for call in write_all.call_args_list]
    assert writes == [(1, 20), (2, 20), (1, 1)]
