"""Runs many simulated ("hollow") workers in one process: real sessions with in-memory containers and networks.

`python -m bench.hollow_workers FOLDER FIRST COUNT` connects COUNT nodes, numbered from FIRST, to the manager whose socket is in
FOLDER, and runs until killed. It writes its progress to FOLDER/progressFIRST, so that the manager need not be polled.
"""

from __future__ import annotations

import asyncio
import gc
import sys
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from bench.bare_session import BareSession
from bench.static_membership import StaticMembership
from common.errors import NotFound
from common.model import Network, Task, WireGuard
from common.net.tcp_sockets import LISTEN, TcpSocket
from common.protocol.data_path import DataPathProbe, DataPathReport
from common.protocol.doctor import NetworkDifference
from common.protocol.wire import Assignments, Complete, FromManager, LogRequest, Peer, ServiceEndpoint
from common.settings import DaemonSettings
from worker.agent.base import ContainerPhase, ObservedContainer
from worker.agent.logs.logs import TaskLogSender
from worker.agent.networks.service_networks import ServiceNetworkProgrammer
from worker.agent.session.assignment_processor import AssignmentProcessor
from worker.agent.session.dialer import ManagerDialer
from worker.runtime.base import LogBatches, LogReader

CONNECT_BATCH_SIZE = 50
REPORT_INTERVAL = 0.02  # seconds
LISTENING_PORT = 80  # of every container
_LISTENER = TcpSocket(LISTEN, IPv4Address(0), LISTENING_PORT, IPv4Address(0))


def hollow_node_id(number: int) -> str:
    return f"hollow{number:020}"


class ProgressCounters:
    """Counts the workers that have their assignments, the started containers, and the peers known to all workers."""

    def __init__(self) -> None:
        self.connected = self.started = self.peers = 0

    async def write_periodically(self, path: Path) -> None:
        while True:
            path.with_suffix(".new").write_text(f"{self.connected} {self.started} {self.peers}")
            path.with_suffix(".new").replace(path)
            await asyncio.sleep(REPORT_INTERVAL)


class HollowHost:
    """A TaskContainerHost whose containers change state immediately."""

    def __init__(self, progress: ProgressCounters) -> None:
        self._progress = progress
        self._containers: dict[str, ObservedContainer] = {}

    async def create_container(self, task: Task, assignments: Assignments) -> ObservedContainer:
        return self._containers.setdefault(
            task.id, ObservedContainer(container_id=f"{task.id:0<64}", phase=ContainerPhase.CREATED)
        )

    async def start(self, task_id: str) -> ObservedContainer:
        self._progress.started += 1
        return self._update_container(task_id, phase=ContainerPhase.RUNNING, pid=1)

    async def list_tcp_sockets(self, task_id: str, *, listening: bool) -> list[TcpSocket]:
        return [_LISTENER] if listening else []

    async def forward_ingress_port(self, task_id: str, listener: TcpSocket) -> None:
        pass

    async def list_socket_mounts(self, task_id: str) -> tuple[str, ...]:
        return ()

    async def is_busy(self, task_id: str) -> bool:
        return False

    async def update_project_files(self, task: Task) -> None:
        pass

    async def refresh_secrets_and_configs(self, task: Task, assignments: Assignments) -> ObservedContainer:
        return self._containers[task.id]

    async def stop(self, task_id: str) -> ObservedContainer | None:
        return (
            self._update_container(task_id, phase=ContainerPhase.EXITED, pid=0) if task_id in self._containers else None
        )

    def has_stop_signal(self, task_id: str) -> bool:
        return False

    async def has_memory_for_replacements(self) -> bool:
        return True

    async def kill(self, task_id: str) -> None:
        await self.stop(task_id)

    async def remove(self, task_id: str) -> None:
        self._containers.pop(task_id, None)

    async def list_containers(self) -> Mapping[str, ObservedContainer]:
        return dict(self._containers)

    async def watch(self) -> AsyncIterator[tuple[str, ObservedContainer | None]]:
        await asyncio.get_running_loop().create_future()
        yield "", None

    def log(self, container_id: str) -> LogReader:
        raise NotFound(f"container {container_id} is simulated and has no log")

    def read_archived_logs(self, request: LogRequest) -> LogBatches:
        raise NotFound("the node is simulated and has no logs")

    def _update_container(self, task_id: str, **fields: Any) -> ObservedContainer:
        seen = self._containers[task_id] = replace(self._containers[task_id], **fields)
        return seen


class HollowNetworks:
    """A ClusterNetworks that creates no networks."""

    def __init__(self, progress: ProgressCounters) -> None:
        self.resync_requested = asyncio.Event()
        self._progress = progress
        self._peer_count = 0

    preserves_client_ip = True
    conflicting_ports = local_subnets = ()

    def wireguard_info(self) -> None: ...

    def record_keys_sent(self, description: WireGuard | None) -> None: ...

    def rotate_keys(self, asked: int) -> None: ...

    def attached_containers(self) -> Sequence[str]:
        return ()

    async def ensure_network(self, network: Network, *, wait: bool = False) -> None: ...

    async def remove_unused(self, needed: Callable[[], Collection[str]]) -> None: ...

    async def sync_encryption(self, network: Network) -> None: ...

    def data_path_sources(self, advertised: str) -> list[str]:
        return []

    async def set_peers(self, peers: Sequence[Peer]) -> None:
        self._progress.peers += len(peers) - self._peer_count
        self._peer_count = len(peers)

    async def set_endpoints(self, endpoints: Sequence[ServiceEndpoint]) -> None: ...

    async def diagnose(
        self, networks: Sequence[str], *, repair: bool
    ) -> tuple[Sequence[str], Sequence[NetworkDifference]]:
        return (), ()

    async def probe_data_path(self, probe: DataPathProbe) -> DataPathReport:
        return DataPathReport()


class HollowSession(BareSession):
    """A session that counts itself as connected once it has its first assignments."""

    def __init__(self, settings: DaemonSettings, node_id: str, progress: ProgressCounters) -> None:
        membership = StaticMembership(node_id, settings.manager_socket)
        super().__init__(settings, membership, HollowHost(progress), ServiceNetworkProgrammer(HollowNetworks(progress)))
        self._progress, self._is_connected = progress, False

    def _handle_message(
        self, message: FromManager, intake: AssignmentProcessor, logs: TaskLogSender, dialer: ManagerDialer
    ) -> None:
        super()._handle_message(message, intake, logs, dialer)
        if not self._is_connected and isinstance(message, Complete):
            self._is_connected = True
            self._progress.connected += 1


async def run_workers(directory: Path, first: int, count: int) -> None:
    """Run the workers. Sessions open in batches, because here one process does the work of many machines."""
    progress = ProgressCounters()
    async with asyncio.TaskGroup() as group:
        group.create_task(progress.write_periodically(directory / f"progress{first}"))
        for number in range(first, first + count):
            settings = DaemonSettings(root=directory / "workers" / str(number), state=directory)
            group.create_task(HollowSession(settings, hollow_node_id(number), progress).run())
            if number % CONNECT_BATCH_SIZE == 0:
                await asyncio.sleep(0)


if __name__ == "__main__":
    gc.disable()  # scanning thousands of workers is a cost that a real worker does not have
    asyncio.run(run_workers(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])))
