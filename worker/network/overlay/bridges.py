"""Sets up networks in the kernel. Each gets a bridge with its gateway addresses, created on first use.

A cluster network's tunnel (worker/network/overlay/overlays.py) is created and removed together with its bridge.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from functools import partial

from common.errors import InvalidArgument, ShoalError
from common.model import Network
from common.net.mtu import MIN_IPV6_MTU, configured_mtu
from worker.network.firewall.host_forwarding import HostForwarding
from worker.network.kernel import links
from worker.network.kernel.links import BridgeSpec
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.kernel.rtnl import Interface
from worker.network.model.ipam import derive_mac
from worker.network.model.live import LiveNetwork
from worker.network.model.options import PARENT
from worker.network.overlay.overlays import OverlayTunnels


class BridgeManager:
    """Creates, updates and removes bridges. `alias_prefix` marks the devices that this daemon owns."""

    def __init__(
        self, alias_prefix: str, threads: NetnsThreadPool, overlays: OverlayTunnels, forwarding: HostForwarding
    ) -> None:
        self._alias_prefix = alias_prefix
        self._threads = threads
        self._overlays = overlays
        self._forwarding = forwarding

    async def set_up(self, network: LiveNetwork, *, fresh: bool = False, recovering: bool = False) -> int:
        """Create or repair the network's bridge unless it is already set up, and return its index.

        With `fresh`, a bridge name that is already in use raises Conflict. An MTU too small for IPv6 raises InvalidArgument, unless
        the daemon is `recovering` an existing network.
        """
        async with network.lock:
            if not recovering:
                await self._check_ipv6_mtu(network)
            return await self._set_up(network, fresh=fresh)

    async def sync_peers(self, networks: Iterable[LiveNetwork]) -> None:
        """Apply the current peers to the networks that are set up. Continue past failures, then raise the last error."""
        failure: Exception | None = None
        for network in networks:
            async with network.lock:
                if network.index:
                    try:
                        await self._set_up(network, fresh=False)
                    except (ShoalError, OSError) as error:
                        failure = error
        if failure:
            raise failure

    async def repair(self, network: LiveNetwork) -> None:
        """Reapply the full configuration of a network that is set up, ignoring cached state."""
        async with network.lock:
            if network.index:
                self._overlays.invalidate(network)
                network.index = 0
                await self._set_up(network, fresh=False)

    async def switch_encryption(self, network: LiveNetwork, model: Network) -> None:
        """Adopt `model`, which differs only in its encryption, and replace the network's tunnel. Idempotent."""
        async with network.lock:
            if network.encrypted != model.encrypted:
                await self._overlays.remove_tunnel(network)
                network.model = model
            await self._update_mtu(network)

    async def update_mtu(self, network: LiveNetwork) -> None:
        """Adapt an overlay network's bridge and tunnel to the node's current interface. Idempotent."""
        async with network.lock:
            await self._update_mtu(network)

    async def _update_mtu(self, network: LiveNetwork) -> None:
        if network.index:
            network.mtu = await self._overlays.compute_mtu(network)
            await self._threads.run(partial(links.set_interface_mtu, network.options.interface, network.mtu))
            await self._overlays.sync_tunnel(network)

    async def tear_down(self, network: LiveNetwork) -> None:
        """Remove the network's bridge and tunnel. Idempotent."""
        async with network.lock:
            await self._tear_down(network)

    async def tear_down_if_unused(self, network: LiveNetwork) -> None:
        async with network.lock:
            if network.index and not network.endpoints:
                await self._tear_down(network)

    async def _check_ipv6_mtu(self, network: LiveNetwork) -> None:
        if not network.has_ipv6:
            return
        if network.macvlan_mode:
            _, mtu = await self._find_macvlan_parent(network)
        else:
            mtu = network.mtu if network.index else await self._overlays.compute_mtu(network)
        if mtu < MIN_IPV6_MTU:
            raise InvalidArgument(
                f"network {network.name} has an MTU of {mtu} on this node, but IPv6 requires at least {MIN_IPV6_MTU}: "
                "create the network without IPv6, or raise the MTU of the network or of the node's interface",
                ("network", network.id),
            )

    async def _find_macvlan_parent(self, network: LiveNetwork) -> tuple[int, int]:
        """Return the index of the parent interface and the MTU of the network."""
        index, mtu = await self._threads.run(partial(links.interface_index_and_mtu, network.model.spec.options[PARENT]))
        return index, configured_mtu(network.model.spec.options) or mtu

    async def _set_up(self, network: LiveNetwork, *, fresh: bool) -> int:
        if network.macvlan_mode:
            network.index, network.mtu = await self._find_macvlan_parent(network)
            return network.index
        addresses = self._overlays.node_addresses(network) if network.cluster else None
        if not network.index or network.node_addresses != addresses:
            network.mtu = await self._overlays.compute_mtu(network)
            spec = build_bridge_spec(network, addresses, alias=f"{self._alias_prefix}{network.name}", fresh=fresh)
            await self._forwarding.claim(ipv6=spec.has_ipv6)
            network.index = await self._threads.run(partial(links.ensure_bridge, spec))
            network.node_addresses = addresses
        if network.cluster:
            await self._overlays.sync_tunnel(network)
        return network.index

    async def _tear_down(self, network: LiveNetwork) -> None:
        network.index, network.node_addresses = 0, None
        if network.macvlan_mode:
            return  # the parent interface belongs to the host
        await self._overlays.remove_tunnel(network)
        await self._threads.run(partial(links.remove_interface, network.options.interface))


def build_bridge_spec(
    network: LiveNetwork, node_ips: tuple[Interface, ...] | None, *, alias: str = "", fresh: bool = False
) -> BridgeSpec:
    """Build the bridge spec. If the node has an address on the network, the MAC address is derived from it, as other nodes expect."""
    gateways = network.gateways
    mac = derive_mac((node_ips or gateways)[0].ip) if node_ips or gateways else _mac_from_network_id(network.id)
    return BridgeSpec(
        name=network.options.interface,
        mac=mac,
        mtu=network.mtu,
        addresses=(*gateways, *(node_ips or ())),
        alias=alias,
        fresh=fresh,
        exact=node_ips is not None,
    )


def _mac_from_network_id(network_id: str) -> str:
    return "02:42:" + hashlib.sha256(network_id.encode()).digest()[:4].hex(":")
