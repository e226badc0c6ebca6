"""Checks the WireGuard device, its peers and the nftables table that blocks unencrypted traffic.

Private keys are compared but never reported. Peer endpoints are not compared, because WireGuard updates them when a peer roams.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial

from worker.network.checks import PRESENT, Check, Facts, NftTable, Resource
from worker.network.kernel.rtnl import Address
from worker.network.wireguard import device
from worker.network.wireguard.config import WireGuardConfig
from worker.network.wireguard.device import DeviceSpec
from worker.network.wireguard.tunnel import WireGuardTunnel


class EncryptionChecks:
    def __init__(self, secure: WireGuardTunnel, mend: Callable[[], Awaitable[None]]) -> None:
        self._wireguard = secure
        self._sync_networks = mend

    def checks(self) -> Iterator[Check]:
        if (wanted := self._wireguard.desired_device()) is not None:
            yield Check(
                name=f"wireguard device {wanted.name}",
                wanted=self._desired_facts,
                read=partial(_read_device, wanted),
                repair=self._repair,
            )
        if (sealed := self._wireguard.desired_guard_table()) is not None:
            yield Check(name=f"rules of table {sealed[0]}", wanted=self._desired_table, repair=self._repair)

    def _desired_facts(self) -> Facts | None:
        wanted = self._wireguard.desired_device()
        if wanted is None:
            return None
        return _device_facts(wanted.name, True, wanted.mtu, wanted.config, wanted.addresses, owned=True)

    def _desired_table(self) -> NftTable | None:
        sealed = self._wireguard.desired_guard_table()
        return NftTable(*sealed) if sealed else None

    async def _repair(self) -> None:
        self._wireguard.invalidate()
        await self._sync_networks()
        await self._wireguard.prune()


def _read_device(wanted: DeviceSpec) -> Facts:
    found = device.read_device(wanted.name)
    if found is None:
        return {}
    owned = found.config.private == wanted.config.private
    return _device_facts(wanted.name, found.up, found.mtu, found.config, found.addresses, owned=owned)


def _device_facts(
    name: str, up: bool, mtu: int, config: WireGuardConfig, addresses: Iterable[Address], *, owned: bool
) -> Facts:
    words = (
        "up" if up else "down",
        f"MTU {mtu}",
        f"UDP port {config.port}",
        "with this node's key" if owned else "with another key",
    )
    peers = {f"peer {key} of {name}": f"allowed {remote.allowed}" for key, remote in config.remotes.items()}
    own = {f"address {address} of {name}": PRESENT for address in addresses}
    things = {f"device {name}": ", ".join(words), **own, **peers}
    return {Resource("", what): word for what, word in things.items()}
