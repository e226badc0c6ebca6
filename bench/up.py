"""How long `shoal up -d` takes where nothing has changed, beside `docker compose up -d` with dockerd: for 3 services of an image, and for
20 that are built (there beside `--build`, since `shoal up` always looks at their files)."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path
from typing import Any

from bench.builds import Clients, beside, clients, has_plugin
from bench.figure import Figure, medians
from bench.peers import IMAGE, docker, shoal

ROUNDS = 5
_FILES = 30  # of each service that is built
_RUNS = {"command": ["sleep", "3600"], "stop_signal": "SIGKILL"}


def main() -> list[Figure]:
    with clients() as run, shoal("--registry", "localhost:5000") as (ours, _), docker() as theirs:
        compose = [theirs.url] if theirs and has_plugin("compose") and has_plugin("buildx") else []
        plain = {f"s{number}": {"image": IMAGE, **_RUNS} for number in range(3)}
        built = {f"s{number}": {"build": _sources(run.folder, number), **_RUNS} for number in range(20)}
        return [
            _figure("up_unchanged_ms", run, plain, ours.url, compose),
            _figure("up_20_built_unchanged_ms", run, built, ours.url, compose, "--build"),
        ]


def _figure(name: str, run: Clients, services: dict[str, Any], ours: str, theirs: list[str], *flags: str) -> Figure:
    (run.folder / "compose.yaml").write_text(json.dumps({"services": services}))
    ups = [
        partial(run.shoal, ours, "up", "-d"),
        *(partial(run.docker, url, "compose", "up", "-d", *flags) for url in theirs),
    ]
    run.shoal(ours, "up", "--wait")
    medians(1, *ups)
    own, *others = medians(ROUNDS, *ups)
    return beside(name, own, "docker compose", others)


def _sources(top: Path, number: int) -> str:
    folder = top / f"s{number}"
    folder.mkdir()
    for file in range(_FILES):
        (folder / f"{file}.txt").write_text(f"line of {number}, {file}\n" * 100)
    (folder / "Dockerfile").write_text("FROM busybox\nWORKDIR /app\nCOPY 0.txt .\nRUN cp 0.txt made\nCOPY . .\n")
    return folder.name
