"""Gives each column a daemon, a registry and a working directory, and runs commands there.

Commands run in the network namespace of the seat's daemon, and have these variables:

    IN       the directory of the area's inputs
    IMAGE    busybox in the seat's registry, for services; containers use the local name `busybox`
    CLIENT   the column's client, `docker` or `shoal`
    SOCKET   the daemon's socket, which both clients use by default
    ADDRESS  the daemon's IP address
    SECOND   the URL of the second daemon, if the area has one
    PYTHON   the interpreter of Shoal's client
"""

from __future__ import annotations

import fcntl
import os
import re
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from string import Template
from typing import IO

from bench.daemons import run_shoald
from bench.everyday.checks import ANY, Bytes, Check, Output
from bench.everyday.table import TIME_LIMIT, Area, Column
from tests.harness.cluster import is_manager
from tests.harness.daemon import Daemon, daemon
from tests.harness.docker_engine import docker_engine
from tests.harness.images import busybox_archive
from tests.harness.machine import run_in_netns
from tests.harness.plugins import PLUGINS
from tests.harness.registry import docker_registry
from tests.harness.wait import until

REGISTRY_PORT = 5001
REGISTRY = f"localhost:{REGISTRY_PORT}"
BUILT_IN_REGISTRY = "localhost:5000"
SERVICE_IMAGE = f"{REGISTRY}/busybox"
_STEP_TIME_LIMIT = 600.0  # seconds
_PIPE_SIZE = 1 << 20
_OUTPUT_POLL_INTERVAL = 0.002  # seconds


class CommandFailed(Exception):
    """A command failed, or its output was wrong."""


class CommandTimedOut(CommandFailed):
    """A command was killed at its time limit."""


@dataclass(frozen=True)
class Seat:
    netns: Path
    directory: Path
    variables: dict[str, str]

    def run_script(self, script: str) -> None:
        self._run(["bash", "-ec", script], ANY, "", _STEP_TIME_LIMIT, is_endless=False)

    def time_command(
        self, command: str, check: Check, stdin: str = "", limit: float = TIME_LIMIT, *, is_endless: bool = False
    ) -> float:
        """Return the seconds that a row's command takes. `check` applies to the output of its last part."""
        *first_parts, last_part = (self._expand(part) for part in command.split(" && "))
        seconds = sum(self._run(words, ANY, "", limit, is_endless=False) for words in first_parts)
        return seconds + self._run(last_part, check, stdin, limit, is_endless=is_endless)

    def _expand(self, command: str) -> list[str]:
        words = []
        for word in shlex.split(Template(command).safe_substitute(self.variables)):
            if reference := re.fullmatch(r"@(\w+)(.*)", word):
                file, suffix = reference.groups()
                words += [item + suffix for item in (self.directory / file).read_text().split()]
            else:
                words.append(word)
        return words

    def _run(self, words: list[str], check: Check, stdin: str, limit: float, *, is_endless: bool) -> float:
        stdin_path = self.directory / Template(stdin or os.devnull).substitute(self.variables)
        with stdin_path.open("rb") as source, _memory_file() as stdout, _memory_file() as stderr:
            command = _Command(words, check, limit, is_endless, source, stdout, stderr)
            return run_in_netns(self.netns, partial(command.run, self))


