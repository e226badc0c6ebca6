"""Checks the WireGuard device, its peers and the nftables table that blocks unencrypted traffic.

Private keys are compared but never reported. Peer endpoints are not compared, because WireGuard updates them when a peer roams.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial

from worker.network.checks import PRESENT, CheckedNetworkResource, Facts, NetworkDriftCheck, NftTable
from worker.network.kernel.rtnl import Address
from worker.network.wireguard import device
from worker.network.wireguard.config import WireGuardConfig
from worker.network.wireguard.device import WireGuardDeviceSpec
from worker.network.wireguard.tunnel import WireGuardTunnel


class OverlayEncryptionChecks:
    def __init__(self, wireguard: WireGuardTunnel, sync_networks: Callable[[], Awaitable[None]]) -> None:
        self._wireguard = wireguard
        self._sync_networks = sync_networks

    def checks(self) -> Iterator[NetworkDriftCheck]:
        if (spec := self._wireguard.desired_device()) is not None:
            yield NetworkDriftCheck(
                name=f"wireguard device {spec.name}",
                desired=self._desired_facts,
                read=partial(_read_device, spec),
                repair=self._repair,
            )
        if (guard := self._wireguard.desired_leak_guard_table()) is not None:
            yield NetworkDriftCheck(name=f"rules of table {guard[0]}", desired=self._desired_table, repair=self._repair)

    def _desired_facts(self) -> Facts | None:
        spec = self._wireguard.desired_device()
        if spec is None:
            return None
        return _device_facts(spec.name, True, spec.mtu, spec.config, spec.addresses, owned=True)

    def _desired_table(self) -> NftTable | None:
        guard = self._wireguard.desired_leak_guard_table()
        return NftTable(*guard) if guard else None

    async def _repair(self) -> None:
        self._wireguard.invalidate()
        await self._sync_networks()
        await self._wireguard.prune()


def _read_device(spec: WireGuardDeviceSpec) -> Facts:
    observed = device.read_wireguard_device(spec.name)
    if observed is None:
        return {}
    owned = observed.config.private == spec.config.private
    return _device_facts(spec.name, observed.up, observed.mtu, observed.config, observed.addresses, owned=owned)


def _device_facts(
    name: str, up: bool, mtu: int, config: WireGuardConfig, addresses: Iterable[Address], *, owned: bool
) -> Facts:
    details = (
        "up" if up else "down",
        f"MTU {mtu}",
        f"UDP port {config.port}",
        "with this node's key" if owned else "with a different key",
    )
    peers = {f"peer {key} of {name}": f"set to allowed IPs {remote.allowed}" for key, remote in config.peers.items()}
    local = {f"address {address} of {name}": PRESENT for address in addresses}
    facts = {f"device {name}": ", ".join(details), **local, **peers}
    return {CheckedNetworkResource("", subject): state for subject, state in facts.items()}
