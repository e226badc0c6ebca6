"""Tests large streams of exec and run, with stalled readers and killed peers, over a UNIX socket and over TLS."""

import os
import random
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any

import pytest

from tests.harness.certificates import CertificateAuthority
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.wait import until

pytestmark = pytest.mark.long

DATA = random.Random(1).randbytes(12_345_678)
DOCKER = ("docker",)
SHOAL = (sys.executable, "-m", "shoal")
LARGE_OUTPUT = "dd if=/dev/zero bs=1M count=64 2>/dev/null"  # more than all buffers on the way


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon(start=False) as node:
        ca = CertificateAuthority(node.directory / "pki")
        ca.issue("server", use="server")
        ca.issue("client", use="client")
        node.flags = (
            *("--hosts", node.url, "--hosts", "tcp://127.0.0.1:2376", "--tls-ca", str(ca.file)),
            *("--tls-cert", str(ca.directory / "server.pem"), "--tls-key", str(ca.directory / "server-key.pem")),
        )
        node.start()
        node.docker("load", "-i", str(busybox_archive()))
        yield node
        assert "Traceback" not in node.tail(1000)


@pytest.fixture(params=["unix", "tls"])
def address(request: pytest.FixtureRequest, shoald: Daemon) -> tuple[str, ...]:
    """Return the flags with which a client connects."""
    if request.param == "unix":
        return ("-H", shoald.url)
    pki = shoald.directory / "pki"
    files = (f"--tlscacert={pki}/ca.pem", f"--tlscert={pki}/client.pem", f"--tlskey={pki}/client-key.pem")
    return ("-H", "tcp://127.0.0.1:2376", "--tlsverify", *files)


@pytest.fixture(autouse=True)
def box(shoald: Daemon) -> Iterator[None]:
    shoald.launch("box", "sleep", "1000", NetworkMode="none")
    yield
    shoald.remove_all_containers()


