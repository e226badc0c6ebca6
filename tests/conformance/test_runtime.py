"""Tests every OCI runtime through conmon: lifecycle, streams, limits, recovery and cleanup."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from common.errors import Conflict, NotFound, ShoalError
from tests.harness.bundles import RuntimeHarness, installed_runtimes, read_all, runtime_harness
from tests.harness.wait import eventually
from worker.runtime.base import ExitStatus
from worker.runtime.cgroups import Cgroup, cgroup_hierarchies
from worker.runtime.conmon import ConmonRuntime
from worker.runtime.start_errors import StartFailed

pytestmark = pytest.mark.parametrize("shop", installed_runtimes(), indirect=True)
# Waits for the terminal size, because conmon applies a resize asynchronously.
WAIT_FOR_TTY_SIZE = 'until [ "$(stty size 2>&1)" = "{}" ]; do sleep 0.01; done; echo sized $(tty)'


@pytest.fixture
async def shop(request: pytest.FixtureRequest) -> AsyncIterator[RuntimeHarness]:
    async with runtime_harness(request.param) as made:
        yield made
    left = [
        mount
        for mount in cgroup_hierarchies().mount_points()
        if (mount / made.settings.cgroup_root.lstrip("/")).exists()
    ]
    assert left == []


def with_resources(**resources: Any) -> Any:
    return lambda config: config["linux"]["resources"].update(resources)


async def test_output_and_exit_code(shop: RuntimeHarness) -> None:
    await shop.run("c", "sh", "-c", "echo out; echo err >&2; exit 3")
    exit = await shop.runtime.wait("c")
    assert (exit.code, exit.oom_killed) == (3, False)
    assert sorted(await shop.lines("c")) == [b"err\n", b"out\n"]


async def test_created_container_does_not_run_until_started(shop: RuntimeHarness) -> None:
    await shop.create("c", "echo", "hi")
    assert await shop.lines("c") == []
    streams = await shop.runtime.attach("c")
    await shop.runtime.start("c")
    assert await read_all(streams) == {1: b"hi\n", 2: b""}
    streams.close()


async def test_poststart_hooks_run(shop: RuntimeHarness, tmp_path: Path) -> None:
    hooks = {"poststart": [{"path": "/bin/touch", "args": ["touch", str(tmp_path / "ran")]}]}
    await shop.run("c", "sleep", "1000", change=lambda config: config.update(hooks=hooks))
    assert (tmp_path / "ran").exists()


async def test_start_fails_if_created_container_was_killed(shop: RuntimeHarness) -> None:
    await shop.create("c", "echo", "hi")
    await shop.runtime.kill("c", 9)
    await shop.runtime.wait("c")
    with pytest.raises(ShoalError, match="OCI runtime start failed"):
        await shop.runtime.start("c")


async def test_wait_supports_concurrent_and_repeated_calls(shop: RuntimeHarness) -> None:
    await shop.run("c", "sh", "-c", "exit 5")
    exits = await asyncio.gather(*(shop.runtime.wait("c") for _ in range(20)))
    assert {exit.code for exit in exits} == {5}
    assert await shop.runtime.wait("c") == exits[0]


async def test_stdin_is_forwarded_until_eof(shop: RuntimeHarness) -> None:
    await shop.create("c", "sh", "-c", "wc -c; exit 1", stdin=True, stdin_once=True)
    streams = await shop.runtime.attach("c")
    await shop.runtime.start("c")
    async with asyncio.TaskGroup() as group:
        output = group.create_task(read_all(streams))
        await streams.write(b"x" * 1_000_000)
        streams.close_stdin()
    assert output.result()[1].strip() == b"1000000"
    streams.close()


async def test_terminal_can_be_resized(shop: RuntimeHarness) -> None:
    await shop.create("c", "sh", "-c", WAIT_FOR_TTY_SIZE.format("33 77"), tty=True, stdin=True)
    streams = await shop.runtime.attach("c")
    await shop.runtime.start("c")
    shop.runtime.resize("c", 33, 77)
    output = await asyncio.wait_for(read_all(streams), 20)
    streams.close()
    assert output[1].endswith(b"sized /dev/pts/0\r\n")
    assert output[2] == b""


async def test_signals(shop: RuntimeHarness) -> None:
    await shop.run("c", "sh", "-c", "trap 'exit 7' USR1; echo ready; while :; do sleep 0.05; done")
    async for _ in shop.runtime.log("c", shop.log("c")).read(follow=True):
        break
    await shop.runtime.kill("c", signal.SIGUSR1)
    assert (await shop.runtime.wait("c")).code == 7
    with pytest.raises(Conflict, match="not running"):
        await shop.runtime.kill("c", signal.SIGKILL)
    with pytest.raises(Conflict, match="not running"):
        await shop.runtime.pause("c")


async def test_a_paused_container_can_be_killed(shop: RuntimeHarness) -> None:
    await shop.run("c", "sleep", "1000")
    await shop.runtime.pause("c")
    assert Cgroup(f"{shop.settings.cgroup_root}/c").is_freeze_requested()
    await shop.runtime.kill("c", signal.SIGKILL)
    assert (await shop.runtime.wait("c")).code == 137


async def test_pause_and_resume(shop: RuntimeHarness) -> None:
    await shop.run("c", "sh", "-c", "read x; echo done", stdin=True)
    await shop.runtime.pause("c")
    await shop.runtime.resume("c")
    assert not Cgroup(f"{shop.settings.cgroup_root}/c").is_freeze_requested()
    streams = await shop.runtime.attach("c")
    await streams.write(b"\n")
    assert (await read_all(streams))[1] == b"done\n"
    streams.close()


async def test_oom_kill_is_reported(shop: RuntimeHarness) -> None:
    hungry = with_resources(memory={"limit": 20 << 20, "swap": 20 << 20})
    await shop.run("c", "dd", "if=/dev/zero", "of=/dev/null", "bs=200M", change=hungry)
    exit = await shop.runtime.wait("c")
    assert (exit.code, exit.oom_killed) == (137, True)


async def test_limits_can_be_updated_while_running(shop: RuntimeHarness) -> None:
    await shop.run("c", "sleep", "1000", change=with_resources(memory={"limit": 20 << 20}, pids={"limit": 10}))
    assert (await shop.runtime.stats("c"))["memory_stats"]["limit"] == 20 << 20
    await shop.runtime.update("c", {"memory": {"limit": 40 << 20}, "pids": {"limit": 20}})
    count = Cgroup(f"{shop.settings.cgroup_root}/c").controller_dir("pids") / "pids.current"
    await eventually(lambda: count.read_text() == "1\n")  # runc's threads count until it execs
    got = await shop.runtime.stats("c")
    assert (got["memory_stats"]["limit"], got["pids_stats"]["limit"]) == (40 << 20, 20)
    assert got["pids_stats"]["current"] == 1
    assert got["cpu_stats"]["cpu_usage"]["total_usage"] > 0
    used = await shop.runtime.resource_usage("c")
    assert used.cpu >= got["cpu_stats"]["cpu_usage"]["total_usage"]
    assert 0 < used.memory < 40 << 20


async def test_pids_lists_all_processes(shop: RuntimeHarness) -> None:
    pid = await shop.run("c", "sh", "-c", "sleep 1000 & echo ready; wait")
    async for _ in shop.runtime.log("c", shop.log("c")).read(follow=True):
        break
    pids = await shop.runtime.pids("c")
    assert pid in pids
    assert len(pids) == 2
    await shop.runtime.kill("c", signal.SIGKILL, all=True)
    await shop.runtime.wait("c")


async def test_exec_has_streams_and_exit_code(shop: RuntimeHarness) -> None:
    await shop.run("c", "sleep", "1000")
    handle = await shop.runtime.exec("c", shop.exec_spec("e", "sh", "-c", "cat; echo err >&2; exit 4", stdin=True))
    await handle.streams.write(b"in\n")
    handle.streams.close_stdin()
    assert await read_all(handle.streams) == {1: b"in\n", 2: b"err\n"}
    handle.streams.close()
    assert await handle.wait() == 4
    assert list((shop.bundle("c") / "execs").iterdir()) == []


async def test_an_exec_with_a_terminal(shop: RuntimeHarness) -> None:
    await shop.run("c", "sleep", "1000")
    handle = await shop.runtime.exec(
        "c", shop.exec_spec("e", "sh", "-c", WAIT_FOR_TTY_SIZE.format("11 22"), tty=True, stdin=True)
    )
    handle.resize(11, 22)
    output = await asyncio.wait_for(read_all(handle.streams), 20)
    assert b"sized /dev/pts/" in output[1]
    handle.streams.close()
    assert await handle.wait() == 0


async def test_exec_is_killed_with_its_container(shop: RuntimeHarness) -> None:
    await shop.run("c", "sleep", "1000")
    handle = await shop.runtime.exec("c", shop.exec_spec("e", "sleep", "1000"))
    handle.streams.close()
    code: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    handle.on_exit(code.set_result)
    await shop.runtime.delete("c", force=True)
    assert await asyncio.wait_for(code, 30) == 137


@pytest.mark.parametrize("tty", [False, True])
@pytest.mark.parametrize(("command", "code"), [("nope", 127), ("/nope", 127), ("/etc", 126)])
async def test_unexecutable_command_fails_without_leaks(
    shop: RuntimeHarness, command: str, code: int, tty: bool
) -> None:
    with pytest.raises(StartFailed) as failed:
        await shop.create("c", command, tty=tty)
    assert failed.value.exit_code == code
    assert not any(
        (mount / f"{shop.settings.cgroup_root[1:]}/c").exists() for mount in cgroup_hierarchies().mount_points()
    )
    assert list(shop.runtime.oci.root.iterdir()) == []
    with pytest.raises(NotFound):
        await shop.runtime.wait("c")
    await shop.run("d", "sleep", "1000")
    with pytest.raises(StartFailed) as failed:
        await shop.runtime.exec("d", shop.exec_spec("e", command, tty=tty))
    assert failed.value.exit_code == code
    assert list((shop.bundle("d") / "execs").iterdir()) == []


async def test_bundle_can_be_reused(shop: RuntimeHarness) -> None:
    for number in range(3):
        await shop.run("c", "sh", "-c", f"echo {number}; exit {number}")
        assert (await shop.runtime.wait("c")).code == number
        await shop.runtime.delete("c")
        await shop.runtime.delete("c")
    assert await shop.lines("c") == [b"0\n", b"1\n", b"2\n"]


async def test_deleting_running_container_requires_force(shop: RuntimeHarness) -> None:
    pid = await shop.run("c", "sleep", "1000")
    with pytest.raises(Conflict, match="running"):
        await shop.runtime.delete("c")
    await shop.runtime.delete("c", force=True)
    assert not Path(f"/proc/{pid}").exists()


async def restarted_runtime(shop: RuntimeHarness) -> ConmonRuntime:
    """Return a new runtime on the same directories, as after a daemon restart."""
    runtime = ConmonRuntime(shop.settings)
    await runtime.start_up()
    return runtime


async def test_restarted_daemon_recovers_running_container(shop: RuntimeHarness) -> None:
    pid = await shop.run("c", "sh", "-c", "read x; echo $x; exit 9", stdin=True)
    runtime = await restarted_runtime(shop)
    assert await runtime.recover("c", shop.bundle("c")) == pid
    streams = await runtime.attach("c")
    await streams.write(b"again\n")
    assert (await read_all(streams))[1] == b"again\n"
    streams.close()
    assert (await runtime.wait("c")).code == 9
    await runtime.close()


async def test_restarted_daemon_recovers_exit_status(shop: RuntimeHarness) -> None:
    await shop.run("c", "sh", "-c", "exit 6")
    exit = await shop.runtime.wait("c")
    runtime = await restarted_runtime(shop)
    assert await runtime.recover("c", shop.bundle("c")) == exit
    await runtime.delete("c")
    await runtime.close()


async def test_recover_returns_none_for_container_that_never_ran(shop: RuntimeHarness) -> None:
    shop.bundle("c").mkdir(parents=True)
    assert await shop.runtime.recover("c", shop.bundle("c")) is None
    (shop.bundle("c") / "config.json").write_text("{}")
    assert await shop.runtime.recover("c", shop.bundle("c")) is None


async def test_container_is_killed_when_conmon_dies(shop: RuntimeHarness) -> None:
    pid = await shop.run("c", "sleep", "1000")
    os.kill(int((shop.bundle("c") / "conmon.pid").read_text()), signal.SIGKILL)
    exit = await asyncio.wait_for(shop.runtime.wait("c"), 30)
    assert exit.code == 137
    assert not Path(f"/proc/{pid}/exe").exists()


async def test_large_output_reaches_all_attached_clients(shop: RuntimeHarness) -> None:
    await shop.create("c", "seq", "1", "200000")
    attached = [await shop.runtime.attach("c") for _ in range(3)]
    await shop.runtime.start("c")
    outputs = await asyncio.gather(*map(read_all, attached))
    expected = b"".join(b"%d\n" % number for number in range(1, 200001))
    assert all(output[1] == expected for output in outputs)
    for streams in attached:
        streams.close()
    assert b"".join(await shop.lines("c")) == expected


async def test_attach_and_resize_fail_after_exit(shop: RuntimeHarness) -> None:
    await shop.run("c", "true")
    ended: ExitStatus = await shop.runtime.wait("c")
    assert ended.code == 0
    with pytest.raises(Conflict, match="ended"):
        await shop.runtime.attach("c")
    with pytest.raises(Conflict, match="ended"):
        shop.runtime.resize("c", 1, 1)
