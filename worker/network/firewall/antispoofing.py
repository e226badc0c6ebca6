"""What containers may send: frames from their own MAC and IP addresses only, on whatever network they are. Texts for nft, and when
to apply them.

One table of family bridge in the daemon's namespace: constant rules, and for each container's port elements with what is its own. It is
filled before a port is up and emptied after it is gone. So a container cannot take another one's traffic by ARP, neighbour
advertisements or its MAC address, nor speak in another one's name, raw sockets or not. Routers, VLANs and other protocols than ARP
and IP are the host's business, not a container's.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv6Address
from typing import NamedTuple

import structlog

from worker.network.checks import Table
from worker.network.kernel import expressions as nf
from worker.network.kernel.netlink import NETLINK_NETFILTER, Message, Socket
from worker.network.kernel.nft import Nft, NftError
from worker.network.model.records import Endpoint

log = structlog.get_logger()


def table(name: str) -> str:
    """The table with its chains and empty sets, replacing what may be there under that name."""
    return f"""table bridge {name}
delete table bridge {name}
table bridge {name} {{
  set ports {{ type ifname; }}
  set macs {{ type ifname . ether_addr; }}
  set own4 {{ type ifname . ether_addr . ipv4_addr; }}
  set own6 {{ type ifname . ipv6_addr; }}
  set told6 {{ typeof iifname . @th,64,128; }}
  map chosen {{ type ifname . ether_addr : ether_addr; }}
  chain prerouting {{
    type filter hook prerouting priority -300; policy accept;
    meta iifkind "vxlan" accept comment "was judged on its own node"
    iifname . ether saddr . ip saddr @own4 accept comment "nearly all there is"
    iifname @ports goto container
  }}
  chain container {{
    iifname . ether saddr != @macs drop
    icmpv6 type {{ nd-router-advert, nd-redirect }} drop
    icmpv6 type nd-neighbor-advert iifname . @th,64,128 != @told6 drop comment "the address that it tells of"
    iifname . ip6 saddr @own6 accept
    ip6 saddr :: ip6 daddr ff02::/16 accept comment "asks whether an address is in use, joins groups"
    arp operation {{ request, reply }} iifname . arp saddr ether . arp saddr ip @own4 accept
    arp operation request arp saddr ip 0.0.0.0 accept comment "asks whether an address is in use"
    drop
  }}
  chain postrouting {{
    type filter hook postrouting priority 300; policy accept;
    ether daddr set oifname . ether daddr map @chosen comment "other nodes know the container by its usual address"
  }}
}}
"""


class _Value(NamedTuple):
    """As nft's language has it, and as the kernel does."""

    text: str
    packed: bytes


class _Element(NamedTuple):
    set: str
    key: tuple[_Value, ...]
    value: _Value = _Value("", b"")  # in a map

    @property
    def text(self) -> str:
        return " : ".join(filter(None, (" . ".join(part.text for part in self.key), self.value.text)))

    @property
    def packed(self) -> list[bytes]:
        return [part.packed for part in self.key]


def elements(name: str, endpoints: Iterable[Endpoint]) -> str:
    """Commands that guard the endpoints' ports."""
    sets: dict[str, list[str]] = {}
    for element in _elements(endpoints):
        sets.setdefault(element.set, []).append(element.text)
    return "".join(f"add element bridge {name} {kind} {{ {', '.join(found)} }}\n" for kind, found in sets.items())


def _elements(endpoints: Iterable[Endpoint]) -> Iterator[_Element]:
    for endpoint in endpoints:
        port, mac = _Value(f'"{endpoint.host_interface}"', nf.interface(endpoint.host_interface)), _mac(endpoint.mac)
        yield _Element("ports", (port,))
        yield _Element("macs", (port, mac))
        if usual := endpoint.usual_mac:
            yield _Element("chosen", (port, _mac(usual)), mac)
        for interface in endpoint.addresses:
            if interface.version == 4:
                yield _Element("own4", (port, mac, _Value(str(interface.ip), interface.packed)))
        for address in _addresses6(endpoint):
            yield _Element("own6", (port, _Value(str(address), address.packed)))
            yield _Element("told6", (port, _Value(f"0x{address.packed.hex()}", address.packed)))


def _mac(text: str) -> _Value:
    return _Value(text, bytes.fromhex(text.replace(":", "")))


def _addresses6(endpoint: Endpoint) -> list[IPv6Address]:
    """With the link-local one that follows from the MAC address."""
    own = [IPv6Address(interface.ip.packed) for interface in endpoint.addresses if interface.version == 6]
    if not endpoint.ipv6:
        return own
    mac = _mac(endpoint.mac).packed
    local = bytes((mac[0] ^ 2, *mac[1:3], 0xFF, 0xFE, *mac[3:]))
    return [*own, IPv6Address(b"\xfe\x80" + bytes(6) + local)]


class AntiSpoofing:
    """The live table. Each call is one transaction. On a kernel without nftables for bridges it does nothing, and says so."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._nft = Nft()
        # For what each container's start and end do: by nft that takes five times as long.
        self._socket = Socket(NETLINK_NETFILTER)
        self._guarded: dict[str, Endpoint] = {}  # by the port's name
        self._able = True

    def rebuild(self, endpoints: Iterable[Endpoint]) -> None:
        """Replace the table by one that guards exactly these, without a moment in between."""
        self._guarded = {endpoint.host_interface: endpoint for endpoint in endpoints}
        try:
            self._nft.apply(f"table bridge {self._name}\n")
        except NftError as error:
            self._able = False
            log.error("containers can use the addresses of others: this kernel cannot prevent it", error=str(error))
            return
        self._nft.apply(self._whole())

    def add(self, endpoints: Iterable[Endpoint]) -> None:
        new = {e.host_interface: e for e in endpoints if e.host_interface not in self._guarded}
        if new and self._able:
            self._send(
                nf.new_element(nf.BRIDGE, self._name, e.set, e.packed, e.value.packed) for e in _elements(new.values())
            )
            self._guarded |= new

    def remove(self, endpoints: Iterable[Endpoint]) -> None:
        """Idempotent."""
        gone = [self._guarded.pop(e.host_interface) for e in endpoints if e.host_interface in self._guarded]
        if gone and self._able:
            self._send(nf.delete_element(nf.BRIDGE, self._name, e.set, e.packed) for e in _elements(gone))

    def _send(self, messages: Iterable[Message]) -> None:
        try:
            self._socket.send_batch(nf.SUBSYSTEM, *messages)
        except OSError as error:
            raise NftError(f"the table bridge {self._name} cannot be changed: {error.strerror}") from None

    def table(self) -> Table | None:
        """What the kernel should have; None where it cannot."""
        return Table(self._name, self._whole(), family="bridge") if self._able else None

    async def repair(self) -> None:
        self._nft.apply(self._whole())

    def _whole(self) -> str:
        return table(self._name) + elements(self._name, self._guarded.values())

    def close(self) -> None:
        """Leave the table as it is: containers go on without the daemon."""
        self._socket.close()
        self._nft.close()
