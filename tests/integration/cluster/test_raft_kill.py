"""Tests that no acknowledged write is lost if three manager processes are killed together while they take snapshots.

The managers communicate over mutual TLS. Another implementation lost 2,947 acknowledged writes in this scenario.
"""

import asyncio
import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from common.identity import NodeIdentity
from tests.harness.identities import RootIssuer

MEMBER_SCRIPT = """
import asyncio, json, sys
from pathlib import Path
import msgspec
import structlog
from aiohttp import web
sys.path.insert(0, "")
from common.api import http
from common.errors import Unavailable
from common.identity import NodeIdentity
from common.identity.tls import NodeTlsContexts
from manager.store.raft.joining import join_raft_group, raft_join_route
from manager.store.raft.log import RaftLog
from manager.store.raft.node import RaftOptions
from manager.store.raft.peers import RaftPeerTransport
from tests.harness.logs import Recorder
from tests.harness.raft_group import node_id

async def main():
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    folder, port, leader, life = Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3], sys.argv[4]
    identity = msgspec.json.decode(sys.stdin.readline(), type=NodeIdentity)
    tls, app = NodeTlsContexts(identity), http.create_http_application()
    app.router.add_route("*", "/{path:.*}", lambda request: handlers[request.path](request))
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port, ssl_context=tls.server).start()
    address = f"127.0.0.1:{runner.addresses[0][1]}"
    peers = RaftPeerTransport(identity.node_id, address, context=lambda: tls.client, identify=node_id)
    options = RaftOptions(tick=0.02, snapshot_every=50, keep=5)
    log = RaftLog(folder, identity.node_id, address=address, joins=bool(leader), keys=[bytes(32)], options=options, transport=peers)
    handlers = {r.path: r.handler for r in [*peers.routes(), raft_join_route(log, node_id, peers.learn_address)]}
    machine = Recorder()
    async with log.run(machine):
        print(address, flush=True)
        if leader:
            await join_raft_group(log, address, lambda: [leader], lambda: tls.client)
        while True:
            try:
                await log.barrier()
                break
            except Unavailable:  # a busy machine can trigger a new election
                continue
        print(json.dumps([item.decode() for item in machine.data]), flush=True)
        async def write(worker):
            for n in range(100_000):
                entry = f"{identity.node_id}.{life}.{worker}.{n}"
                try:
                    await log.propose(entry.encode())
                except Exception:
                    continue
                print(entry, flush=True)
        if life:
            await asyncio.to_thread(sys.stdin.readline)
            await asyncio.gather(*map(write, range(4)))
        await asyncio.get_running_loop().create_future()
asyncio.run(main())
"""


class ManagerProcesses:
    def __init__(self, folder: Path) -> None:
        root = RootIssuer()
        self._directory = folder
        self._identities: dict[str, NodeIdentity] = {id: root.identity(id) for id in ("a", "b", "c")}
        self.addresses: dict[str, str] = {}
        self.running: dict[str, subprocess.Popen[str]] = {}

    def start(self, id: str, leader: str = "", generation: str = "") -> None:
        port = self.addresses.get(id, ":0").rpartition(":")[2]
        command = [sys.executable, "-c", MEMBER_SCRIPT, str(self._directory / id), port, leader, generation]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.running[id] = process
        self.write_line(id, msgspec.json.encode(self._identities[id]).decode())
        self.addresses[id] = self.read_line(id)

    def write_line(self, id: str, line: str) -> None:
        stdin = self.running[id].stdin
        assert stdin is not None
        stdin.write(line + "\n")
        stdin.flush()

    def read_line(self, id: str) -> str:
        stdout = self.running[id].stdout
        assert stdout is not None
        return stdout.readline().strip()

    def kill_all(self) -> set[str]:
        """Kill all managers simultaneously, and return the acknowledged entries that had not been read from their output yet."""
        for process in self.running.values():
            process.send_signal(signal.SIGKILL)
        acknowledged: set[str] = set()
        for process in self.running.values():
            assert process.stdout is not None
            acknowledged |= {line.strip() for line in process.stdout if line.endswith("\n")}
            with process:
                pass
        self.running.clear()
        return acknowledged


@contextmanager
def manager_processes(directory: Path) -> Iterator[ManagerProcesses]:
    processes = ManagerProcesses(directory)
    try:
        yield processes
    finally:
        processes.kill_all()


def write_then_kill(group: ManagerProcesses, generation: str) -> set[str]:
    """Let each manager acknowledge at least 150 writes, kill them all, and return the acknowledged entries.

    The managers start writing together. One that started before the others had joined would fill its pipe, block, and never admit
    them.
    """
    leader = group.addresses.get("a", "")
    for id in ("a", "b", "c"):
        group.start(id, leader if id != "a" else "", generation)
        leader = leader or group.addresses["a"]
    for id in ("a", "b", "c"):
        json.loads(group.read_line(id))
    for id in ("a", "b", "c"):
        group.write_line(id, "write")
    acknowledged = {group.read_line(id) for id in ("a", "b", "c") for _ in range(150)}
    return acknowledged | group.kill_all()


async def test_nothing_acknowledged_is_lost_when_all_are_killed_during_snapshots(tmp_path: Path) -> None:
    with manager_processes(tmp_path) as group:
        acknowledged: set[str] = set()
        for generation in ("1", "2"):
            acknowledged |= await asyncio.to_thread(write_then_kill, group, generation)
        for id in ("a", "b", "c"):
            group.start(id)
        for id in ("a", "b", "c"):
            entries = json.loads(await asyncio.to_thread(group.read_line, id))
            assert acknowledged <= set(entries), f"{id} lost {len(acknowledged - set(entries))} of {len(acknowledged)}"
            assert len(entries) == len(set(entries)), "an entry is duplicated"
