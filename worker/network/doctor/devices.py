"""What the doctor looks at on the host: each network's bridge, its tunnel and what is in it, and devices that nobody wants."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from worker.network.checks import SET, Check, Thing
from worker.network.kernel import links, rtnl
from worker.network.kernel.namespaces import NamespaceThreads
from worker.network.kernel.netlink import Socket
from worker.network.model.catalog import Catalog
from worker.network.model.live import LiveNetwork
from worker.network.overlay import bridges, forwarding, overlays
from worker.network.overlay.bridges import Bridges
from worker.network.overlay.forwarding import Forwarding
from worker.network.overlay.overlays import Overlays

Facts = dict[Thing, str]


class Devices:
    """`mark`: how the aliases of this daemon's devices begin."""

    def __init__(
        self, mark: str, catalog: Catalog, bridges: Bridges, overlays: Overlays, threads: NamespaceThreads
    ) -> None:
        self._mark = mark
        self._catalog = catalog
        self._bridges = bridges
        self._overlays = overlays
        self._threads = threads

    def checks(self) -> Iterator[Check]:
        for network in self._catalog:
            if network.mode == "bridge":
                yield self._bridge(network)
            if network.cluster:
                yield self._tunnel(network)
        yield Check(name="devices of this node", wanted=self._no_strays, read=self._strays, repair=self._remove_strays)

    def _bridge(self, network: LiveNetwork) -> Check:
        return Check(
            name=f"bridge {network.options.interface}",
            networks=frozenset({network.id}),
            wanted=partial(_wanted_bridge, network),
            read=partial(_read_bridge, network),
            repair=partial(self._bridges.repair, network),
        )

    def _tunnel(self, network: LiveNetwork) -> Check:
        return Check(
            name=f"tunnel {overlays.interface(network)}",
            networks=frozenset({network.id}),
            wanted=partial(self._wanted_tunnel, network),
            read=partial(_read_tunnel, network),
            repair=partial(self._bridges.repair, network),
        )

    def _wanted_tunnel(self, network: LiveNetwork) -> Facts | None:
        if not network.index or not self._overlays.is_told():
            return None
        wanted = self._overlays.wanted(network)
        if (tunnel := wanted.tunnel) is None:
            return {}
        words = (
            f"number {tunnel.vni} at port {tunnel.port} {_origin(tunnel.local, tunnel.link)}",
            f"MTU {tunnel.mtu}, up, on bridge {network.options.interface}",
        )
        return {
            Thing(network.name, f"tunnel {tunnel.interface}"): ", ".join(words),
            **_entries(network, wanted.entries),
        }

    def _names(self) -> set[str]:
        """Of all devices that there may be: also those that are being made, or taken away, just now."""
        realised = [network for network in self._catalog if network.index or _may_be(network)]
        return {network.options.interface for network in realised} | {overlays.interface(n) for n in realised}

    def _no_strays(self) -> Facts:
        return {}

    def _strays(self) -> Facts:
        wanted = self._names()
        with Socket() as sock:
            found = [link for link in rtnl.links(sock) if link.alias.startswith(self._mark) and link.name not in wanted]
        return {Thing("", f"{link.kind} {link.name}"): f"of {link.alias}" for link in found}

    async def _remove_strays(self) -> None:
        for thing in await self._threads.run(self._strays):
            await self._threads.run(partial(links.remove_link, thing.what.split()[1]))


def _may_be(network: LiveNetwork) -> bool:
    """Whether its devices may be there although it is not realised: just now, or until the control plane was heard."""
    return network.lock.locked() or network.leaving or network.model.spec.ingress


def _wanted_bridge(network: LiveNetwork) -> Facts | None:
    if not network.index:
        return None
    wanted = bridges.bridge(network, network.own)
    return {
        Thing(network.name, f"bridge {wanted.name}"): f"up, with MAC address {wanted.mac}" if wanted.exact else "up",
        **{_address(network, str(address)): SET for address in wanted.addresses},
    }


def _read_bridge(network: LiveNetwork) -> Facts:
    """Of addresses that are not wanted only those that a node's own place gave the bridge: users may add some of theirs."""
    wanted = bridges.bridge(network, network.own)
    with Socket() as sock:
        found = rtnl.link(sock, wanted.name)
        if found is None or found.kind != "bridge":
            return {}
        addresses = [a for index, a in rtnl.interfaces(sock) if index == found.index]
    state = "up" if found.up else "down"
    word = f"{state}, with MAC address {found.mac}" if wanted.exact else state
    shown = [str(address) for address in addresses if wanted.exact or address in wanted.addresses]
    return {Thing(network.name, f"bridge {wanted.name}"): word, **{_address(network, a): SET for a in shown}}


def _address(network: LiveNetwork, address: str) -> Thing:
    return Thing(network.name, f"address {address} of bridge {network.options.interface}")


def _read_tunnel(network: LiveNetwork) -> Facts:
    name = overlays.interface(network)
    with Socket() as sock:
        link, device = rtnl.link(sock, name), rtnl.vxlan(sock, name)
        if link is None or device is None:
            return {}
        entries = forwarding.read(sock, link.index)
        master = rtnl.link_names(sock).get(link.master, "none")
    _, vni, port, local, below = device
    words = (
        f"number {vni} at port {port} {_origin(local, below)}",
        f"MTU {link.mtu}, {'up' if link.up else 'down'}, on bridge {master}",
    )
    return {Thing(network.name, f"tunnel {name}"): ", ".join(words), **_entries(network, entries)}


def _origin(local: str, link: int) -> str:
    if local:
        return f"from {local}"
    return f"through device {link}" if link else "from the route's source address"


def _entries(network: LiveNetwork, entries: Forwarding) -> Facts:
    name = overlays.interface(network)
    fdb = {
        f"forwarding entry of {mac} in {name}": f"to {host}" if host else "known to the tunnel without its bridge"
        for mac, host in entries.fdb.items()
    }
    neighbours = {f"neighbour entry of {ip} in {name}": mac for ip, mac in entries.neighbours.items()}
    return {Thing(network.name, what): word for what, word in (fdb | neighbours).items()}
