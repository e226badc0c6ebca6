"""Measures how long a real manager and many simulated ("hollow") workers take to get all tasks running.

The manager is a separate process, started as the launcher starts it, with a single-node Raft log. The workers run real sessions
without containers and share another process (bench/hollow_workers.py). They report their own progress, so the benchmark does not
query the manager while it works.

The time runs from the creation of the first service until the API counts all tasks as running. CPU seconds are also reported,
since they barely depend on other load.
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
from common.identity.manager_start import ManagerStartParams
from common.identity.manager_start import encode_manager_start as encode_start
from common.model import SECOND, Cluster, Node
from common.model.node import DispatcherConfig
from common.settings import DaemonSettings, encode_settings
from manager.log_backend import open_store_log
from manager.state.bootstrap import bootstrap_changes
from manager.store.base import PutObject
from manager.store.store import open_store

MANAGER = "manager"
TASKS_PER_SERVICE = 1000
WAIT_TIMEOUT = 1800.0  # seconds; enough for a million tasks on a slow machine
# All workers share one event loop, which a burst of tasks stalls for longer than the default grace period. The heartbeat interval
# depends on the number of nodes, so a longer grace period does not reduce the manager's load.
HEARTBEAT_GRACE_PERIOD = 600 * SECOND
IDLE_SECONDS = 5.0  # how long idle CPU use is sampled
REPO = Path(__file__).resolve().parents[1]
_TMPFS = "/dev/shm"  # a thousand real workers would each have their own disk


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
    """The results of one run. `connect` and `placed` are the seconds until all sessions were open and all tasks ran.

    `idle_cpu` is the idle manager's percentage of one CPU, and `manager_mb` its peak memory. The other fields are CPU seconds.
    """

    connect: float
    placed: float
    connect_cpu: float
    manager_cpu: float
    workers_cpu: float
    idle_cpu: float
    manager_mb: float

    @property
    def cpu(self) -> float:
        """The manager's total CPU seconds, from the first session to the last task."""
        return self.connect_cpu + self.manager_cpu

    @property
    def work(self) -> float:
        """The manager's CPU seconds for the tasks alone, excluding concurrent heartbeats."""
        return self.manager_cpu - self.idle_cpu / 100 * self.placed


class HollowCluster(NamedTuple):
    """A running manager with simulated workers."""

    client: ApiClient
    manager: subprocess.Popen[bytes]
    workers: subprocess.Popen[bytes]
    directory: Path

    def manager_cpu_seconds(self) -> float:
        return process_cpu_seconds(self.manager)

    def manager_peak_mb(self) -> float:
        return _peak_memory_mb(self.manager)

    def count_started(self) -> int:
        """Return the number of containers that the workers have started so far."""
        return _read_progress(self.directory, self.workers)[1]

    def count_peers(self) -> int:
        """Return the total number of network peers known to all workers."""
        return _read_progress(self.directory, self.workers)[2]

    def count_running(self) -> int:
        return _count_running_tasks(self.client)


def measure(nodes: int, tasks: int, processes: int = 1, *, store: str = "raft") -> RunStats:
    with tempfile.TemporaryDirectory(prefix="shoal-hollow-", dir=_TMPFS) as name:
        return _measure(Path(name), nodes, tasks, processes, store)


def _measure(directory: Path, nodes: int, tasks: int, processes: int, store: str) -> RunStats:
    with ExitStack() as stack:
        manager, client = stack.enter_context(_run_manager(directory, nodes, store))
        before, started_at = process_cpu_seconds(manager), time.monotonic()
        workers = [stack.enter_context(_run_workers(directory, *part)) for part in _partition_nodes(nodes, processes)]
        poll_until(lambda: _read_progress(directory, *workers)[0] >= nodes, WAIT_TIMEOUT)
        connected = poll_until(lambda: _count_ready_nodes(client) >= nodes, WAIT_TIMEOUT) - started_at
        connect_cpu = process_cpu_seconds(manager) - before
        at_work = process_cpu_seconds(manager), sum(map(process_cpu_seconds, workers))
        placed = _time_placement(client, tasks, lambda: _read_progress(directory, *workers)[1])
        manager_cpu, workers_cpu = (
            process_cpu_seconds(manager) - at_work[0],
            sum(map(process_cpu_seconds, workers)) - at_work[1],
        )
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
def _run_manager(
    directory: Path, nodes: int, store: str = "raft"
) -> Iterator[tuple[subprocess.Popen[bytes], ApiClient]]:
    """Start a manager whose cluster has this many nodes, and yield its process and a client."""
    settings = DaemonSettings(root=directory / "manager", state=directory, store=store)
    settings.root.mkdir()
    asyncio.run(_seed_store(settings, nodes))
    (directory / "settings.json").write_bytes(encode_settings(settings))
    command = [sys.executable, "-m", "shoal", "manager", str(directory / "settings.json"), str(os.getpid())]
    with _run_process(
        command, directory / "manager.log", encode_start(ManagerStartParams(standalone_identity(MANAGER)))
    ) as manager:
        poll_until(settings.manager_socket.exists, WAIT_TIMEOUT)
        with closing(ApiClient(settings.manager_socket, version="")) as client:
            yield manager, client


