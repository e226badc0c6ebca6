"""Tests every OCI runtime through conmon: lifecycle, streams, limits, recovery and cleanup."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from common.errors import Conflict, NotFound, ShoalError
from tests.harness.bundles import RUNTIMES, RuntimeHarness, read_all, runtime_harness
from tests.harness.machine import cgroup_directories
from tests.harness.wait import eventually
from worker.runtime.base import ExitStatus
from worker.runtime.cgroups import Cgroup
from worker.runtime.conmon import ConmonRuntime
from worker.runtime.layout import OciBundleLayout
from worker.runtime.start_errors import CommandStartFailed

pytestmark = pytest.mark.parametrize("harness", RUNTIMES, indirect=True)
# Waits for the terminal size, because conmon applies a resize asynchronously.
WAIT_FOR_TTY_SIZE = 'until [ "$(stty size 2>&1)" = "{}" ]; do sleep 0.01; done; echo sized $(tty)'


@pytest.fixture
async def harness(request: pytest.FixtureRequest) -> AsyncIterator[RuntimeHarness]:
    async with runtime_harness(request.param) as instance:
        yield instance
    parent = instance.settings.cgroup_root
    directories = cgroup_directories(parent)
    leftover_cgroups = [path for directory in directories for path, _, _ in os.walk(directory)]
    assert leftover_cgroups == [], f"their processes: {Cgroup(parent).pids()}"


def with_resources(**resources: Any) -> Any:
    return lambda config: config["linux"]["resources"].update(resources)


async def test_output_and_exit_code(harness: RuntimeHarness) -> None:
    await harness.run("c", "sh", "-c", "echo out; echo err >&2; exit 3")
    exit = await harness.runtime.wait("c")
    assert (exit.code, exit.oom_killed) == (3, False)
    assert sorted(await harness.lines("c")) == [b"err\n", b"out\n"]


async def test_created_container_does_not_run_until_started(harness: RuntimeHarness) -> None:
    await harness.create("c", "echo", "hi")
    assert await harness.lines("c") == []
    streams = await harness.runtime.attach("c")
    await harness.runtime.start("c")
    assert await read_all(streams) == {1: b"hi\n", 2: b""}
    streams.close()


async def test_poststart_hooks_run(harness: RuntimeHarness, tmp_path: Path) -> None:
    # The hook must read its input. If it exits before crun has written the container's state, SIGPIPE kills crun.
    hooks = {"poststart": [{"path": "/usr/bin/tee", "args": ["tee", str(tmp_path / "ran")]}]}
    await harness.run("c", "sleep", "1000", change=lambda config: config.update(hooks=hooks))
    assert (tmp_path / "ran").exists()


async def test_start_fails_if_created_container_was_killed(harness: RuntimeHarness) -> None:
    await harness.create("c", "echo", "hi")
    await harness.runtime.kill("c", 9)
    await harness.runtime.wait("c")
    with pytest.raises(ShoalError, match="OCI runtime start failed"):
        await harness.runtime.start("c")


async def test_wait_supports_concurrent_and_repeated_calls(harness: RuntimeHarness) -> None:
    await harness.run("c", "sh", "-c", "exit 5")
    exits = await asyncio.gather(*(harness.runtime.wait("c") for _ in range(20)))
    assert {exit.code for exit in exits} == {5}
    assert await harness.runtime.wait("c") == exits[0]


async def test_stdin_is_forwarded_until_eof(harness: RuntimeHarness) -> None:
    await harness.create("c", "sh", "-c", "wc -c; exit 1", stdin=True, stdin_once=True)
    streams = await harness.runtime.attach("c")
    await harness.runtime.start("c")
    async with asyncio.TaskGroup() as group:
        output = group.create_task(read_all(streams))
        await streams.write(b"x" * 1_000_000)
        streams.close_stdin()
    assert output.result()[1].strip() == b"1000000"
    streams.close()


async def test_terminal_can_be_resized(harness: RuntimeHarness) -> None:
    await harness.create("c", "sh", "-c", WAIT_FOR_TTY_SIZE.format("33 77"), tty=True, stdin=True)
    streams = await harness.runtime.attach("c")
    await harness.runtime.start("c")
    harness.runtime.resize("c", 33, 77)
    output = await asyncio.wait_for(read_all(streams), 20)
    streams.close()
    assert output[1].endswith(b"sized /dev/pts/0\r\n")
    assert output[2] == b""


async def test_signals(harness: RuntimeHarness) -> None:
    await harness.run("c", "sh", "-c", "trap 'exit 7' USR1; echo ready; while :; do sleep 0.05; done")
    async for _ in harness.read_log("c", follow=True):
        break
    await harness.runtime.kill("c", signal.SIGUSR1)
    assert (await harness.runtime.wait("c")).code == 7
    with pytest.raises(Conflict, match="not running"):
        await harness.runtime.kill("c", signal.SIGKILL)


async def test_a_paused_container_can_be_killed(harness: RuntimeHarness) -> None:
    await harness.run("c", "sleep", "1000")
    Cgroup(f"{harness.settings.cgroup_root}/c").freeze()
    await harness.runtime.kill("c", signal.SIGKILL)
    assert (await harness.runtime.wait("c")).code == 137


async def test_oom_kill_is_reported(harness: RuntimeHarness) -> None:
    memory_limit = with_resources(memory={"limit": 20 << 20, "swap": 20 << 20})
    await harness.run("c", "dd", "if=/dev/zero", "of=/dev/null", "bs=200M", change=memory_limit)
    exit = await harness.runtime.wait("c")
    assert (exit.code, exit.oom_killed) == (137, True)


async def test_limits_can_be_updated_while_running(harness: RuntimeHarness) -> None:
    await harness.run("c", "sleep", "1000", change=with_resources(memory={"limit": 20 << 20}, pids={"limit": 10}))
    assert (await harness.runtime.stats("c"))["memory_stats"]["limit"] == 20 << 20
    await harness.runtime.update("c", {"memory": {"limit": 40 << 20}, "pids": {"limit": 20}})
    count = Cgroup(f"{harness.settings.cgroup_root}/c").controller_dir("pids") / "pids.current"
    await eventually(lambda: count.read_text() == "1\n")  # runc's threads count until it execs
    stats = await harness.runtime.stats("c")
    assert (stats["memory_stats"]["limit"], stats["pids_stats"]["limit"]) == (40 << 20, 20)
    assert stats["pids_stats"]["current"] == 1
    assert stats["cpu_stats"]["cpu_usage"]["total_usage"] > 0
    usage = await harness.runtime.resource_usage("c")
    assert usage.cpu >= stats["cpu_stats"]["cpu_usage"]["total_usage"]
    assert 0 < usage.memory < 40 << 20


async def test_pids_lists_all_processes(harness: RuntimeHarness) -> None:
    pid = await harness.run("c", "sh", "-c", "sleep 1000 & echo ready; wait")
    async for _ in harness.read_log("c", follow=True):
        break
    pids = await harness.runtime.pids("c")
    assert pid in pids
    assert len(pids) == 2
    await harness.runtime.kill("c", signal.SIGKILL, all=True)
    await harness.runtime.wait("c")


async def test_exec_has_streams_and_exit_code(harness: RuntimeHarness) -> None:
    await harness.run("c", "sleep", "1000")
    handle = await harness.runtime.exec(
        "c", harness.exec_spec("e", "sh", "-c", "cat; echo err >&2; exit 4", stdin=True)
    )
    await handle.streams.write(b"in\n")
    handle.streams.close_stdin()
    assert await read_all(handle.streams) == {1: b"in\n", 2: b"err\n"}
    handle.streams.close()
    assert await handle.wait() == 4
    assert list((harness.bundle("c") / "execs").iterdir()) == []


async def test_an_exec_with_a_terminal(harness: RuntimeHarness) -> None:
    await harness.run("c", "sleep", "1000")
    handle = await harness.runtime.exec(
        "c", harness.exec_spec("e", "sh", "-c", WAIT_FOR_TTY_SIZE.format("11 22"), tty=True, stdin=True)
    )
    handle.resize(11, 22)
    output = await asyncio.wait_for(read_all(handle.streams), 20)
    assert b"sized /dev/pts/" in output[1]
    handle.streams.close()
    assert await handle.wait() == 0


async def test_exec_is_killed_with_its_container(harness: RuntimeHarness) -> None:
    await harness.run("c", "sleep", "1000")
    handle = await harness.runtime.exec("c", harness.exec_spec("e", "sleep", "1000"))
    handle.streams.close()
    code: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    handle.on_exit(code.set_result)
    await harness.runtime.delete("c", force=True)
    assert await asyncio.wait_for(code, 30) == 137


@pytest.mark.parametrize("tty", [False, True])
@pytest.mark.parametrize(("command", "code"), [("nope", 127), ("/nope", 127), ("/etc", 126)])
async def test_unexecutable_command_fails_without_leaks(
    harness: RuntimeHarness, command: str, code: int, tty: bool
) -> None:
    with pytest.raises(CommandStartFailed) as failed:
        await harness.create("c", command, tty=tty)
    assert failed.value.exit_code == code
    assert not cgroup_directories(f"{harness.settings.cgroup_root}/c")
    assert list(harness.runtime.oci.root.iterdir()) == []
    with pytest.raises(NotFound):
        await harness.runtime.wait("c")
    await harness.run("d", "sleep", "1000")
    with pytest.raises(CommandStartFailed) as failed:
        await harness.runtime.exec("d", harness.exec_spec("e", command, tty=tty))
    assert failed.value.exit_code == code
    assert list((harness.bundle("d") / "execs").iterdir()) == []


async def test_bundle_can_be_reused(harness: RuntimeHarness) -> None:
    for number in range(3):
        await harness.run("c", "sh", "-c", f"echo {number}; exit {number}")
        assert (await harness.runtime.wait("c")).code == number
        await harness.runtime.delete("c")
        await harness.runtime.delete("c")
    assert await harness.lines("c") == [b"0\n", b"1\n", b"2\n"]


async def test_deleting_running_container_requires_force(harness: RuntimeHarness) -> None:
    pid = await harness.run("c", "sleep", "1000")
    with pytest.raises(Conflict, match="running"):
        await harness.runtime.delete("c")
    await harness.runtime.delete("c", force=True)
    assert not Path(f"/proc/{pid}").exists()


async def restarted_runtime(harness: RuntimeHarness) -> ConmonRuntime:
    """Return a new runtime on the same directories, as after a daemon restart."""
    runtime = ConmonRuntime(harness.settings)
    await runtime.start_up()
    return runtime


async def test_restarted_daemon_recovers_running_container(harness: RuntimeHarness) -> None:
    pid = await harness.run("c", "sh", "-c", "read x; echo $x; exit 9", stdin=True)
    runtime = await restarted_runtime(harness)
    assert await runtime.recover("c", harness.bundle("c")) == pid
    streams = await runtime.attach("c")
    await streams.write(b"again\n")
    assert (await read_all(streams))[1] == b"again\n"
    streams.close()
    assert (await runtime.wait("c")).code == 9
    await runtime.close()


async def test_restarted_daemon_recovers_exit_status(harness: RuntimeHarness) -> None:
    await harness.run("c", "sh", "-c", "exit 6")
    exit = await harness.runtime.wait("c")
    runtime = await restarted_runtime(harness)
    assert await runtime.recover("c", harness.bundle("c")) == exit
    await runtime.delete("c")
    await runtime.close()


async def test_recover_returns_none_for_container_that_never_ran(harness: RuntimeHarness) -> None:
    harness.bundle("c").mkdir(parents=True)
    assert await harness.runtime.recover("c", harness.bundle("c")) is None
    (harness.bundle("c") / "config.json").write_text("{}")
    assert await harness.runtime.recover("c", harness.bundle("c")) is None


async def test_container_is_killed_when_conmon_dies(harness: RuntimeHarness) -> None:
    pid = await harness.run("c", "sleep", "1000")
    os.kill(int((harness.bundle("c") / "conmon.pid").read_text()), signal.SIGKILL)
    exit = await asyncio.wait_for(harness.runtime.wait("c"), 30)
    assert exit.code == 137
    assert not Path(f"/proc/{pid}/exe").exists()


async def test_large_output_reaches_all_attached_clients(harness: RuntimeHarness) -> None:
    await harness.create("c", "seq", "1", "200000")
    attached = [await harness.runtime.attach("c") for _ in range(3)]
    await harness.runtime.start("c")
    outputs = await asyncio.gather(*map(read_all, attached))
    expected = b"".join(b"%d\n" % number for number in range(1, 200001))
    assert all(output[1] == expected for output in outputs)
    for streams in attached:
        streams.close()
    assert b"".join(await harness.lines("c")) == expected


async def test_start_waits_until_a_stalled_monitor_has_accepted_all_clients(harness: RuntimeHarness) -> None:
    await harness.create("c", "echo", "hi")
    monitor = OciBundleLayout("c", harness.bundle("c")).monitor_pid()
    os.kill(monitor, signal.SIGSTOP)
    try:
        attached = [await harness.runtime.attach("c") for _ in range(3)]
        start = asyncio.create_task(harness.runtime.start("c"))
        await harness.run("other", "true")  # takes longer than a start that does not wait
        await harness.runtime.wait("other")
    finally:
        os.kill(monitor, signal.SIGCONT)

    await start
    outputs = await asyncio.gather(*map(read_all, attached))
    for streams in attached:
        streams.close()
    assert outputs == [{1: b"hi\n", 2: b""}] * 3


async def test_attach_and_resize_fail_after_exit(harness: RuntimeHarness) -> None:
    await harness.run("c", "true")
    status: ExitStatus = await harness.runtime.wait("c")
    assert status.code == 0
    with pytest.raises(Conflict, match="the process has exited"):
        await harness.runtime.attach("c")
    with pytest.raises(Conflict, match="the process has exited"):
        harness.runtime.resize("c", 1, 1)
