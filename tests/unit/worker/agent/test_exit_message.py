"""Tests the log or health check excerpt that is included in a failed task's error."""

from datetime import UTC, datetime

import pytest

from tests.harness.tasks import FakeLog
from worker.agent.containers.exit_message import read_exit_message
from worker.engine.container.record import ContainerHealth, ContainerState, HealthProbeResult
from worker.engine.lifecycle.commands import MAX_SUMMARY_LENGTH
from worker.runtime.base import LogLine

NOW = datetime(2024, 5, 1, tzinfo=UTC)
NC_USAGE_OUTPUT = [
    "nc: invalid option -- 'k'\n",
    "BusyBox v1.36.1 ()\n",
    "\n",
    "Usage: nc [OPTIONS]\n",
    "\n",
    *["\t-x\tOption\n"] * 9,
]


def fake_log(*lines: str) -> FakeLog:
    return FakeLog([LogLine(0, 2, line.encode()) for line in lines])


@pytest.mark.parametrize(
    ("code", "lines", "message"),
    [
        (1, ["start\n", "a\n", "b\n", "no such table: users\n"], "a | b | no such table: users"),
        (1, ["\n", "  half a line"], "half a line"),
        (1, [], ""),
        (0, ["bye\n"], ""),
        (1, NC_USAGE_OUTPUT, "nc: invalid option -- 'k'"),
        (2, ["usage: tool [-h]\n", "tool: error: no -k\n"], "usage: tool [-h] | tool: error: no -k"),
        (1, ["begun\n", "usage of memory: 5 %\n", "no such table\n"], "begun | usage of memory: 5 % | no such table"),
    ],
)
async def test_exit_message_quotes_the_relevant_log_lines(code: int, lines: list[str], message: str) -> None:
    assert await read_exit_message(ContainerState(status="exited", exit_code=code), fake_log(*lines)) == message


@pytest.mark.parametrize(
    "line",
    [
        '{"msg":"exec container process (missing dynamic library?) `/run.sh`: No such file or directory"}\n',
        "exec /run.sh: no such file or directory\n",
        "env: can't execute 'sh\r': No such file or directory\n",
        "/usr/bin/env: 'bash\\r': No such file or directory\n",
    ],
)
async def test_script_with_crlf_line_endings_is_explained(line: str) -> None:
    message = await read_exit_message(ContainerState(status="exited", exit_code=1), fake_log(line))
    assert "(CRLF) line endings" in message
    assert "dos2unix" in message


async def test_long_exit_message_keeps_only_its_tail() -> None:
    message = await read_exit_message(ContainerState(status="exited", exit_code=1), fake_log("x" * 10_000 + "end\n"))
    assert len(message) == MAX_SUMMARY_LENGTH
    assert message.startswith("…")
    assert message.endswith("end")


async def test_unhealthy_container_reports_health_check_output() -> None:
    results = (
        HealthProbeResult(NOW, NOW, 1, "connection refused\n"),
        HealthProbeResult(NOW, NOW, -1, "cut off by the stop"),
    )
    health = ContainerHealth(status="unhealthy", log=results, last_output=results[0].output)
    for state in (
        ContainerState(status="running", health=health),
        ContainerState(status="exited", manually_stopped=True, health=health),
    ):
        assert await read_exit_message(state, fake_log("bye\n")) == "connection refused"
    assert (
        await read_exit_message(ContainerState(status="exited", exit_code=1, health=health), fake_log("bye\n")) == "bye"
    )
