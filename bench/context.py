"""Measures `COPY . /app` of 50,000 files (100 MB), on the first build and with nothing changed.

buildx, `shoal build` and the classic endpoint are each compared with buildx on dockerd's BuildKit. dockerd's classic builder
would take minutes.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from bench.build_clients import build_clients, comparison_ms, has_plugin
from bench.daemons import BenchDaemon, run_dockerd, run_shoald
from bench.figure import BenchResult, interleaved_medians

FILES, ROUNDS = 50_000, 3
_PEER = "BuildKit"


def main() -> Iterator[BenchResult]:
    with build_clients() as run, run_shoald() as (ours, _), run_dockerd() as theirs:
        generate_files(run.project_dir, FILES)
        (run.project_dir / "Dockerfile").write_text("FROM busybox\nARG way\nCOPY . /app/$way\n")
        quick = {"shoal": _timed_build(run.time_shoal, ours, "shoal")}
        if has_plugin("buildx"):
            quick["buildx"] = _timed_build(run.time_docker, ours, "buildx")
            quick |= {_PEER: _timed_build(run.time_docker, theirs, "buildx")} if theirs else {}
        slow = {"classic": _timed_build(run.time_classic, ours, "classic")}
        yield from _compare_with_peer("first", _median_times(1, quick | slow))
        yield from _compare_with_peer("unchanged", _median_times(ROUNDS, quick) | _median_times(1, slow))


def _compare_with_peer(when: str, times: dict[str, float]) -> Iterator[BenchResult]:
    theirs = [times.pop(_PEER)] if _PEER in times else []
    for client, value in times.items():
        yield comparison_ms(f"context_{client}_{when}_ms", value, _PEER, theirs)


def _median_times(rounds: int, builds: dict[str, Callable[[], float]]) -> dict[str, float]:
    return dict(zip(builds, interleaved_medians(rounds, *builds.values()), strict=True))


def _timed_build(client: Callable[..., float], peer: BenchDaemon, way: str) -> Callable[[], float]:
    """Return a timed build. Each client copies to its own path, so that it gets no cache hits from the others."""
    return partial(client, peer.url, "build", "-q", "--build-arg", f"way={way}", ".")


def generate_files(top: Path, count: int) -> None:
    """Generate a tree that resembles node_modules: small files, twenty per directory."""
    chance = random.Random(1)
    for number in range(count):
        directory = top / f"node_modules/package-{number // 100}/lib{number // 20 % 5}"
        if number % 20 == 0:
            directory.mkdir(parents=True)
        (directory / f"module-{number}.js").write_text(chance.randbytes(chance.randrange(50, 2000)).hex())
