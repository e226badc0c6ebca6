"""How long `COPY . /app` of 50,000 files (100 MB) takes, the first time and unchanged: by buildx, by `shoal build` and by the classic
endpoint, each beside buildx with dockerd's BuildKit. dockerd's own classic builder would take minutes."""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from pathlib import Path

from bench.builds import beside, clients, has_plugin
from bench.figure import Figure, medians
from bench.peers import Peer, docker, shoal

FILES, ROUNDS = 50_000, 3
_PEER = "BuildKit"


def main() -> list[Figure]:
    with clients() as run, shoal() as (ours, _), docker() as theirs:
        _fill(run.folder)
        quick = {"shoal": _build(run.shoal, ours, "shoal")}
        if has_plugin("buildx"):
            quick["buildx"] = _build(run.docker, ours, "buildx")
            quick |= {_PEER: _build(run.docker, theirs, "buildx")} if theirs else {}
        slow = {"classic": _build(run.classic, ours, "classic")}
        first, unchanged = _taken(1, quick | slow), _taken(ROUNDS, quick) | _taken(1, slow)
    return [
        beside(f"context_{way}_{when}_ms", value, _PEER, [values[_PEER]] if _PEER in values else [])
        for when, values in (("first", first), ("unchanged", unchanged))
        for way, value in values.items()
        if way != _PEER
    ]


def _taken(rounds: int, builds: dict[str, Callable[[], float]]) -> dict[str, float]:
    return dict(zip(builds, medians(rounds, *builds.values()), strict=True))


def _build(client: Callable[..., float], peer: Peer, way: str) -> Callable[[], float]:
    """Each way copies to a place of its own, so that it finds nothing of another one in the cache."""
    return partial(client, peer.url, "build", "-q", "--build-arg", f"way={way}", ".")


def _fill(top: Path) -> None:
    """As packages of Node.js: small files, twenty in a folder."""
    chance = random.Random(1)
    for number in range(FILES):
        folder = top / f"node_modules/package-{number // 100}/lib{number // 20 % 5}"
        if number % 20 == 0:
            folder.mkdir(parents=True)
        (folder / f"module-{number}.js").write_text(chance.randbytes(chance.randrange(50, 2000)).hex())
    (top / "Dockerfile").write_text("FROM busybox\nARG way\nCOPY . /app/$way\n")
