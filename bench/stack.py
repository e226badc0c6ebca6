"""How long `stack rm` of 200 services takes, beside Docker's Swarm: until the command returns, and until the last container is gone."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

from bench.client import until
from bench.figure import Figure
from bench.peers import PLAIN, Peer, docker, shoal
from bench.service import service

SERVICES = 200
_STACK = "bench"


def main() -> list[Figure]:
    with shoal() as (ours, _), docker() as theirs:
        own, gone = _remove(ours, str(Path(sys.executable).with_name("shoal")))
        by_docker, _ = _remove(ours, "docker")
        their, their_gone = _remove(theirs, "docker") if theirs else (None, None)
    peer = "docker swarm" if theirs else ""
    return [
        Figure(name="stack_rm", value=own, unit="ms", peer=peer, peer_value=their),
        Figure(name="stack_rm_docker_client", value=by_docker, unit="ms", peer=peer, peer_value=their),
        Figure(name="stack_rm_containers_gone", value=gone, unit="ms", peer=peer, peer_value=their_gone),
    ]


def _remove(peer: Peer, program: str) -> tuple[float, float]:
    """Milliseconds until `program` returns, and until nothing is left."""
    peer.swarm()
    image, labels = peer.image_id(), {"com.docker.stack.namespace": _STACK}
    for number in range(SERVICES):
        spec = service(f"{_STACK}_{number}", image, 1)
        peer.client.post("/services/create", {**spec, "Labels": labels})
    until(lambda: len(peer.client.get("/containers/json")) == SERVICES)
    begin = time.monotonic()
    subprocess.run([program, "-H", peer.url, "stack", "rm", _STACK], check=True, env=PLAIN, capture_output=True)
    returned = time.monotonic()
    gone = until(lambda: not peer.client.get("/containers/json?all=1"))
    return (returned - begin) * 1000, (gone - begin) * 1000
