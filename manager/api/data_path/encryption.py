"""Endpoints that turn the encryption of all overlay networks on or off.

Nothing changes until the nodes have exchanged test packets over the new path. Each node then switches its networks in place
(worker/network/assembly/encryption_switch.py). A repeated request completes one that was interrupted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from itertools import islice

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Conflict
from common.model import Network, Node
from common.model.base import Spec
from common.net.mtu import MIN_IPV6_MTU
from common.protocol.checkup import ERROR, UNKNOWN, DoctorFinding
from common.protocol.data_path import DataPathReport
from common.responses.cluster import EncryptionJson, EncryptionSwitchedJson
from common.upgrade_lease import find_active_lease
from manager.api.base import Endpoints
from manager.api.data_path.runner import (
    MAX_CONCURRENT_REQUESTS,
    MAX_PROBED_NODES,
    check_data_path,
    query_network_encryption,
)
from manager.dispatcher.peers import data_path_address
from manager.state.lookup import node_name, summarize_names
from manager.state.network_defaults import cluster_settings, switch_networks
from manager.store.base import Change, PutObject, StoreView
from manager.validation.network import check_wireguard_ports

PATH = "/shoal/v1/cluster/encryption"
MAX_NETWORKS_PER_TRANSACTION = 50
SWITCH_TIMEOUT = 10.0  # seconds
POLL_INTERVAL = 0.3  # seconds


class EncryptionRequest(Spec, frozen=True, kw_only=True):
    enabled: bool


class EncryptionApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.show), web.post(PATH, self.switch)]

    async def show(self, _: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/encryption`: Reports whether the encryption of all overlay networks is `Enabled`. `Pending`
        lists the nodes that have not switched yet, except those that are down.
        """
        pending = await self._find_pending_nodes()
        enabled = cluster_settings(self._context.view).data_path_encryption
        response: EncryptionJson = {"Enabled": enabled, "Pending": pending}
        return http.json_response(response)

    async def _find_pending_nodes(self) -> list[str]:
        """Return the names of the nodes that have not switched all networks yet. Nodes that are down are left out."""
        await self._context.store.barrier()
        view = self._context.view
        desired = {network.id: network.encrypted for network in view.all(Network)}
        slots = asyncio.Semaphore(MAX_CONCURRENT_REQUESTS)
        pending = []

        async def check_node(node: Node) -> None:
            async with slots:
                states = await query_network_encryption(node.id, self._context.dispatcher.check_node_network)
            if states is None or any(desired.get(id, state) != state for id, state in states.items()):
                pending.append(node_name(node))

        await asyncio.gather(*(check_node(node) for node in view.all(Node) if node.status.state != "down"))
        return sorted(pending)

    async def switch(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/encryption`: [Switches](networks.md#switch-an-existing-cluster) the encryption of all overlay
        networks to the body's `Enabled`.
        """
        body = await http.read_json(request, EncryptionRequest)
        await self._context.store.barrier()
        view = self._context.view
        warnings = []
        if _remaining_changes(view, enabled=body.enabled):
            _check_cluster(view, enabled=body.enabled)
            # The networks move to the test's tunnels. A new handshake would take 5 seconds if both sides started it at once.
            async with AsyncExitStack() as open_tests:
                warnings = await self._test_new_path(view, open_tests, enabled=body.enabled)
                while await self._context.transact(partial(_build_next_batch, enabled=body.enabled)):
                    pass
                await self._wait_for_nodes()
        response: EncryptionSwitchedJson = {"Warnings": warnings}
        return http.json_response(response)

    async def _wait_for_nodes(self) -> None:
        """Wait briefly for the nodes to switch. The client continues to wait for those that are slower."""
        with suppress(TimeoutError):
            async with asyncio.timeout(SWITCH_TIMEOUT):
                while await self._find_pending_nodes():  # noqa: ASYNC110 (nodes do not report this on their own)
                    await asyncio.sleep(POLL_INTERVAL)

    async def _test_new_path(self, view: StoreView, open_tests: AsyncExitStack, *, enabled: bool) -> list[str]:
        """Test every ready node, and return the warnings. Raises Conflict if the switch would cut a node off."""
        nodes = [node for node in view.all(Node) if node.status.state == "ready"]
        send = self._context.dispatcher.check_node_network
        findings: list[DoctorFinding] = []
        for start in range(0, len(nodes), MAX_PROBED_NODES):
            batch = nodes[start : start + MAX_PROBED_NODES]
            checkup = await check_data_path(view, batch, send, planned_encryption=enabled, keep_open=open_tests)
            findings += checkup.findings
            if enabled:
                _check_ipv6_fits(view, checkup.probed.values())
        if failures := [finding for finding in findings if finding.level in (ERROR, UNKNOWN)]:
            details = "\n".join(_describe_findings(failures))
            raise Conflict(f"the test of the new data path failed, so nothing was changed:\n{details}")
        return [*_describe_findings(findings)]


def _remaining_changes(view: StoreView, *, enabled: bool) -> list[Change]:
    cluster = cluster_settings(view)
    networks = islice(switch_networks(view, encrypted=enabled), MAX_NETWORKS_PER_TRANSACTION)
    changes: list[Change] = [PutObject(network) for network in networks]
    if cluster.data_path_encryption != enabled:
        changes.append(PutObject(replace(cluster, data_path_encryption=enabled)))
    return changes


def _build_next_batch(view: StoreView, *, enabled: bool) -> tuple[Sequence[Change], bool]:
    if cluster_settings(view).data_path_encryption != enabled:
        _check_cluster(view, enabled=enabled)  # the cluster may have changed during the test
    changes = _remaining_changes(view, enabled=enabled)
    return changes, bool(changes)


def _check_cluster(view: StoreView, *, enabled: bool) -> None:
    """Raise Conflict if the cluster's state does not allow the switch."""
    if cluster_settings(view).implicit:
        raise Conflict("this node is not in a cluster yet: run `shoal swarm init --data-path-encryption=on`")
    if lease := find_active_lease(cluster_settings(view).spec.labels, view.now):
        raise Conflict(f"an upgrade is running from {lease.holder}: try again when it has finished")
    if enabled:
        check_wireguard_ports(view)
        if absent := [node_name(node) for node in view.all(Node) if node.status.state != "ready"]:
            raise Conflict(
                f"cannot test WireGuard on nodes that are not ready ({summarize_names(absent)}): start or remove them"
            )
    elif len({":" in address for address in map(data_path_address, view.all(Node)) if address}) > 1:
        raise Conflict(
            "only encrypted networks connect IPv4 nodes to IPv6 nodes: first rejoin them with a `--data-path-addr` "
            "of the same IP version"
        )


def _check_ipv6_fits(view: StoreView, reports: Iterable[DataPathReport]) -> None:
    """Raise Conflict if the smaller MTU would make the kernel remove the IPv6 addresses of containers."""
    mtu = min((report.encrypted.mtu for report in reports if report.encrypted.mtu), default=MIN_IPV6_MTU)
    networks = switch_networks(view, encrypted=True)
    names = [network.spec.name for network in networks if any(":" in pool.subnet for pool in network.ipam.config)]
    if names and mtu < MIN_IPV6_MTU:
        raise Conflict(
            f"encryption would lower the MTU to {mtu}, but networks with IPv6 ({summarize_names(names)}) need "
            f"{MIN_IPV6_MTU}: recreate them without IPv6, or raise the MTU of the nodes' interfaces"
        )


def _describe_findings(findings: Iterable[DoctorFinding]) -> Iterator[str]:
    """Yield one line for each distinct finding, with the nodes that have it."""
    nodes: dict[str, list[str]] = {}
    for finding in findings:
        nodes.setdefault(f"{finding.text}: {finding.next}", []).append(finding.node)
    for text, names in nodes.items():
        yield f"{summarize_names(sorted(names))}: {text}"
