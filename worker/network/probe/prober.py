"""Runs this node's part of data path tests. common/protocol/data_path.py describes the protocol."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from ipaddress import ip_address

from msgspec.structs import replace

from common.errors import ShoalError, Unavailable
from common.net.connect import try_connect
from common.protocol.data_path import SMALL_PACKET_SIZE, DataPathProbe, DataPathReport, ProbePeer, TunnelReport
from common.protocol.wire import Peer
from worker.network.base import LocalNodeInfo
from worker.network.firewall.vxlan_senders import VxlanSenders
from worker.network.kernel import links
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.overlay import tunnels
from worker.network.overlay.overlays import OverlayTunnels, overlay_mtu
from worker.network.probe.device import ProbeDevice
from worker.network.wireguard.keys import tunnel_address_from_key
from worker.network.wireguard.tunnel import WireGuardTunnel

IDLE_TIMEOUT = 60.0  # seconds after which a test that its manager abandoned is closed
MAX_OPEN_TESTS = 16
# Packets are also sent at these underlay sizes, to find one that passes: Ethernet, PPPoE, Google Cloud, WireGuard, IPsec, Tailscale.
_COMMON_LINK_MTUS = (1500, 1492, 1460, 1450, 1420, 1400, 1350, 1280, 1200, 1000, 576)


@dataclass(eq=False)
class _OpenTest:
    """Holds a test's devices by VNI. The one for encrypted networks exists only if there is a WireGuard tunnel to a peer."""

    devices: dict[int, ProbeDevice] = field(default_factory=dict)
    expiry: asyncio.TimerHandle | None = None


class DataPathProber:
    def __init__(
        self,
        threads: NetnsThreadPool,
        overlays: OverlayTunnels,
        wireguard: WireGuardTunnel,
        senders: VxlanSenders,
        local_node: Callable[[], LocalNodeInfo],
    ) -> None:
        self._threads = threads
        self._overlays = overlays
        self._wireguard = wireguard
        self._senders = senders
        self._local_node = local_node
        self._tests: dict[int, _OpenTest] = {}  # by VNI
        self._lock = asyncio.Lock()  # keeps a test open while a thread uses its devices

    async def run_round(self, probe: DataPathProbe) -> DataPathReport:
        """Send packets to the peers, and report what has arrived from them. Raises Unavailable or OSError."""
        if probe.close:
            async with self._lock:
                self._close_test(probe.vni)
            return DataPathReport()
        targets = [peer for peer in probe.peers if peer.peer_address]
        errors = await asyncio.gather(*(try_connect(peer.peer_address) for peer in targets))
        connect_errors = {peer.node_id: error for peer, error in zip(targets, errors, strict=True) if error}
        async with self._lock:
            test = self._open_test(probe.vni)
            peers = [_as_network_peer(peer, probe.port) for peer in probe.peers]
            self._senders.open_test(probe.vni, peers)
            wireguard_error = await self._open_tunnels(probe, peers)
            link = 0 if wireguard_error else self._wireguard.device_index
            addresses = self._tunnel_addresses(peers) if link else {}
            report = await self._threads.run(
                partial(_exchange_packets, test, probe, self._local_node(), link, addresses)
            )
        return replace(
            report,
            connect_errors=connect_errors,
            wireguard_error=wireguard_error,
            has_userspace_wireguard=self._wireguard.is_userspace,
        )

    async def _open_tunnels(self, probe: DataPathProbe, peers: Sequence[Peer]) -> str:
        """Open the WireGuard tunnels that the test requests. Return the reason if that fails, or else ""."""
        if any(peer.wireguard for peer in peers):
            try:
                await self._wireguard.open_test(probe.vni + 1, probe.port, peers)
            except ShoalError as error:
                self._wireguard.close_test(probe.vni + 1)
                return error.message
        return ""

    def _tunnel_addresses(self, peers: Sequence[Peer]) -> dict[str, str]:
        """Return the in-tunnel addresses by node ID. Those from shared networks take precedence, because they follow key rotations."""
        requested = {peer.node_id: str(tunnel_address_from_key(peer.wireguard.key)) for peer in peers if peer.wireguard}
        return requested | self._overlays.wireguard_addresses({peer.node_id for peer in peers})

    def close(self) -> None:
        for vni in [*self._tests]:
            self._close_test(vni)

    def _open_test(self, vni: int) -> _OpenTest:
        if vni not in self._tests and len(self._tests) >= MAX_OPEN_TESTS:
            raise Unavailable(f"{MAX_OPEN_TESTS} other tests are running on this node")
        test = self._tests.setdefault(vni, _OpenTest())
        if test.expiry:
            test.expiry.cancel()
        test.expiry = asyncio.get_running_loop().call_later(IDLE_TIMEOUT, self._close_test, vni)
        return test

    def _close_test(self, vni: int) -> None:
        test = self._tests.pop(vni, _OpenTest())
        if test.expiry:
            test.expiry.cancel()
        for device in test.devices.values():
            device.close()
        self._wireguard.close_test(vni + 1)
        self._senders.close_test(vni)


