"""Restricts containers to sending frames from their own MAC and IP addresses.

One bridge-family table in the daemon's namespace holds fixed rules, plus set elements with the addresses of each container's
port. The elements are added before the port comes up and removed after it goes down. Even with raw sockets, a container cannot
impersonate another one or divert its traffic through ARP, neighbor advertisements or a forged MAC address. Router advertisements,
VLAN frames and protocols other than ARP and IP are dropped.

A port with IPv6 also has a chain that lists the targets of its neighbor advertisements. A set would need a raw payload in a
concatenation, which libnftables 1.0.2 rejects.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from ipaddress import IPv6Address
from typing import NamedTuple

import structlog

from worker.network.checks import NftTable
from worker.network.kernel import expressions as nf
from worker.network.kernel.netlink import NETLINK_NETFILTER, NetlinkMessage, NetlinkSocket
from worker.network.kernel.nft import NftContext, NftError, delete_table_script
from worker.network.model.records import NetworkEndpoint

log = structlog.get_logger()
_MAC_REWRITE_RULE = (
    'ether daddr set oifname . ether daddr map @chosen comment "other nodes know the container by its usual address"'
)


def antispoofing_table_script(name: str, *, rewrite_macs: bool = True) -> str:
    """Return the script that creates the table with empty sets, replacing any existing table of that name."""
    return f"""{delete_table_script(name, "bridge")}
table bridge {name} {{
  set ports {{ type ifname; }}
  set macs {{ type ifname . ether_addr; }}
  set own4 {{ type ifname . ether_addr . ipv4_addr; }}
  set own6 {{ type ifname . ipv6_addr; }}
  map advertisers {{ type ifname : verdict; }}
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
    icmpv6 type nd-neighbor-advert jump advertisement
    iifname . ip6 saddr @own6 accept
    ip6 saddr :: ip6 daddr ff02::/16 accept comment "asks whether an address is in use, joins groups"
    arp operation {{ request, reply }} iifname . arp saddr ether . arp saddr ip @own4 accept
    arp operation request arp saddr ip 0.0.0.0 accept comment "asks whether an address is in use"
    drop
  }}
  chain advertisement {{
    iifname vmap @advertisers
    drop
  }}
  chain postrouting {{
    type filter hook postrouting priority 300; policy accept;
    {_MAC_REWRITE_RULE if rewrite_macs else ""}
  }}
}}
"""


class _NftValue(NamedTuple):
    """Holds a value both in nft syntax and in the kernel's binary format."""

    text: str
    packed: bytes


class _SetElement(NamedTuple):
    set: str
    key: tuple[_NftValue, ...]
    value: _NftValue = _NftValue("", b"")  # only for maps

    @property
    def text(self) -> str:
        return " : ".join(filter(None, (" . ".join(part.text for part in self.key), self.value.text)))

    @property
    def packed(self) -> list[bytes]:
        return [part.packed for part in self.key]


def antispoofing_element_commands(name: str, endpoints: Collection[NetworkEndpoint]) -> str:
    sets: dict[str, list[str]] = {}
    for element in _endpoint_elements(endpoints):
        sets.setdefault(element.set, []).append(element.text)
    commands = (f"add element bridge {name} {kind} {{ {', '.join(elements)} }}\n" for kind, elements in sets.items())
    return "".join(commands) + _add_target_chains_script(name, endpoints)


def _endpoint_elements(endpoints: Iterable[NetworkEndpoint]) -> Iterator[_SetElement]:
    for endpoint in endpoints:
        port, mac = (
            _NftValue(f'"{endpoint.host_interface}"', nf.pack_interface_name(endpoint.host_interface)),
            _mac_value(endpoint.mac),
        )
        yield _SetElement("ports", (port,))
        yield _SetElement("macs", (port, mac))
        if derived := endpoint.derived_mac:
            yield _SetElement("chosen", (port, _mac_value(derived)), mac)
        for interface in endpoint.addresses:
            if interface.version == 4:
                yield _SetElement("own4", (port, mac, _NftValue(str(interface.ip), interface.packed)))
        for address in _ipv6_addresses(endpoint):
            yield _SetElement("own6", (port, _NftValue(str(address), address.packed)))


def _add_target_chains_script(name: str, endpoints: Iterable[NetworkEndpoint]) -> str:
    script = ""
    for endpoint in filter(_ipv6_addresses, endpoints):
        port = endpoint.host_interface
        script += f"table bridge {name} {{\n  chain targets_{port} {{\n"
        for address in _ipv6_addresses(endpoint):
            script += f"    @th,64,128 0x{address.packed.hex()} return\n"  # the target starts 64 bits into the message
        script += "    drop\n  }\n}\n"
        script += f'add element bridge {name} advertisers {{ "{port}" : goto targets_{port} }}\n'
    return script