def _time_placement(client: ApiClient, tasks: int, started: Callable[[], int]) -> float:
    """Return the seconds until the API reports all tasks as running. It is polled only after the workers have started them."""
    started_at = time.monotonic()
    for number, start in enumerate(range(0, tasks, TASKS_PER_SERVICE)):
        client.post("/services/create", _service_spec(f"hollow{number}", min(TASKS_PER_SERVICE, tasks - start)))
    poll_until(lambda: started() >= tasks, WAIT_TIMEOUT)
    finished_at = poll_until(lambda: _count_running_tasks(client) >= tasks, WAIT_TIMEOUT)
    if started() > tasks:
        raise SystemExit("hollow: nodes missed heartbeats and their tasks were replaced: retry on an idle machine")
    return finished_at - started_at


def _partition_nodes(nodes: int, processes: int) -> list[tuple[int, int]]:
    """Return the first node and the node count of each worker process."""
    bounds = [nodes * number // processes for number in range(processes + 1)]
    return [(first, end - first) for first, end in pairwise(bounds)]


def _run_workers(directory: Path, first: int, count: int) -> AbstractContextManager[subprocess.Popen[bytes]]:
    command = [sys.executable, "-m", "bench.hollow_workers", str(directory), str(first), str(count)]
    return _run_process(command, directory / f"workers{first}.log")


def _read_progress(directory: Path, *workers: subprocess.Popen[bytes]) -> tuple[int, int, int]:
    """Return the counts of open sessions, started containers and known peers. Raises RuntimeError if a worker process exited."""
    if any(process.poll() is not None for process in workers):
        raise RuntimeError("a worker process exited unexpectedly")
    reports = [[int(word) for word in path.read_text().split()] for path in directory.glob("progress*[0-9]")]
    connected, started, peers = (sum(one[number] for one in reports) for number in range(3))
    return connected, started, peers


def _idle_cpu_percent(process: subprocess.Popen[bytes]) -> float:
    time.sleep(2)
    before = process_cpu_seconds(process)
    time.sleep(IDLE_SECONDS)
    return (process_cpu_seconds(process) - before) / IDLE_SECONDS * 100


async def _seed_store(settings: DaemonSettings, nodes: int) -> None:
    """Seed the store with nodes that have already joined."""
    backend = open_store_log(settings, ManagerStartParams(standalone_identity(MANAGER)), None)
    async with open_store(backend.log) as store:
        await store.commit(bootstrap_changes(store.view(), MANAGER, settings.overlay_address_pools))
        [cluster] = store.view().all(Cluster)
        dispatcher = DispatcherConfig(heartbeat_period=HEARTBEAT_GRACE_PERIOD)
        await store.commit([PutObject(replace(cluster, spec=replace(cluster.spec, dispatcher=dispatcher)))])
        await store.commit([PutObject(Node(id=hollow_node_id(number))) for number in range(nodes)])


@contextmanager
def run_hollow_cluster(nodes: int) -> Iterator[HollowCluster]:
    """Run a manager and this many simulated workers, all connected."""
    with tempfile.TemporaryDirectory(prefix="shoal-hollow-", dir=_TMPFS) as name, ExitStack() as stack:
        directory = Path(name)
        manager, client = stack.enter_context(_run_manager(directory, nodes))
        workers = stack.enter_context(_run_workers(directory, 0, nodes))
        poll_until(lambda: _read_progress(directory, workers)[0] >= nodes, WAIT_TIMEOUT)
        poll_until(lambda: _count_ready_nodes(client) >= nodes, WAIT_TIMEOUT)
        yield HollowCluster(client, manager, workers, directory)


@contextmanager
def _run_process(command: list[str], log: Path, stdin_data: bytes = b"") -> Iterator[subprocess.Popen[bytes]]:
    with log.open("wb") as output:
        process = subprocess.Popen(command, cwd=REPO, stdin=subprocess.PIPE, stdout=output, stderr=output)
    assert process.stdin is not None
    process.stdin.write(stdin_data)
    process.stdin.flush()
    try:
        yield process
    finally:
        ended = process.poll() is not None
        process.terminate()
        process.wait()
        if ended:
            raise RuntimeError(f"{' '.join(command)} exited unexpectedly:\n{log.read_text()[-3000:]}")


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


def process_cpu_seconds(process: subprocess.Popen[bytes]) -> float:
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def _peak_memory_mb(process: subprocess.Popen[bytes]) -> float:
    lines = Path(f"/proc/{process.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) * 1024 / 1e6 for line in lines if line.startswith("VmHWM:"))


def format_count(count: int) -> str:
    return f"{count // 1000}k" if count >= 1000 and count % 1000 == 0 else str(count)
