"""Measures `stack rm` of 200 services, until the command returns and until no container remains, compared with Docker Swarm."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

from bench.client import poll_until
from bench.daemons import USER_ENV, BenchDaemon, run_dockerd, run_shoald
from bench.figure import BenchResult
from bench.service import service_spec

SERVICES = 200
_STACK = "bench"


def main() -> list[BenchResult]:
    with run_shoald() as (ours, _), run_dockerd() as theirs:
        own, gone = _time_stack_rm(ours, str(Path(sys.executable).with_name("shoal")))
        by_docker, _ = _time_stack_rm(ours, "docker")
        their, their_gone = _time_stack_rm(theirs, "docker") if theirs else (None, None)
    peer = "docker swarm" if theirs else ""
    return [
        BenchResult(name="stack_rm", value=own, unit="ms", peer=peer, peer_value=their),
        BenchResult(name="stack_rm_docker_client", value=by_docker, unit="ms", peer=peer, peer_value=their),
        BenchResult(name="stack_rm_containers_gone", value=gone, unit="ms", peer=peer, peer_value=their_gone),
    ]


def _time_stack_rm(peer: BenchDaemon, program: str) -> tuple[float, float]:
    """Return the milliseconds until `program` returns, and until all containers are removed."""
    peer.ensure_swarm()
    image, labels = peer.image_id(), {"com.docker.stack.namespace": _STACK}
    for number in range(SERVICES):
        spec = service_spec(f"{_STACK}_{number}", image, 1)
        peer.client.post("/services/create", {**spec, "Labels": labels})
    poll_until(lambda: len(peer.client.get("/containers/json")) == SERVICES)
    started_at = time.monotonic()
    subprocess.run([program, "-H", peer.url, "stack", "rm", _STACK], check=True, env=USER_ENV, capture_output=True)
    returned = time.monotonic()
    gone = poll_until(lambda: not peer.client.get("/containers/json?all=1"))
    return (returned - started_at) * 1000, (gone - started_at) * 1000
