"""Probes tasks and resets connections to them, in the namespaces of this node that are on the tasks' networks."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from socket import socket

import structlog

from worker.network.kernel import conntrack, raw_packets, sock_diag
from worker.network.kernel.namespaces import NetnsThreadPool, run_in_netns
from worker.network.liveness.losses import LostAddress, TaskAddress
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.records import NetworkRecordStore

log = structlog.get_logger()


@dataclass(eq=False)
class TaskConnections:
    catalog: NetworkCatalog
    records: NetworkRecordStore
    threads: NetnsThreadPool

    async def find_unreachable(self, tasks: Iterable[TaskAddress]) -> set[TaskAddress]:
        """Ping the tasks on the path that their clients use. Those that this node cannot probe count as reachable."""
        groups: dict[tuple[str, int], set[str]] = defaultdict(set)
        for task in tasks:
            groups[task.network_id, ip_address(task.address).version].add(task.address)
        results = await asyncio.gather(*(self._probe(*group, addresses) for group, addresses in groups.items()))
        return {task for unreachable in results for task in unreachable}

    async def _probe(self, network_id: str, version: int, addresses: set[str]) -> set[TaskAddress]:
        sock = await self._open_ping_socket(network_id, version)
        if sock is None:
            return set()
        with sock:
            silent = await raw_packets.find_silent_addresses(sock, addresses)
        return {TaskAddress(network_id, address) for address in silent}

    async def _open_ping_socket(self, network_id: str, version: int) -> socket | None:
        network = self.catalog.get(network_id)
        if network is None:
            return None
        open_socket = partial(raw_packets.open_ping_socket, version)
        if network.node_addresses:
            with suppress(OSError):  # the bridge exists only while a service uses it
                return open_socket(network.options.interface)
        for container_id in list(network.endpoints):
            path = self.records.namespace_path(container_id)
            with suppress(OSError):  # the sandbox is being opened or closed
                return await self.threads.run(partial(run_in_netns, path, open_socket), undo=socket.close)
        return None

    async def reset(self, losses: Iterable[LostAddress]) -> None:
        """Reset the TCP connections of containers, of the proxy and relay, and of the clients of published ports."""
        by_network: dict[str, dict[str, LostAddress]] = defaultdict(dict)
        for loss in losses:
            by_network[loss.network_id][loss.address] = loss

        by_sandbox: dict[Path, dict[str, LostAddress]] = defaultdict(dict)
        for network_id, lost in by_network.items():
            network = self.catalog.get(network_id)
            if network is None:
                continue
            for container_id in network.endpoints:
                by_sandbox[self.records.namespace_path(container_id)] |= lost
            if network.node_addresses:
                await self._run_reset("host", partial(reset_host_connections, lost.values()))

        for path, lost in by_sandbox.items():
            await self._run_reset(path.name, partial(run_in_netns, path, partial(abort_lost_sockets, lost)))

    async def _run_reset(self, namespace: str, reset: Callable[[], int]) -> None:
        try:
            if count := await self.threads.run(reset):
                log.info("reset connections to lost tasks", namespace=namespace, connections=count)
        except FileNotFoundError:
            pass  # the sandbox was closed in the meantime
        except OSError as error:
            log.warning("failed to reset connections to lost tasks", namespace=namespace, error=str(error))


def abort_lost_sockets(lost: Mapping[str, LostAddress]) -> int:
    """Abort the sockets in the calling thread's namespace that lead to these addresses, and return their number. This blocks."""
    sockets = sock_diag.list_waiting_sockets()
    now = time.monotonic()  # after the scan, so that no connection looks older than it is
    targets = conntrack.find_tcp_dnat_targets([sock.ends for sock in sockets])

    aborted = []
    for sock in sockets:
        loss = lost.get(targets.get(sock.ends, sock.ends.destination))
        if loss is None or (loss.balanced_only and sock.ends not in targets):
            continue
        if loss.released_at is None or now - sock.silence < loss.released_at:
            aborted.append(sock)

    sock_diag.abort_sockets(aborted)
    # If the kernel cannot abort sockets, the client's next packet is now balanced again, and another task resets it.
    conntrack.delete_tcp_flows([sock.ends for sock in aborted if sock.ends in targets])
    return len(aborted)


def reset_host_connections(losses: Collection[LostAddress]) -> int:
    """Reset the connections that the host opened or forwards to these ingress addresses, and return their number. This blocks."""
    # The proxy and the relay balance in user space, so their connections look direct.
    aborted = abort_lost_sockets({loss.address: loss._replace(balanced_only=False) for loss in losses})

    forwarded = conntrack.list_established_dnat_flows({loss.address for loss in losses if not loss.is_reused})
    conntrack.delete_tcp_flows(forwarded)
    for ends in forwarded:
        with suppress(OSError):  # the client is unreachable too
            raw_packets.provoke_tcp_reset(ends)
    return aborted + len(forwarded)
