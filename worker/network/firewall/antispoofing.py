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

from worker.network.checks import NftTable
from worker.network.kernel import expressions as nf
from worker.network.kernel.netlink import NETLINK_NETFILTER, Message, NetlinkSocket
from worker.network.kernel.nft import NftContext, NftError
from worker.network.model.records import Endpoint

log = structlog.get_logger()


def table_script(name: str) -> str:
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


class _NftValue(NamedTuple):
    """As nft's language has it, and as the kernel does."""

    text: str
    packed: bytes


class _SetElement(NamedTuple):
    set: str
    key: tuple[_NftValue, ...]
    value: _NftValue = _NftValue("", b"")  # in a map

    @property
    def text(self) -> str:
        return " : ".join(filter(None, (" . ".join(part.text for part in self.key), self.value.text)))

    @property
    def packed(self) -> list[bytes]:
        return [part.packed for part in self.key]


def element_commands(name: str, endpoints: Iterable[Endpoint]) -> str:
    """Commands that guard the endpoints' ports."""
    sets: dict[str, list[str]] = {}
    for element in _endpoint_elements(endpoints):
        sets.setdefault(element.set, []).append(element.text)
    return "".join(f"add element bridge {name} {kind} {{ {', '.join(found)} }}\n" for kind, found in sets.items())


def _endpoint_elements(endpoints: Iterable[Endpoint]) -> Iterator[_SetElement]:
    for endpoint in endpoints:
        port, mac = (
            _NftValue(f'"{endpoint.host_interface}"', nf.pack_interface_name(endpoint.host_interface)),
            _mac_value(endpoint.mac),
        )
        yield _SetElement("ports", (port,))
        yield _SetElement("macs", (port, mac))
        if usual := endpoint.derived_mac:
            yield _SetElement("chosen", (port, _mac_value(usual)), mac)
        for interface in endpoint.addresses:
            if interface.version == 4:
                yield _SetElement("own4", (port, mac, _NftValue(str(interface.ip), interface.packed)))
        for address in _ipv6_addresses(endpoint):
            yield _SetElement("own6", (port, _NftValue(str(address), address.packed)))
            yield _SetElement("told6", (port, _NftValue(f"0x{address.packed.hex()}", address.packed)))


def _mac_value(text: str) -> _NftValue:
    return _NftValue(text, bytes.fromhex(text.replace(":", "")))


def _ipv6_addresses(endpoint: Endpoint) -> list[IPv6Address]:
    """With the link-local one that follows from the MAC address."""
    own = [IPv6Address(interface.ip.packed) for interface in endpoint.addresses if interface.version == 6]
    if not endpoint.ipv6:
        return own
    mac = _mac_value(endpoint.mac).packed
    local = bytes((mac[0] ^ 2, *mac[1:3], 0xFF, 0xFE, *mac[3:]))
    return [*own, IPv6Address(b"\xfe\x80" + bytes(6) + local)]


class AntiSpoofing:
    """The live table. Each call is one transaction. On a kernel without nftables for bridges it does nothing, and says so."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._nft = NftContext()
        # For what each container's start and end do: by nft that takes five times as long.
        self._socket = NetlinkSocket(NETLINK_NETFILTER)
        self._endpoints: dict[str, Endpoint] = {}  # by the port's name
        self._supported = True

    def rebuild(self, endpoints: Iterable[Endpoint]) -> None:
        """Replace the table by one that guards exactly these, without a moment in between."""
        self._endpoints = {endpoint.host_interface: endpoint for endpoint in endpoints}
        try:
            self._nft.apply(f"table bridge {self._name}\n")
        except NftError as error:
            self._supported = False
            log.error("containers can use the addresses of others: this kernel cannot prevent it", error=str(error))
            return
        self._nft.apply(self._full_script())

    def add(self, endpoints: Iterable[Endpoint]) -> None:
        new = {e.host_interface: e for e in endpoints if e.host_interface not in self._endpoints}
        if new and self._supported:
            self._send(
                nf.new_element(nf.BRIDGE, self._name, e.set, e.packed, e.value.packed)
                for e in _endpoint_elements(new.values())
            )
            self._endpoints |= new

    def remove(self, endpoints: Iterable[Endpoint]) -> None:
        """Idempotent."""
        gone = [self._endpoints.pop(e.host_interface) for e in endpoints if e.host_interface in self._endpoints]
        if gone and self._supported:
            self._send(nf.delete_element(nf.BRIDGE, self._name, e.set, e.packed) for e in _endpoint_elements(gone))

    def _send(self, messages: Iterable[Message]) -> None:
        try:
            self._socket.send_batch(nf.SUBSYSTEM, *messages)
        except OSError as error:
            raise NftError(f"the table bridge {self._name} cannot be changed: {error.strerror}") from None

    def desired_table(self) -> NftTable | None:
        """What the kernel should have; None where it cannot."""
        return NftTable(self._name, self._full_script(), family="bridge") if self._supported else None

    async def repair(self) -> None:
        self._nft.apply(self._full_script())

    def _full_script(self) -> str:
        return table_script(self._name) + element_commands(self._name, self._endpoints.values())

    def close(self) -> None:
        """Leave the table as it is: containers go on without the daemon."""
        self._socket.close()
        self._nft.close()