def _delete_target_chains_script(name: str, endpoints: Iterable[NetworkEndpoint]) -> str:
    script = ""
    for endpoint in filter(_ipv6_addresses, endpoints):
        port = endpoint.host_interface
        script += f'delete element bridge {name} advertisers {{ "{port}" }}\n'
        script += f"delete chain bridge {name} targets_{port}\n"
    return script


def _mac_value(text: str) -> _NftValue:
    return _NftValue(text, bytes.fromhex(text.replace(":", "")))


def _ipv6_addresses(endpoint: NetworkEndpoint) -> list[IPv6Address]:
    """Return the endpoint's IPv6 addresses, including the link-local address derived from its MAC address."""
    assigned = [IPv6Address(interface.ip.packed) for interface in endpoint.addresses if interface.version == 6]
    if not endpoint.ipv6:
        return assigned
    mac = _mac_value(endpoint.mac).packed
    local = bytes((mac[0] ^ 2, *mac[1:3], 0xFF, 0xFE, *mac[3:]))
    return [*assigned, IPv6Address(b"\xfe\x80" + bytes(6) + local)]


class AntiSpoofing:
    """Maintains the anti-spoofing table. Does nothing if the kernel lacks nftables bridge support."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._nft = NftContext()
        # Set elements are changed through netlink directly, because libnftables takes five times as long.
        self._socket = NetlinkSocket(NETLINK_NETFILTER)
        self._endpoints: dict[str, NetworkEndpoint] = {}  # by host interface name
        self._supported = True
        self._can_rewrite_macs = True

    def rebuild(self, endpoints: Iterable[NetworkEndpoint]) -> None:
        """Atomically replace the table with one that covers exactly these endpoints."""
        self._endpoints = {endpoint.host_interface: endpoint for endpoint in endpoints}
        try:
            self._nft.apply(f"table bridge {self._name}\n")
        except NftError as error:
            self._supported = False
            log.error("anti-spoofing disabled: not supported by this kernel", error=str(error))
            return
        try:
            self._nft.apply(self._full_script())
        except NftError as error:  # some kernels forbid rules that modify packets in a user namespace
            self._can_rewrite_macs = False
            self._nft.apply(self._full_script())
            log.warning(
                "the kernel does not allow rewriting MAC addresses: "
                "containers with a custom MAC address are unreachable from other nodes",
                error=str(error),
            )

    def add(self, endpoints: Iterable[NetworkEndpoint]) -> None:
        new = {e.host_interface: e for e in endpoints if e.host_interface not in self._endpoints}
        if new and self._supported:
            self._send(
                nf.nft_new_element(nf.BRIDGE, self._name, e.set, e.packed, e.value.packed)
                for e in _endpoint_elements(new.values())
            )
            if script := _add_target_chains_script(self._name, new.values()):
                self._nft.apply(script)
            self._endpoints |= new

    def remove(self, endpoints: Iterable[NetworkEndpoint]) -> None:
        """Remove the endpoints from the table. Idempotent."""
        removed = [self._endpoints.pop(e.host_interface) for e in endpoints if e.host_interface in self._endpoints]
        if removed and self._supported:
            self._send(
                nf.nft_delete_element(nf.BRIDGE, self._name, e.set, e.packed) for e in _endpoint_elements(removed)
            )
            if script := _delete_target_chains_script(self._name, removed):
                self._nft.apply(script)

    def _send(self, messages: Iterable[NetlinkMessage]) -> None:
        try:
            self._socket.send_batch(nf.SUBSYSTEM, *messages)
        except OSError as error:
            raise NftError(f"failed to update nftables table bridge {self._name}: {error.strerror}") from None

    def desired_table(self) -> NftTable | None:
        """Return the desired table, or None if the kernel does not support it."""
        return NftTable(self._name, self._full_script(), family="bridge") if self._supported else None

    async def repair(self) -> None:
        self._nft.apply(self._full_script())

    def _full_script(self) -> str:
        table = antispoofing_table_script(self._name, rewrite_macs=self._can_rewrite_macs)
        return table + antispoofing_element_commands(self._name, self._endpoints.values())

    def close(self) -> None:
        """Close the sockets. The table stays in place for the running containers."""
        self._socket.close()
        self._nft.close()
