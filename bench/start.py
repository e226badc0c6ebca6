"""Measures container start time: through the API compared with bare conmon and crun, and `run --rm` compared with Docker."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench import bare_runtime
from bench.client import ApiClient
from bench.daemons import IMAGE, USER_ENV, BenchDaemon, run_dockerd, run_shoald
from bench.figure import BenchResult, interleaved_medians

ROUNDS = 20
CONCURRENT_STARTS = 16
REPO = Path(__file__).resolve().parents[1]


def main() -> Iterator[BenchResult]:
    with run_shoald() as (ours, daemon), run_dockerd() as theirs:
        yield from _against_bare(ours, bare_runtime.BorrowedBundle(ours, daemon.state))
        if theirs is not None:
            yield from _against_docker(ours, theirs)


def _against_bare(ours: BenchDaemon, bundle: bare_runtime.BorrowedBundle) -> list[BenchResult]:
    with bundle:
        ours_ms, bare_ms = interleaved_medians(ROUNDS, lambda: time_create_start(ours), bundle.time_create_start)
        many, bare_many = interleaved_medians(
            ROUNDS // 2,
            lambda: time_create_start(ours, CONCURRENT_STARTS),
            lambda: bundle.time_create_start(CONCURRENT_STARTS),
        )
    return [
        BenchResult(name="create_start_bridge", value=ours_ms, unit="ms", peer="conmon+crun", peer_value=bare_ms),
        BenchResult(
            name=f"create_start_{CONCURRENT_STARTS}_at_once",
            value=many,
            unit="ms",
            peer="conmon+crun",
            peer_value=bare_many,
        ),
    ]


def _against_docker(ours: BenchDaemon, theirs: BenchDaemon) -> list[BenchResult]:
    ours_ms, theirs_ms = interleaved_medians(ROUNDS, lambda: time_create_start(ours), lambda: time_create_start(theirs))
    shoal_cli = [str(Path(sys.executable).with_name("shoal")), "-H", ours.url]
    ours_run, same_client, theirs_run = interleaved_medians(
        ROUNDS,
        lambda: time_run_rm(shoal_cli),
        lambda: time_run_rm(["docker", "-H", ours.url]),
        lambda: time_run_rm(["docker", "-H", theirs.url]),
    )
    return [
        BenchResult(name="create_start_bridge", value=ours_ms, unit="ms", peer="docker", peer_value=theirs_ms),
        BenchResult(name="run_rm", value=ours_run, unit="ms", peer="docker", peer_value=theirs_run),
        BenchResult(name="run_rm_docker_client", value=same_client, unit="ms", peer="docker", peer_value=theirs_run),
    ]


def time_create_start(peer: BenchDaemon, count: int = 1) -> float:
    """Return the milliseconds to create and start `count` containers concurrently on the default bridge, then remove them."""
    clients = [ApiClient(peer.socket) for _ in range(count)]
    with ThreadPoolExecutor(count) as threads:
        started_at = time.perf_counter()
        ids = list(threads.map(_create_start, clients))
        taken = time.perf_counter() - started_at
    for id, client in zip(ids, clients, strict=True):
        client.delete(f"/containers/{id}?force=1")
        client.close()
    return taken * 1000


def _create_start(client: ApiClient) -> str:
    id: str = client.post("/containers/create", {"Image": IMAGE, "Cmd": ["sleep", "1000"]})["Id"]
    client.post(f"/containers/{id}/start")
    return id


def time_run_rm(client: list[str]) -> float:
    started_at = time.perf_counter()
    subprocess.run(
        [*client, "run", "--rm", IMAGE, "true"], check=True, cwd=REPO, env=USER_ENV, stdout=subprocess.DEVNULL
    )
    return (time.perf_counter() - started_at) * 1000