def _as_network_peer(peer: ProbePeer, port: int) -> Peer:
    return Peer(
        network_id="", node_id=peer.node_id, host=peer.host, port=port, wireguard=peer.wireguard, sources=peer.sources
    )


def _exchange_packets(
    test: _OpenTest,
    probe: DataPathProbe,
    node: LocalNodeInfo,
    wireguard_index: int,
    tunnel_addresses: Mapping[str, str],
) -> DataPathReport:
    """Send and receive on each device, creating it in the first round. This blocks."""

    def exchange(targets: Iterable[tuple[str, int]], *, encrypted: bool) -> TunnelReport:
        link_mtu = links.underlay_mtu(node.data_path, encrypted=encrypted)
        mtu = overlay_mtu(link_mtu, ip_address(node.data_path).version, encrypted=encrypted)
        vni = probe.vni + 1 if encrypted else probe.vni
        if vni not in test.devices:
            local, link = ("", wireguard_index) if encrypted else (tunnels.select_source_address(node.data_path), 0)
            test.devices[vni] = ProbeDevice(vni=vni, port=probe.port, mtu=mtu, local=local, link=link)
        for host, size in targets:
            test.devices[vni].send(node.node_id, host, packet_sizes(size, link_mtu - mtu))
        received = test.devices[vni].read_received({peer.node_id for peer in probe.peers})
        return TunnelReport(mtu=mtu, overhead=link_mtu - mtu, received=received)

    encrypted_targets = _encrypted_targets(probe.peers, tunnel_addresses)
    return DataPathReport(
        plain=exchange(_plain_targets(probe.peers), encrypted=False),
        encrypted=exchange(encrypted_targets, encrypted=True) if tunnel_addresses else TunnelReport(),
        encrypted_peers=[*tunnel_addresses],
        has_data_path_address=links.has_address(node.data_path),
        has_source_address=not probe.source_address or links.has_address(probe.source_address),
    )


def _plain_targets(peers: Iterable[ProbePeer]) -> list[tuple[str, int]]:
    return [(peer.host, peer.plain_size) for peer in peers if peer.plain_size]


def _encrypted_targets(peers: Iterable[ProbePeer], addresses: Mapping[str, str]) -> list[tuple[str, int]]:
    return [(addresses[p.node_id], p.encrypted_size) for p in peers if p.encrypted_size and p.node_id in addresses]


def packet_sizes(largest: int, overhead: int) -> list[int]:
    """Return the sizes to send: the smallest, the largest, and those in between that fill a link with a common MTU."""
    common = (mtu - overhead for mtu in _COMMON_LINK_MTUS)
    return sorted({SMALL_PACKET_SIZE, largest, *(size for size in common if size < largest)})
