"""Manages this node's WireGuard keys, and its WireGuard device while an encrypted network has remote peers.

Other nodes' public keys arrive with the peers. This node publishes its own keys in its node description. The VXLAN devices of
encrypted networks are bound to the WireGuard device, so their traffic has no other path. worker/network/wireguard/leak_guard.py
enforces the same in the firewall.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from ipaddress import ip_address

import structlog

from common.aio.timeouts import wait_event
from common.errors import ShoalError, Unavailable
from common.model import WireGuard
from common.protocol.wire import Peer
from common.settings import DaemonSettings
from worker.network.base import LocalNodeInfo
from worker.network.kernel import links, nft
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.model.live import LiveNetwork
from worker.network.wireguard import config, device, keys, leak_guard
from worker.network.wireguard.config import WireGuardConfig, WireGuardPeer
from worker.network.wireguard.device import AppliedWireGuardDevice, WireGuardDeviceSpec
from worker.network.wireguard.handshakes import HandshakeOrder
from worker.network.wireguard.keychain import WireGuardKeyringStore
from worker.runtime import process

POLL_INTERVAL = 30.0  # seconds between device checks
RETRY_DELAY = 2.0

log = structlog.get_logger()


class WireGuardTunnel:
    """Owns the WireGuard device.

    Callers of `prepare_network` and `unregister_network` hold the network's lock, so only calls for different networks overlap.
    """

    def __init__(
        self, settings: DaemonSettings, threads: NetnsThreadPool, local_node: Callable[[], LocalNodeInfo]
    ) -> None:
        self._name = settings.wireguard_interface
        self._table = f"{settings.nft_table}_wg"
        self._port = settings.wireguard_port
        self._log_path = settings.state / "network" / "wireguard.log"
        self._threads = threads
        self._local_node = local_node
        self._peers: dict[str, WireGuardPeer] = {}
        self._test_peers: dict[str, dict[str, WireGuardPeer]] = {}  # by the test's key in `_networks`
        self._handshakes = HandshakeOrder()
        self._has_closed_tests = False
        self._is_recovered = False  # until then, networks that are not registered yet may use the device
        self._distributed_keys: WireGuard | None = None  # this node's keys, if its own peer entry shows them
        self._rank = 0
        self._nodes_without_key: set[str] = set()
        self._networks: dict[str, tuple[int, int]] = {}  # network ID or test → (VNI, port or 0 if unknown)
        self._guarded_networks: frozenset[tuple[int, int]] | None = None
        self._applied: AppliedWireGuardDevice | None = None
        self._cache_valid = False  # whether `_applied` still matches the device
        self._mtu, self._local_address = 0, ""  # the MTU and the address it was measured for
        self._is_mtu_stale = False
        self._lock = asyncio.Lock()
        self._wakeup = asyncio.Event()
        file = settings.state / "network" / "wireguard.json"
        self.keychain = WireGuardKeyringStore(file, lambda: local_node().node_id, self._wakeup.set)

    def public_info(self) -> WireGuard | None:
        """Return the public keys and port to report to the managers, or None on a standalone node."""
        return keys.wireguard_public_info(self.keychain.ring, self._port) if self._local_node().data_path else None

    def record_keys_sent(self, description: WireGuard | None) -> None:
        """Treat the keys as announced, unless `set_peers` can confirm that: managers without a quorum cannot distribute them."""
        if self._distributed_keys is None:
            self.keychain.record_keys_sent(description)

    # -- peers

    def set_peers(self, peers: Sequence[Peer]) -> None:
        local_id = self._local_node().node_id
        self._peers = config.build_wireguard_peers(peers, local_id)
        self._rank = config.key_rotation_rank(peers, local_id)
        own_keys = next((peer.wireguard for peer in peers if peer.node_id == local_id), None)
        if own_keys != self._distributed_keys:
            self._distributed_keys = own_keys
            self.keychain.record_keys_sent(own_keys)

    def warn_missing_keys(self, peers: Iterable[Peer]) -> None:
        """Warn once about each node among these peers that is unreachable because it has no key."""
        for node_id in config.nodes_without_wireguard_key(peers) - self._nodes_without_key:
            self._nodes_without_key.add(node_id)
            log.warning(
                "node has no WireGuard key and is unreachable on encrypted networks until its shoald is upgraded",
                node=node_id,
            )

    async def prune(self) -> None:
        """Remove peers' old keys, or the whole device if no network needs it. Call this once no forwarding entry uses the old keys."""
        async with self._lock:
            self._is_recovered = True
            if self._applied is not None and self._networks:
                await self._sync_guard_table()
                await self._sync_device(self._peers)
            elif not self._networks:
                await self._remove_device()

    # -- networks

    async def prepare_network(self, network: LiveNetwork, port: int) -> None:
        """Prepare the device for the network, with the current keys. `port` is its VXLAN port, or 0 if unknown.

        Raises Unsupported, Unavailable or Conflict.
        """
        if port or network.id not in self._networks:
            self._networks[network.id] = (network.model.vni, port)
        await self._prepare_device()

    async def open_test(self, vni: int, port: int, peers: Sequence[Peer]) -> None:
        """Connect to these nodes until `close_test`, even if they share no network with this one. Raises as `prepare_network`."""
        if not self._is_recovered:
            raise Unavailable("the node is still restoring its networks")
        self._networks[f"test {vni}"] = (vni, port)
        self._test_peers[f"test {vni}"] = config.build_wireguard_peers(peers, self._local_node().node_id)
        await self._prepare_device()

    def close_test(self, vni: int) -> None:
        """Have the background task remove what only this test needed. Idempotent."""
        if self._networks.pop(f"test {vni}", None):
            del self._test_peers[f"test {vni}"]
            self._has_closed_tests = True
            self._wakeup.set()

    async def _prepare_device(self) -> None:
        async with self._lock:
            await self._update_mtu()
            await self._sync_guard_table()
            await self._sync_device({**self._handshakes.peers, **self._peers})

    async def unregister_network(self, network: LiveNetwork) -> None:
        """Unregister a network whose devices are removed. Delete the WireGuard device if no network remains. Idempotent."""
        self._networks.pop(network.id, None)
        if not self._is_recovered:
            return
        async with self._lock:
            if self._networks:
                await self._sync_guard_table()
            else:
                await self._remove_device()

    @property
    def device_index(self) -> int:
        """Return the device's index, or 0 if it is not known to exist."""
        return self._applied.index if self._applied else 0

    @property
    def is_userspace(self) -> bool:
        return bool(self._applied and self._applied.pid)

    def desired_device(self) -> WireGuardDeviceSpec | None:
        if not (self._networks and self._local_address):
            return None
        return self._build_device_spec(self._with_test_peers(self._peers))

    def desired_leak_guard_table(self) -> tuple[str, str] | None:
        """Return the name and script of the leak guard table, or None if none is expected."""
        return (
            (self._table, leak_guard.leak_guard_table_script(self._table, self._name, self._guarded_networks))
            if self._guarded_networks is not None and self._networks
            else None
        )

    def invalidate(self) -> None:
        """Distrust the cached state, so that the next `prepare_network` reads the device and reapplies the table."""
        self._cache_valid, self._guarded_networks = False, None

    def invalidate_mtu(self) -> None:
        """Have the next `prepare_network` measure the node's interface again."""
        self._is_mtu_stale = True

    async def _sync_guard_table(self) -> None:
        networks = frozenset(entry for entry in self._networks.values() if entry[1])
        if networks != self._guarded_networks:
            script = leak_guard.leak_guard_table_script(self._table, self._name, networks)
            await self._threads.run(partial(nft.apply_nft_script, script))
            self._guarded_networks = networks

    async def _update_mtu(self) -> None:
        local = self._local_node().data_path
        if local != self._local_address or self._is_mtu_stale:
            self._is_mtu_stale = False
            underlay = await self._threads.run(partial(links.underlay_mtu, local, encrypted=True))
            self._mtu, self._local_address = device.mtu_for_underlay(underlay, ip_address(local).version), local

    async def _sync_device(self, remotes: dict[str, WireGuardPeer]) -> None:
        own_key = self.keychain.ring.current.public
        remotes = self._handshakes.stagger(self._with_test_peers(remotes), own_key, time.monotonic())
        before = self._applied
        self._applied = await self._threads.run(
            partial(
                device.sync_wireguard_device, self._build_device_spec(remotes), before if self._cache_valid else None
            )
        )
        self._cache_valid = True
        self._handshakes.record_applied(time.monotonic())
        if remotes != self._handshakes.peers:
            self._wakeup.set()  # schedules the delayed keepalives
        if self._applied.pid and (before is None or before.pid != self._applied.pid):
            process.on_process_exit(self._applied.pid, self._on_process_exit)

    def _with_test_peers(self, remotes: dict[str, WireGuardPeer]) -> dict[str, WireGuardPeer]:
        for peers in self._test_peers.values():
            remotes = peers | remotes
        return remotes

    def _build_device_spec(self, remotes: dict[str, WireGuardPeer]) -> WireGuardDeviceSpec:
        ring = self.keychain.ring
        return WireGuardDeviceSpec(
            name=self._name,
            mtu=self._mtu,
            config=WireGuardConfig(ring.current.private, self._port, remotes),
            addresses=tuple(keys.own_tunnel_addresses(ring)),
            log=self._log_path,
        )

    def _on_process_exit(self) -> None:
        self._cache_valid = False
        self._wakeup.set()

    async def _remove_device(self) -> None:
        """Remove the device and then its leak guard table, including any left by a previous daemon."""
        self._handshakes = HandshakeOrder()
        if self._applied is not None or self._guarded_networks != frozenset():
            await self._threads.run(partial(device.remove_wireguard_device, self._name))
            await self._threads.run(partial(nft.apply_nft_script, nft.delete_table_script(self._table)))
            self._applied, self._guarded_networks, self._local_address = None, frozenset(), ""

    # -- background task

    async def run(self, repair: Callable[[], Awaitable[None]]) -> None:
        """Rotate keys when due, and call `repair` whenever the device no longer matches the applied state. Runs forever."""
        while True:
            rotation_delay = self.keychain.seconds_until_due(self._rank)
            keepalive_delay = self._handshakes.seconds_until_due(time.monotonic())
            await wait_event(min(POLL_INTERVAL, rotation_delay, keepalive_delay), self._wakeup)
            self._wakeup.clear()
            self.keychain.advance_rotation(self._rank)
            if self._has_closed_tests:
                self._has_closed_tests = False
                await self.prune()
            if self._networks and self._local_address:
                await self._repair_if_needed(repair)
            await self._enable_due_keepalives()

    async def _enable_due_keepalives(self) -> None:
        async with self._lock:
            if self._handshakes.seconds_until_due(time.monotonic()) == 0:
                await self._sync_device(dict(self._handshakes.peers))

    async def _repair_if_needed(self, repair: Callable[[], Awaitable[None]]) -> None:
        try:
            if not await self._is_device_current():
                await repair()
        except (ShoalError, OSError) as error:
            log.error("failed to repair WireGuard device, will retry", error=str(error))
            await asyncio.sleep(RETRY_DELAY)
            self._wakeup.set()

    async def _is_device_current(self) -> bool:
        applied, ring = self._applied, self.keychain.ring
        if applied is None or not self._cache_valid or applied.spec.addresses != tuple(keys.own_tunnel_addresses(ring)):
            return False
        return await self._threads.run(partial(device.poll_wireguard_ifindex, applied.spec)) == applied.index
