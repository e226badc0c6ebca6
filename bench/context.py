"""How long `COPY . /app` of 50,000 files (100 MB) takes, the first time and unchanged: by buildx and by `shoal build` beside buildx with
dockerd's BuildKit, and by the classic endpoint beside dockerd's."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from bench.builds import beside, clients, has_plugin
from bench.figure import Figure, medians
from bench.peers import docker, shoal

FILES, ROUNDS = 50_000, 5
_BUILD = ("build", "-q", ".")


def main() -> list[Figure]:
    with clients() as run, shoal() as (ours, _), docker() as theirs:
        _fill(run.folder)
        urls = [ours.url] + ([theirs.url] if theirs else [])
        buildx = [partial(run.docker, url, *_BUILD) for url in urls if has_plugin("buildx")]
        own = partial(run.shoal, ours.url, *_BUILD)
        classic = [partial(run.classic, url, *_BUILD) for url in urls]
        figures = []
        for when, rounds in (("first", 0), ("unchanged", ROUNDS)):
            mine, *others = _measure(run.folder, rounds, [own], buildx)
            figures += [beside(f"context_buildx_{when}_ms", value, "BuildKit", others[1:]) for value in others[:1]]
            figures.append(beside(f"context_shoal_{when}_ms", mine, "BuildKit", others[1:]))
        for when, rounds in (("first", 0), ("unchanged", 1)):
            mine, *others = _measure(run.folder, rounds, classic)
            figures.append(beside(f"context_classic_{when}_ms", mine, "docker", others))
    return figures


def _measure(folder: Path, rounds: int, *ways: Sequence[Callable[[], float]]) -> list[float]:
    """Without `rounds` each is taken once, and each way has a context that its daemons have not seen."""
    if rounds:
        return medians(rounds, *(build for way in ways for build in way))
    found = []
    for way in ways:
        (folder / "salt").write_bytes(random.randbytes(16))
        found += medians(1, *way)
    return found


def _fill(top: Path) -> None:
    """As packages of Node.js: small files, twenty in a folder."""
    chance = random.Random(1)
    for number in range(FILES):
        folder = top / f"node_modules/package-{number // 100}/lib{number // 20 % 5}"
        if number % 20 == 0:
            folder.mkdir(parents=True)
        (folder / f"module-{number}.js").write_text(chance.randbytes(chance.randrange(50, 2000)).hex())
    (top / "Dockerfile").write_text("FROM busybox\nCOPY . /app\n")