@dataclass(frozen=True)
class _Command:
    """Runs one process. Its output goes to files in memory, or to a pipe if only its size matters."""

    words: list[str]
    check: Check
    limit: float
    is_endless: bool
    stdin: IO[bytes]
    stdout: IO[bytes]
    stderr: IO[bytes]

    def run(self, seat: Seat) -> float:
        started_at = time.perf_counter()
        process = subprocess.Popen(
            self.words,
            stdin=self.stdin,
            stdout=subprocess.PIPE if isinstance(self.check, Bytes) else self.stdout,
            stderr=self.stderr,
            cwd=seat.directory,
            env=seat.variables,
            start_new_session=True,
        )
        with process, _killed_after(self.limit, process):
            discarded = _discard(process.stdout) if process.stdout else 0
            if self.is_endless:
                self._wait_for_output(process)
            else:
                process.wait()
            seconds = time.perf_counter() - started_at
            exit_code = process.poll()

        self._check_result(seconds, exit_code, self._read_output(discarded))
        return seconds

    def _wait_for_output(self, process: subprocess.Popen[bytes]) -> None:
        while process.poll() is None and not self.check.accepts(self._read_output(0)):
            time.sleep(_OUTPUT_POLL_INTERVAL)

    def _read_output(self, discarded: int) -> Output:
        stdout = _read_all(self.stdout)
        return Output(stdout, _read_all(self.stderr), len(stdout) + discarded)

    def _check_result(self, seconds: float, exit_code: int | None, output: Output) -> None:
        command = shlex.join(self.words)[:200]
        tail = (output.stdout[-400:] + output.stderr[-600:]).decode(errors="replace").strip()
        if seconds >= self.limit:
            raise CommandTimedOut(f"`{command}` did not finish within {self.limit:.0f} s\n{tail}")
        if exit_code:
            raise CommandFailed(f"`{command}` exited with {exit_code}\n{tail}")
        if not self.check.accepts(output):
            lines = output.stdout.count(b"\n")
            raise CommandFailed(f"`{command}` fails {self.check} with {lines} lines and {output.size} bytes\n{tail}")


def _memory_file() -> IO[bytes]:
    return open(os.memfd_create("output"), "wb")


def _read_all(file: IO[bytes]) -> bytes:
    return os.pread(file.fileno(), os.fstat(file.fileno()).st_size, 0)


def _discard(pipe: IO[bytes]) -> int:
    """Empty the pipe without copying, so that the reader takes no CPU time from the command. Return the number of bytes."""
    fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, _PIPE_SIZE)
    size = 0
    with open(os.devnull, "wb") as null:
        while count := os.splice(pipe.fileno(), null.fileno(), _PIPE_SIZE):
            size += count
    return size


@contextmanager
def _killed_after(seconds: float, process: subprocess.Popen[bytes]) -> Iterator[None]:
    """Kill the process and its children at the time limit, or on exit if it still runs."""

    def kill() -> None:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

    timer = threading.Timer(seconds, kill)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        kill()


@contextmanager
def open_seat(area: Area, column: Column, top: Path) -> Iterator[Seat]:
    """Start the column's daemons. `top` contains the area's inputs, and receives the working directory."""
    home = top / column
    directory = home / "shop"
    directory.mkdir(parents=True)
    (home / ".docker").mkdir()
    (home / ".docker/cli-plugins").symlink_to(PLUGINS)
    variables = {
        "PATH": os.environ["PATH"],
        "HOME": str(home),
        "LANG": "C.UTF-8",
        "IN": str(top / "inputs"),
        "IMAGE": SERVICE_IMAGE,
        "CLIENT": "shoal" if column is Column.CLIENT else "docker",
        "PYTHON": sys.executable,
    }

    with ExitStack() as stack:
        if column is Column.DOCKER:
            flags = [Template(flag).substitute(variables) for flag in area.dockerd_flags]
            node: Daemon = stack.enter_context(docker_engine(*flags))
            node.start()
            node.docker("load", "-i", str(busybox_archive()))
        else:
            _, node = stack.enter_context(run_shoald("--registry", BUILT_IN_REGISTRY, new=True))
            until(partial(is_manager, node), "the manager has started")
            if area.has_second_node:
                variables["SECOND"] = stack.enter_context(daemon(beside=node, new=True)).url
        stack.enter_context(docker_registry(node, REGISTRY_PORT))

        variables |= {"DOCKER_HOST": node.url, "SOCKET": str(node.socket), "ADDRESS": node.address}
        yield Seat(Path("/run/netns", node.netns), directory, variables)
