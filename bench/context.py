"""How long `COPY . /app` of 50,000 files (100 MB) takes, the first time and unchanged: by buildx, by `shoal build` and by the classic
endpoint, each beside buildx with dockerd's BuildKit. dockerd's own classic builder would take minutes."""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from pathlib import Path

from bench.builds import build_clients, comparison_ms, has_plugin
from bench.figure import BenchResult, interleaved_medians
from bench.peers import BenchDaemon, run_dockerd, run_shoald

FILES, ROUNDS = 50_000, 3
_PEER = "BuildKit"


def main() -> list[BenchResult]:
    with build_clients() as run, run_shoald() as (ours, _), run_dockerd() as theirs:
        _generate_files(run.project_dir)
        quick = {"shoal": _timed_build(run.time_shoal, ours, "shoal")}
        if has_plugin("buildx"):
            quick["buildx"] = _timed_build(run.time_docker, ours, "buildx")
            quick |= {_PEER: _timed_build(run.time_docker, theirs, "buildx")} if theirs else {}
        slow = {"classic": _timed_build(run.time_classic, ours, "classic")}
        first, unchanged = _median_times(1, quick | slow), _median_times(ROUNDS, quick) | _median_times(1, slow)
    return [
        comparison_ms(f"context_{way}_{when}_ms", value, _PEER, [values[_PEER]] if _PEER in values else [])
        for when, values in (("first", first), ("unchanged", unchanged))
        for way, value in values.items()
        if way != _PEER
    ]


def _median_times(rounds: int, builds: dict[str, Callable[[], float]]) -> dict[str, float]:
    return dict(zip(builds, interleaved_medians(rounds, *builds.values()), strict=True))


def _timed_build(client: Callable[..., float], peer: BenchDaemon, way: str) -> Callable[[], float]:
    """Each way copies to a place of its own, so that it finds nothing of another one in the cache."""
    return partial(client, peer.url, "build", "-q", "--build-arg", f"way={way}", ".")


def _generate_files(top: Path) -> None:
    """As packages of Node.js: small files, twenty in a folder."""
    chance = random.Random(1)
    for number in range(FILES):
        folder = top / f"node_modules/package-{number // 100}/lib{number // 20 % 5}"
        if number % 20 == 0:
            folder.mkdir(parents=True)
        (folder / f"module-{number}.js").write_text(chance.randbytes(chance.randrange(50, 2000)).hex())
    (top / "Dockerfile").write_text("FROM busybox\nARG way\nCOPY . /app/$way\n")
