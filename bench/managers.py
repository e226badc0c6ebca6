"""Measures the store on three manager processes with fsync and mutual TLS, compared with a three-member etcd.

In both cases the clients are coroutines in one Python process. For Shoal that is the leader, where API handlers run; for etcd it
holds one connection per client. etcd runs without TLS. Both clusters run throughout, and sequential writes are measured
alternately so that background load affects both equally.
"""

from __future__ import annotations

import asyncio
import statistics
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from pathlib import Path

import msgspec
from aiohttp import web

from bench.consensus import PROPOSERS, measure_commit_latency, measure_commit_rate
from bench.etcd_log import measure_put_latency, measure_put_rate
from bench.figure import BenchResult
from bench.main import log_to_stderr
from common.api import http
from common.identity import NodeIdentity
from common.identity.tls import NodeTlsContexts, peer_from_request
from manager.store.etcd.client import EtcdClient
from manager.store.raft.joining import join_raft_group, raft_join_route
from manager.store.raft.log import RaftLog
from manager.store.raft.peers import RaftPeerTransport
from manager.store.store import StateStore, open_store
from tests.harness.etcd import etcd
from tests.harness.identities import RootIssuer
from tests.harness.serving import serving

ROUNDS = 5
LOG_KEY = bytes(32)  # all logs are encrypted


def main() -> list[BenchResult]:
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory, etcd(3, where=Path(directory)) as servers:
        lone, rate, lone_put, put_rate = asyncio.run(measure(Path(directory), servers.leader.url))
    return [
        BenchResult(
            name="managers_commit_1", value=lone * 1000, unit="ms", peer="etcd put", peer_value=lone_put * 1000
        ),
        BenchResult(
            name=f"managers_commits_{PROPOSERS}", value=rate, unit="1/s", peer="etcd puts", peer_value=put_rate
        ),
    ]


async def measure(folder: Path, etcd_url: str) -> tuple[float, float, float, float]:
    """Return commit latency in seconds, commits per second, put latency in seconds, and puts per second."""
    root = RootIssuer()
    async with (
        run_manager(folder / "one", root.identity("one"), "") as (store, address),
        EtcdClient([etcd_url]) as client,
    ):
        with ExitStack() as stack:
            for name in ("two", "three"):
                told = stack.enter_context(spawn_manager(folder / name, root.identity(name), address))
                assert await asyncio.to_thread(told.readline) == "voter\n"
            turns = [
                (await measure_commit_latency(store, turn), await measure_put_latency(client)) for turn in range(ROUNDS)
            ]
            lone, lone_put = map(statistics.median, zip(*turns, strict=True))
            return lone, await measure_commit_rate(store), lone_put, await measure_put_rate(client)


@asynccontextmanager
async def run_manager(directory: Path, identity: NodeIdentity, leader: str) -> AsyncIterator[tuple[StateStore, str]]:
    """Run a manager's log and store, joining `leader` if given. Yield the store and the listen address."""
    tls = NodeTlsContexts(identity)
    app = http.create_http_application()
    app.router.add_route("*", "/{path:.*}", lambda request: handlers[request.path](request))
    async with serving(app, tls=tls.server) as address:
        peers = RaftPeerTransport(identity.node_id, address, context=lambda: tls.client, identify=_node_id)
        log = RaftLog(directory, identity.node_id, address=address, joins=bool(leader), keys=[LOG_KEY], transport=peers)
        handlers = {
            found.path: found.handler
            for found in [*peers.routes(), raft_join_route(log, _node_id, peers.learn_address)]
        }
        async with open_store(log) as store:
            if leader:
                await join_raft_group(log, address, lambda: [leader], lambda: tls.client)
            yield store, address


def _node_id(request: web.Request) -> str | None:
    peer = peer_from_request(request)
    return peer.node_id if peer else None


@contextmanager
def spawn_manager(directory: Path, identity: NodeIdentity, leader: str) -> Iterator:  # type: ignore[type-arg]
    """Run a manager in a separate process during the block, and yield its stdout."""
    command = [sys.executable, "-m", "bench.managers", str(directory), leader]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdin is not None
        process.stdin.write(msgspec.json.encode(identity).decode() + "\n")
        process.stdin.flush()
        yield process.stdout
        process.stdin.close()


async def run_child_manager(directory: Path, leader: str) -> None:
    """Run the manager of a child process until its stdin closes."""
    log_to_stderr()
    identity = msgspec.json.decode(sys.stdin.readline(), type=NodeIdentity)
    async with run_manager(directory, identity, leader):
        print("voter", flush=True)
        await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(run_child_manager(Path(sys.argv[1]), sys.argv[2]))
