"""Builds nf_tables netlink messages directly, for cases that libnftables handles poorly.

The nft language cannot express some rules. When a rule copies packet bytes into a mark, their byte order depends on the nft version.
Frequent set updates are also faster here, because nft reads every table, chain and set from the kernel before each change.

Only `read_nft_ruleset` performs I/O. Constants are from linux/netfilter/nf_tables.h. All expressions use the same register.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence

from worker.network.kernel.netlink import (
    CREATE,
    NETLINK_NETFILTER,
    NetlinkMessage,
    NetlinkSocket,
    nested_attribute,
    netlink_attribute,
    parse_netlink_attributes,
    string_attribute,
)

INET, NETDEV, BRIDGE = 1, 5, 7
SUBSYSTEM = 10  # NFNL_SUBSYS_NFTABLES
MARK, INPUT_NAME = 3, 6  # `meta` keys
CT_DIRECTION, CT_MARK, CT_ZONE = 1, 3, 17  # `ct` keys
ORIGINAL = b"\0"  # the original conntrack direction

_GET_CHAIN, _NEW_RULE, _GET_RULE = (SUBSYSTEM << 8 | number for number in (4, 6, 7))
_NEW_ELEMENT, _DELETE_ELEMENT = (SUBSYSTEM << 8 | number for number in (12, 14))
_APPEND = 0x800
_REGISTER = 1  # 16 bytes
_NAME_SIZE = 16
_EQUAL, _NOT_EQUAL = 0, 1
_LINK_LAYER = 0
_CHAIN_ATTRIBUTES = (3, 4, 5, 7)  # name, hook, policy, type
_RULE_ATTRIBUTES = (2, 4)  # chain, expressions


def nft_append_rule(family: int, table: str, chain: str, *expressions: bytes) -> NetlinkMessage:
    body = (
        struct.pack(">BBH", family, 0, 0)
        + string_attribute(1, table)
        + string_attribute(2, chain)
        + nested_attribute(4, *expressions)
    )
    return NetlinkMessage(_NEW_RULE, body, CREATE | _APPEND)


def nft_new_element(family: int, table: str, name: str, key: Sequence[bytes], value: bytes = b"") -> NetlinkMessage:
    """Build a message that adds an element to a set, or to a map if `value` is given. `key` holds a concatenated key's parts."""
    data = (nested_attribute(2, netlink_attribute(1, value)),) if value else ()
    return NetlinkMessage(_NEW_ELEMENT, _element_body(family, table, name, key, *data), CREATE)


def nft_delete_element(family: int, table: str, name: str, key: Sequence[bytes]) -> NetlinkMessage:
    return NetlinkMessage(_DELETE_ELEMENT, _element_body(family, table, name, key))


def _element_body(family: int, table: str, name: str, key: Sequence[bytes], *extra: bytes) -> bytes:
    joined = b"".join(part + bytes(-len(part) % 4) for part in key)  # align each part to a register
    element = nested_attribute(1, nested_attribute(1, netlink_attribute(1, joined)), *extra)
    return (
        struct.pack(">BBH", family, 0, 0)
        + string_attribute(1, table)
        + string_attribute(2, name)
        + nested_attribute(3, element)
    )


def nft_load_meta(key: int) -> bytes:
    return _expression("meta", _be32_attribute(1, _REGISTER), _be32_attribute(2, key))


def nft_load_conntrack(key: int) -> bytes:
    return _expression("ct", _be32_attribute(1, _REGISTER), _be32_attribute(2, key))


def nft_load_link_layer(offset: int, length: int) -> bytes:
    """Load bytes from the link-layer header, without changing their order."""
    return _expression("payload", _be32_attribute(1, _REGISTER), *_payload_location(offset, length))


def nft_match_equal(value: bytes) -> bytes:
    return _compare(_EQUAL, value)


def nft_match_not_equal(value: bytes) -> bytes:
    return _compare(_NOT_EQUAL, value)


def nft_store_conntrack(key: int, *, original: bool = False) -> bytes:
    """Store the register in a conntrack key. `original` limits a directional key, such as the zone, to the original direction."""
    direction = (netlink_attribute(3, ORIGINAL),) if original else ()
    return _expression("ct", _be32_attribute(2, key), *direction, _be32_attribute(4, _REGISTER))


def nft_store_link_layer(offset: int, length: int) -> bytes:
    return _expression("payload", _be32_attribute(5, _REGISTER), *_payload_location(offset, length))


def pack_interface_name(name: str) -> bytes:
    """Encode an interface name as it is stored in a register."""
    return name.encode().ljust(_NAME_SIZE, b"\0")


def read_nft_ruleset(family: int, table: str) -> Iterator[tuple[bytes, ...]]:
    """Yield the raw attributes of a table's chains and rules in the calling thread's namespace.

    Handles are omitted, so the result depends neither on creation time nor on nft's output format.
    """
    header = struct.pack(">BBH", family, 0, 0)
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        for kind, parts in ((_GET_CHAIN, _CHAIN_ATTRIBUTES), (_GET_RULE, _RULE_ATTRIBUTES)):
            for payload in sock.dump(NetlinkMessage(kind, header + string_attribute(1, table))):
                attrs = parse_netlink_attributes(payload[4:])
                if attrs[1] == table.encode() + b"\0":
                    yield tuple(attrs.get(part, b"") for part in parts)


def _compare(op: int, value: bytes) -> bytes:
    return _expression(
        "cmp", _be32_attribute(1, _REGISTER), _be32_attribute(2, op), nested_attribute(3, netlink_attribute(1, value))
    )


def _payload_location(offset: int, length: int) -> tuple[bytes, ...]:
    return _be32_attribute(2, _LINK_LAYER), _be32_attribute(3, offset), _be32_attribute(4, length)


def _expression(name: str, *parts: bytes) -> bytes:
    return nested_attribute(1, string_attribute(1, name), nested_attribute(2, *parts))


def _be32_attribute(kind: int, value: int) -> bytes:
    return netlink_attribute(kind, struct.pack(">I", value))
