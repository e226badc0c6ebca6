"""Tests that terminating an exec leaves nothing for the container's PID 1 to reap, with every OCI runtime."""

import signal
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.harness.bundles import RUNTIMES, RuntimeHarness, read_all, runtime_harness
from tests.harness.wait import eventually
from worker.runtime.cgroups import Cgroup
from worker.runtime.execs import ExecProcess

SCRIPTS = [
    "sleep 999",
    "sleep 999 || echo continued",
    "sleep 999 | cat | sleep 999; echo continued",
    "sh -c 'sh -c \"sleep 999; echo continued\"; echo continued'; echo continued",
    "while true; do sleep 999; echo continued; done",
    "sleep 999 & while true; do sh -c 'exit 2'; done",
    "result=$(sleep 999 | cat); echo continued",
    "sleep 999 & sleep 999 & wait; echo continued",
]


@pytest.fixture(params=RUNTIMES)
async def harness(request: pytest.FixtureRequest) -> AsyncIterator[RuntimeHarness]:
    async with runtime_harness(request.param) as instance:
        yield instance


def list_commands(init: int) -> list[bytes]:
    """Return the command lines in a container. That of a zombie is empty."""
    commands = []
    for path in Path(f"/proc/{init}/root/proc").glob("[0-9]*"):
        with suppress(OSError):
            commands.append((path / "cmdline").read_bytes().replace(b"\0", b" ").strip())
    return sorted(commands)


async def start_script(harness: RuntimeHarness, init: int, script: str) -> ExecProcess:
    process = await harness.runtime.exec("c", harness.exec_spec("e", "sh", "-c", script))
    await eventually(lambda: list_commands(init).count(b"sleep 999") == script.count("sleep 999"), timeout=120)
    return process


async def assert_terminated(process: ExecProcess, signum: int) -> None:
    output = await read_all(process.streams)
    process.streams.close()
    assert not output.get(1)
    assert await process.wait() == 128 + signum


@pytest.mark.parametrize(("method", "signum"), [("kill", signal.SIGKILL), ("hang_up", signal.SIGHUP)])
async def test_terminated_script_leaves_no_process(harness: RuntimeHarness, method: str, signum: int) -> None:
    init = await harness.run("c", "sleep", "1000")  # it never reaps, so whatever it inherits stays visible
    for script in SCRIPTS:
        process = await start_script(harness, init, script)
        getattr(process, method)()
        await assert_terminated(process, signum)
        assert list_commands(init) == [b"sleep 1000"], script


async def test_kill_in_a_paused_container_finishes_after_the_pause(harness: RuntimeHarness) -> None:
    init = await harness.run("c", "sleep", "1000")
    process = await start_script(harness, init, "sleep 999 || echo continued")
    assert not process.is_frozen()
    group = Cgroup(f"{harness.settings.cgroup_root}/c")
    group.freeze()
    assert process.is_frozen()

    process.kill()
    group.thaw()
    await assert_terminated(process, signal.SIGKILL)
    assert list_commands(init) == [b"sleep 1000"]


async def test_kill_includes_a_process_whose_parent_has_exited(harness: RuntimeHarness) -> None:
    init = await harness.run("c", "sleep", "1000")
    process = await start_script(harness, init, "(sleep 999 &); sleep 999")
    process.kill()
    await assert_terminated(process, signal.SIGKILL)
    await eventually(lambda: b"sleep 999" not in list_commands(init), timeout=120)


async def test_hangup_spares_a_process_that_ignores_it(harness: RuntimeHarness) -> None:
    init = await harness.run("c", "sleep", "1000")
    process = await start_script(harness, init, "(trap '' HUP; sleep 999) >/dev/null 2>&1 & sleep 999; true")
    process.hang_up()
    await assert_terminated(process, signal.SIGHUP)
    assert list_commands(init) == [b"sleep 1000", b"sleep 999"]


@pytest.mark.parametrize("command", [b"sleep 999", b"sh -ic 'sleep 999; true'"])
async def test_hangup_ends_a_shell_and_only_its_foreground_job(harness: RuntimeHarness, command: bytes) -> None:
    init = await harness.run("c", "sleep", "1000")
    process = await harness.runtime.exec("c", harness.exec_spec("e", "sh", tty=True, stdin=True))
    await process.streams.write(b"sleep 998 & " + command + b"\n")
    await eventually(lambda: {b"sleep 998", b"sleep 999"} <= {*list_commands(init)}, timeout=120)

    process.hang_up()
    await process.wait()
    process.streams.close()
    assert list_commands(init) == [b"sleep 1000", b"sleep 998"]
