"""Measures `shoal up -d` when nothing has changed, compared with `docker compose up -d` on dockerd.

It uses 3 services with an image, and 20 that are built. For the latter, compose gets `--build`, since `shoal up` always checks
their files.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from bench.build_clients import BuildClients, build_clients, comparison_ms, has_plugin
from bench.daemons import IMAGE, run_dockerd, run_shoald
from bench.figure import BenchResult, interleaved_medians

ROUNDS = 11
_FILES_PER_SERVICE = 30
_SERVICE_DEFAULTS = {"command": ["sleep", "3600"], "stop_signal": "SIGKILL"}


def main() -> Iterator[BenchResult]:
    with build_clients() as run, run_shoald("--registry", "localhost:5000") as (ours, _), run_dockerd() as theirs:
        compose = [theirs.url] if theirs and has_plugin("compose") and has_plugin("buildx") else []
        plain = {f"s{number}": {"image": IMAGE, **_SERVICE_DEFAULTS} for number in range(3)}
        built = {
            f"s{number}": {"build": _write_build_context(run.project_dir, number), **_SERVICE_DEFAULTS}
            for number in range(20)
        }
        yield _measure_up("up_unchanged_ms", run, plain, ours.url, compose)
        yield _measure_up("up_20_built_unchanged_ms", run, built, ours.url, compose, "--build")


def _measure_up(
    name: str, run: BuildClients, services: dict[str, Any], ours: str, theirs: list[str], *flags: str
) -> BenchResult:
    (run.project_dir / "compose.yaml").write_text(json.dumps({"services": services}))
    ups = [
        partial(run.time_shoal, ours, "up", "-d"),
        *(partial(run.time_docker, url, "compose", "up", "-d", *flags) for url in theirs),
    ]
    run.time_shoal(ours, "up", "--wait")
    interleaved_medians(1, *ups)
    own, *others = interleaved_medians(ROUNDS, *ups)
    return comparison_ms(name, own, "docker compose", others)


def _write_build_context(top: Path, number: int) -> str:
    directory = top / f"s{number}"
    directory.mkdir()
    for file in range(_FILES_PER_SERVICE):
        (directory / f"{file}.txt").write_text(f"line of {number}, {file}\n" * 100)
    (directory / "Dockerfile").write_text("FROM busybox\nWORKDIR /app\nCOPY 0.txt .\nRUN cp 0.txt made\nCOPY . .\n")
    return directory.name
