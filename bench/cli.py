"""Measures common CLI commands and a full container run, compared with Docker's client against the same daemon.

`ps` is also compared with the floor for a Python client: a process that only imports click, json and http.client.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from bench.daemons import IMAGE, USER_ENV, run_shoald
from bench.figure import BenchResult, interleaved_medians

ROUNDS = 20
COMMANDS = {"version": ("version",), "ps": ("ps",), "run_rm": ("run", "--rm", IMAGE, "true")}


def main() -> Iterator[BenchResult]:
    with run_shoald() as (ours, _):
        clients = [str(Path(sys.executable).with_name("shoal")), *(["docker"] if shutil.which("docker") else [])]
        for name, words in COMMANDS.items():
            yield _compare_clients(name, [[client, "-H", ours.url, *words] for client in clients])
        yield _compare_with_imports([clients[0], "-H", ours.url, "ps"])


def _compare_with_imports(command: list[str]) -> BenchResult:
    imports = [sys.executable, "-c", "import click, json, http.client"]
    own, floor = interleaved_medians(ROUNDS, lambda: _time_command(command), lambda: _time_command(imports))
    return BenchResult(name="ps_floor_ms", value=own, unit="ms", peer="imports only", peer_value=floor)


def _compare_clients(name: str, commands: list[list[str]]) -> BenchResult:
    own, *peers = interleaved_medians(ROUNDS, *(lambda command=command: _time_command(command) for command in commands))
    return BenchResult(
        name=f"{name}_ms",
        value=own,
        unit="ms",
        peer="docker's client" if peers else "",
        peer_value=next(iter(peers), None),
    )


def _time_command(command: list[str]) -> float:
    started_at = time.perf_counter()
    subprocess.run(command, check=True, env=USER_ENV, stdout=subprocess.DEVNULL)
    return (time.perf_counter() - started_at) * 1000
