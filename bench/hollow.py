"""A big cluster without its containers: how long a real manager and many workers' real sessions take until all tasks run.

The manager is a process of its own, as the launcher starts it (Raft log with a quorum of one, on disk); the workers share
another one (hollow_workers.py), and say themselves how far they are, so that the measurement asks the manager nothing while it
works. Time is from the creation of the first service until the API counts all tasks as running. Processor seconds stand
beside it: they hardly depend on what else the machine does. Beyond a thousand nodes that one process gets more time for its
signs of life than a worker of its own would need.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from bench.client import ApiClient, poll_until
from bench.figure import BenchResult
from bench.hollow_workers import hollow_node_id
from common.identity.identity import standalone_identity
from common.identity.start import ManagerStart
from common.identity.start import encode as encode_start
from common.model import SECOND, Cluster, Node
from common.model.node import DispatcherConfig
from common.settings import Settings, encode
from manager.raft.log import RaftLog
from manager.state.bootstrap import bootstrap_changes
from manager.store.base import Put
from manager.store.store import open_store

MANAGER = "manager"
TASKS_PER_SERVICE = 1000  # tasks of one service
WAIT_TIMEOUT = 600.0  # seconds
IDLE_SECONDS = 5.0  # seconds in which nothing happens
REPO = Path(__file__).resolve().parents[1]
_TMPFS = "/dev/shm"  # a thousand workers have a thousand disks


def main(nodes: int = 1000, tasks: int = 30_000) -> list[BenchResult]:
    run = measure(nodes, tasks)
    return [
        BenchResult(name="connect_s", value=run.connect, unit="s"),
        BenchResult(name=f"tasks_{format_count(tasks)}_{format_count(nodes)}_s", value=run.placed, unit="s"),
        BenchResult(name="manager_connect_cpu_s", value=run.connect_cpu, unit="s"),
        BenchResult(name="manager_cpu_s", value=run.manager_cpu, unit="s"),
        BenchResult(name="manager_work_s", value=run.work, unit="s"),
        BenchResult(name="workers_cpu_s", value=run.workers_cpu, unit="s"),
        BenchResult(name="manager_idle_cpu", value=run.idle_cpu, unit="%"),
        BenchResult(name="manager_mb", value=run.manager_mb, unit="MB"),
    ]


class RunStats(msgspec.Struct, frozen=True, kw_only=True):
    """Seconds until all sessions were open and all tasks ran, processor seconds of both, what the manager takes of one
    processor when nothing happens (%), the most memory that it ever held (MB)."""

    connect: float
    placed: float
    connect_cpu: float
    manager_cpu: float
    workers_cpu: float
    idle_cpu: float
    manager_mb: float

    @property
    def cpu(self) -> float:
        """All processor seconds of the manager, from the first session to the last task."""
        return self.connect_cpu + self.manager_cpu

    @property
    def work(self) -> float:
        """Processor seconds of the manager for the tasks alone, without those for signs of life in the meantime."""
        return self.manager_cpu - self.idle_cpu / 100 * self.placed


class HollowCluster(NamedTuple):
    """A hollow cluster at work."""

    client: ApiClient
    manager: subprocess.Popen[bytes]
    workers: subprocess.Popen[bytes]
    folder: Path

    def manager_cpu_seconds(self) -> float:
        """Processor seconds of the manager so far."""
        return _cpu_seconds(self.manager)

    def count_peers(self) -> int:
        """How many peers all workers together know of."""
        return _read_progress(self.folder, self.workers)[2]

    def count_running(self) -> int:
        return _count_running_tasks(self.client)


def measure(nodes: int, tasks: int, processes: int = 1) -> RunStats:
    with tempfile.TemporaryDirectory(prefix="shoal-hollow-", dir=_TMPFS) as name:
        return _measure(Path(name), nodes, tasks, processes)


def _measure(folder: Path, nodes: int, tasks: int, processes: int) -> RunStats:
    with ExitStack() as stack:
        manager, client = stack.enter_context(_run_manager(folder, nodes))
        before, begin = _cpu_seconds(manager), time.monotonic()
        workers = [stack.enter_context(_run_workers(folder, *part)) for part in _partition_nodes(nodes, processes)]
        poll_until(lambda: _read_progress(folder, *workers)[0] >= nodes, WAIT_TIMEOUT)
        connected = poll_until(lambda: _count_ready_nodes(client) >= nodes, WAIT_TIMEOUT) - begin
        connect_cpu = _cpu_seconds(manager) - before
        at_work = _cpu_seconds(manager), sum(map(_cpu_seconds, workers))
        placed = _time_placement(client, tasks, lambda: _read_progress(folder, *workers)[1])
        manager_cpu, workers_cpu = _cpu_seconds(manager) - at_work[0], sum(map(_cpu_seconds, workers)) - at_work[1]
        return RunStats(
            connect=connected,
            placed=placed,
            connect_cpu=connect_cpu,
            manager_cpu=manager_cpu,
            workers_cpu=workers_cpu,
            idle_cpu=_idle_cpu_percent(manager),
            manager_mb=_peak_memory_mb(manager),
        )


@contextmanager
def _run_manager(folder: Path, nodes: int) -> Iterator[tuple[subprocess.Popen[bytes], ApiClient]]:
    """A manager that serves, whose cluster has that many nodes, and its client."""
    settings = Settings(root=folder / "manager", state=folder)
    asyncio.run(_seed_store(settings, nodes))
    (folder / "settings.json").write_bytes(encode(settings))
    command = [sys.executable, "-m", "shoal", "manager", str(folder / "settings.json"), str(os.getpid())]
    with _run_process(
        command, folder / "manager.log", encode_start(ManagerStart(standalone_identity(MANAGER)))
    ) as manager:
        poll_until(settings.manager_socket.exists, WAIT_TIMEOUT)
        with closing(ApiClient(settings.manager_socket, version="")) as client:
            yield manager, client


def _time_placement(client: ApiClient, tasks: int, started: Callable[[], int]) -> float:
    """Seconds until all of them run, as the API says; it is asked once the workers have started them."""
    begin = time.monotonic()
    for number, start in enumerate(range(0, tasks, TASKS_PER_SERVICE)):
        client.post("/services/create", _service_spec(f"hollow{number}", min(TASKS_PER_SERVICE, tasks - start)))
    poll_until(lambda: started() >= tasks, WAIT_TIMEOUT)
    return poll_until(lambda: _count_running_tasks(client) >= tasks, WAIT_TIMEOUT) - begin


def _partition_nodes(nodes: int, processes: int) -> list[tuple[int, int]]:
    """(first node, how many) of each process of workers."""
    bounds = [nodes * number // processes for number in range(processes + 1)]
    return [(first, end - first) for first, end in pairwise(bounds)]


def _run_workers(folder: Path, first: int, count: int) -> AbstractContextManager[subprocess.Popen[bytes]]:
    command = [sys.executable, "-m", "bench.hollow_workers", str(folder), str(first), str(count)]
    return _run_process(command, folder / f"workers{first}.log")


def _read_progress(folder: Path, *workers: subprocess.Popen[bytes]) -> tuple[int, int, int]:
    """(sessions that are open, containers that were started, peers that are known). Raises RuntimeError where some of the workers ended."""
    if any(process.poll() is not None for process in workers):
        raise RuntimeError("the workers ended too soon")
    told = [[int(word) for word in path.read_text().split()] for path in folder.glob("progress*[0-9]")]
    connected, started, peers = (sum(one[number] for one in told) for number in range(3))
    return connected, started, peers


def _idle_cpu_percent(process: subprocess.Popen[bytes]) -> float:
    time.sleep(2)
    before = _cpu_seconds(process)
    time.sleep(IDLE_SECONDS)
    return (_cpu_seconds(process) - before) / IDLE_SECONDS * 100


async def _seed_store(settings: Settings, nodes: int) -> None:
    """The nodes have joined before the measurement begins."""
    async with open_store(RaftLog(settings.root / "raft", MANAGER)) as store:
        await store.commit(bootstrap_changes(store.view(), MANAGER, settings.cluster_pools))
        [cluster] = store.view().all(Cluster)
        dispatcher = DispatcherConfig(heartbeat_period=5 * SECOND * max(1, nodes // 1000))
        await store.commit([Put(replace(cluster, spec=replace(cluster.spec, dispatcher=dispatcher)))])
        await store.commit([Put(Node(id=hollow_node_id(number))) for number in range(nodes)])


@contextmanager
def run_hollow_cluster(nodes: int) -> Iterator[HollowCluster]:
    """A manager and that many workers, all connected."""
    with tempfile.TemporaryDirectory(prefix="shoal-hollow-", dir=_TMPFS) as name, ExitStack() as stack:
        folder = Path(name)
        manager, client = stack.enter_context(_run_manager(folder, nodes))
        workers = stack.enter_context(_run_workers(folder, 0, nodes))
        poll_until(lambda: _read_progress(folder, workers)[0] >= nodes, WAIT_TIMEOUT)
        poll_until(lambda: _count_ready_nodes(client) >= nodes, WAIT_TIMEOUT)
        yield HollowCluster(client, manager, workers, folder)


@contextmanager
def _run_process(command: list[str], log: Path, told: bytes = b"") -> Iterator[subprocess.Popen[bytes]]:
    with log.open("wb") as output:
        process = subprocess.Popen(command, cwd=REPO, stdin=subprocess.PIPE, stdout=output, stderr=output)
    assert process.stdin is not None
    process.stdin.write(told)
    process.stdin.flush()
    try:
        yield process
    finally:
        ended = process.poll() is not None
        process.terminate()
        process.wait()
        if ended:
            raise RuntimeError(f"{' '.join(command)} ended too soon:\n{log.read_text()[-3000:]}")


def _service_spec(name: str, replicas: int) -> dict[str, Any]:
    return {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox:latest", "Args": ["sleep", "100000"]}},
        "Mode": {"Replicated": {"Replicas": replicas}},
    }


def _count_ready_nodes(client: ApiClient) -> int:
    return sum(node["Status"]["State"] == "ready" for node in client.get("/nodes"))


def _count_running_tasks(client: ApiClient) -> int:
    return sum(service["ServiceStatus"]["RunningTasks"] for service in client.get("/services?status=1"))


def _cpu_seconds(process: subprocess.Popen[bytes]) -> float:
    """Seconds of processor time that the process has taken."""
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def _peak_memory_mb(process: subprocess.Popen[bytes]) -> float:
    """The most memory that the process ever held, in MB."""
    lines = Path(f"/proc/{process.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) * 1024 / 1e6 for line in lines if line.startswith("VmHWM:"))


def format_count(count: int) -> str:
    return f"{count // 1000}k" if count >= 1000 and count % 1000 == 0 else str(count)