@contextmanager
def client(
    shoald: Daemon, *command: str, stdin: int | IO[Any] = subprocess.DEVNULL
) -> Iterator[subprocess.Popen[bytes]]:
    """Start a client whose output nothing reads yet, and kill it after the block."""
    with subprocess.Popen(
        shoald.inside(*command), stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE, cwd=REPO
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def has_file(shoald: Daemon, path: str) -> bool:
    return shoald.status(f"/containers/box/archive?path={path}", "HEAD") == 200


def relay_resources(shoald: Daemon) -> list[str]:
    """Return the daemon's pipes and child shells. A relay thread always holds a pipe."""
    assert shoald.process is not None
    proc = Path(f"/proc/{shoald.process.pid}")
    found = []
    for link in (proc / "fd").iterdir():
        with suppress(FileNotFoundError):
            if (target := os.readlink(link)).startswith("pipe:"):
                found.append(target)
    for child in (proc / f"task/{shoald.process.pid}/children").read_text().split():
        with suppress(FileNotFoundError, ProcessLookupError):
            if Path(f"/proc/{child}/comm").read_text() == "sh\n":
                found.append(f"sh {child}")
    return found


@pytest.fixture
def wait_for_release(shoald: Daemon, box: None) -> Callable[[], object]:
    before = set(relay_resources(shoald))
    return lambda: until(
        lambda: set(relay_resources(shoald)) <= before, lambda: f"{relay_resources(shoald)} are released"
    )


def wait_until_blocked_on_pipe(shoald: Daemon, name: str) -> None:
    def is_blocked() -> bool:
        top = shoald.call_api("/containers/box/top", ps_args="-eo pid,wchan:30,comm")
        return any("pipe_write" in wchan and command == name for _, wchan, command in top["Processes"])

    until(is_blocked, f"{name} waits for its reader")


@pytest.mark.parametrize("program", [DOCKER, SHOAL], ids=["docker", "shoal"])
@pytest.mark.parametrize(
    "verb", [("exec", "-i", "box"), ("run", "-i", "--rm", "--log-driver=none", "busybox")], ids=["exec", "run"]
)
def test_data_passes_intact_in_both_directions(
    shoald: Daemon,
    program: tuple[str, ...],
    address: tuple[str, ...],
    verb: tuple[str, ...],
    wait_for_release: Callable[[], object],
) -> None:
    script = "cat >/tmp/data; cat /tmp/data >&2 & cat /tmp/data; wait; exit 3"
    with client(shoald, *program, *address, *verb, "sh", "-c", script, stdin=subprocess.PIPE) as process:
        out, errors = process.communicate(DATA, timeout=120)
    assert (process.returncode, len(out), len(errors)) == (3, len(DATA), len(DATA))
    assert out == errors == DATA
    wait_for_release()


def test_stalled_reader_blocks_its_exec_and_loses_nothing(shoald: Daemon, address: tuple[str, ...]) -> None:
    with client(shoald, *DOCKER, *address, "exec", "box", "sh", "-c", f"{LARGE_OUTPUT}; touch /done") as process:
        wait_until_blocked_on_pipe(shoald, "dd")
        assert not has_file(shoald, "/done")
        out, _ = process.communicate(timeout=120)
    assert (process.returncode, len(out)) == (0, 64 << 20)


def test_stalled_reader_does_not_delay_the_containers_removal(
    shoald: Daemon, wait_for_release: Callable[[], object]
) -> None:
    with client(
        shoald, *DOCKER, "-H", shoald.url, "exec", "box", "sh", "-c", "exec dd if=/dev/zero bs=1M >&2"
    ) as process:
        wait_until_blocked_on_pipe(shoald, "dd")
        shoald.remove_containers("box")
        process.communicate(timeout=120)
    assert process.returncode != 0
    wait_for_release()


def test_exec_continues_after_its_stalled_client_is_killed(
    shoald: Daemon, address: tuple[str, ...], wait_for_release: Callable[[], object]
) -> None:
    with client(shoald, *DOCKER, *address, "exec", "box", "sh", "-c", f"{LARGE_OUTPUT} && touch /done"):
        wait_until_blocked_on_pipe(shoald, "dd")
    until(lambda: has_file(shoald, "/done"), "the command has written all of its output")
    wait_for_release()


@pytest.mark.parametrize("verb", [("exec", "-i", "box"), ("run", "-i", "busybox")], ids=["exec", "run"])
def test_killed_writer_is_released_although_its_input_is_not_read(
    shoald: Daemon, verb: tuple[str, ...], wait_for_release: Callable[[], object]
) -> None:
    command = (*DOCKER, "-H", shoald.url, *verb, "sh", "-c", "head -c 1000000 >/dev/null; echo read; exec sleep 1000")
    with open("/dev/zero", "rb") as zeros, client(shoald, *command, stdin=zeros) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"read\n"
    if verb[0] == "exec":
        shoald.remove_containers("box")  # the drainer lives as long as the command
    wait_for_release()


def test_output_arrives_after_the_process_has_closed_its_input(shoald: Daemon, address: tuple[str, ...]) -> None:
    command = (*DOCKER, *address, "exec", "-i", "box", "sh", "-c", f"exec <&-; {LARGE_OUTPUT}")
    with client(shoald, *command, stdin=subprocess.PIPE) as process:
        out, _ = process.communicate(DATA, timeout=120)
    assert (process.returncode, len(out)) == (0, 64 << 20)


def test_exec_ends_although_a_background_process_holds_its_output(
    shoald: Daemon, wait_for_release: Callable[[], object]
) -> None:
    assert shoald.docker("exec", "box", "sh", "-c", "sleep 1000 & echo started") == "started\n"
    wait_for_release()


def test_other_user_can_reopen_its_streams(shoald: Daemon) -> None:
    script = "cat /dev/stdin >/dev/stdout; echo err >/dev/stderr"
    result = shoald.docker_result("exec", "-i", "-u", "1000", "box", "sh", "-c", script, stdin="in\n")
    assert (result.returncode, result.stdout, result.stderr) == (0, "in\n", "err\n")


@pytest.mark.parametrize("stop", [Daemon.kill, Daemon.stop], ids=["killed", "stopped"])
def test_exec_continues_and_its_client_fails_when_the_daemon_exits(
    shoald: Daemon, stop: Callable[[Daemon], object]
) -> None:
    root = Path(f"/proc/{shoald.call_api('/containers/box/json')['State']['Pid']}/root")
    script = f"{LARGE_OUTPUT} && dd if=/dev/zero bs=1M count=8 >&2 && touch /done"
    with client(shoald, *DOCKER, "-H", shoald.url, "exec", "box", "sh", "-c", script) as process:
        wait_until_blocked_on_pipe(shoald, "dd")
        try:
            stop(shoald)
            until((root / "done").exists, "the command has finished without a daemon")
        finally:
            shoald.start()
        out, _ = process.communicate(timeout=120)
    assert len(out) < 64 << 20
    assert process.returncode != 0
