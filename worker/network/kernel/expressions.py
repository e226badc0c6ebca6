"""nf_tables rules by hand, expression by expression, for what nft's language is no good for: it has no words for some rules, and those
that move raw packet bytes into marks it compiles in one byte order or another, by its version. And sets' elements, for who changes them
often: nft reads all tables, chains and sets from the kernel before each change.

Pure, but for `read`. Names and numbers are those of linux/netfilter/nf_tables.h. Every expression works with one register.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence

from worker.network.kernel.netlink import (
    CREATE,
    NETLINK_NETFILTER,
    Message,
    NetlinkSocket,
    attribute,
    nested,
    parse_attributes,
    string_attribute,
)

INET, NETDEV, BRIDGE = 1, 5, 7
SUBSYSTEM = 10  # of nf_tables, in a batch
MARK, INPUT_NAME = 3, 6  # keys of `meta`
CT_DIRECTION, CT_MARK, CT_ZONE = 1, 3, 17  # keys of `ct`
ORIGINAL = b"\0"  # a direction

_GET_CHAIN, _NEW_RULE, _GET_RULE = (SUBSYSTEM << 8 | number for number in (4, 6, 7))
_NEW_ELEMENT, _DELETE_ELEMENT = (SUBSYSTEM << 8 | number for number in (12, 14))
_APPEND = 0x800
_REGISTER = 1  # 16 bytes
_NAME_SIZE = 16
_EQUAL, _NOT_EQUAL = 0, 1
_LINK_LAYER = 0
_CHAIN_ATTRIBUTES = (3, 4, 5, 7)  # name, hook, policy, type
_RULE_ATTRIBUTES = (2, 4)  # chain, expressions


def append_rule(family: int, table: str, chain: str, *expressions: bytes) -> Message:
    """For `Socket.send_batch`: one more rule at the chain's end."""
    body = (
        struct.pack(">BBH", family, 0, 0)
        + string_attribute(1, table)
        + string_attribute(2, chain)
        + nested(4, *expressions)
    )
    return Message(_NEW_RULE, body, CREATE | _APPEND)


def new_element(family: int, table: str, name: str, key: Sequence[bytes], value: bytes = b"") -> Message:
    """For `Socket.send_batch`: one more in the set, or with a value in the map, of this name. `key`: the parts of a concatenation."""
    data = (nested(2, attribute(1, value)),) if value else ()
    return Message(_NEW_ELEMENT, _element_body(family, table, name, key, *data), CREATE)


def delete_element(family: int, table: str, name: str, key: Sequence[bytes]) -> Message:
    return Message(_DELETE_ELEMENT, _element_body(family, table, name, key))


def _element_body(family: int, table: str, name: str, key: Sequence[bytes], *more: bytes) -> bytes:
    joined = b"".join(part + bytes(-len(part) % 4) for part in key)  # each begins a register
    element = nested(1, nested(1, attribute(1, joined)), *more)
    return (
        struct.pack(">BBH", family, 0, 0) + string_attribute(1, table) + string_attribute(2, name) + nested(3, element)
    )


def load_meta(key: int) -> bytes:
    return _expression("meta", _be32_attribute(1, _REGISTER), _be32_attribute(2, key))


def load_ct(key: int) -> bytes:
    return _expression("ct", _be32_attribute(1, _REGISTER), _be32_attribute(2, key))


def load_link_layer(offset: int, length: int) -> bytes:
    """Bytes of the frame's header, in the order in which they are there."""
    return _expression("payload", _be32_attribute(1, _REGISTER), *_payload_location(offset, length))


def match_equal(value: bytes) -> bytes:
    return _compare(_EQUAL, value)


def match_not_equal(value: bytes) -> bytes:
    return _compare(_NOT_EQUAL, value)


def store_ct(key: int, *, original: bool = False) -> bytes:
    """`original`: for that direction alone, where the key (a zone) knows directions."""
    direction = (attribute(3, ORIGINAL),) if original else ()
    return _expression("ct", _be32_attribute(2, key), *direction, _be32_attribute(4, _REGISTER))


def store_link_layer(offset: int, length: int) -> bytes:
    return _expression("payload", _be32_attribute(5, _REGISTER), *_payload_location(offset, length))


def pack_interface_name(name: str) -> bytes:
    """An interface's name as a register holds it."""
    return name.encode().ljust(_NAME_SIZE, b"\0")


def read_ruleset(family: int, table: str) -> Iterator[tuple[bytes, ...]]:
    """The chains and rules that the calling thread's namespace has in a table, as the kernel gives them back: what does not depend
    on when they were made, and nothing of how nft shows them."""
    header = struct.pack(">BBH", family, 0, 0)
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        for kind, parts in ((_GET_CHAIN, _CHAIN_ATTRIBUTES), (_GET_RULE, _RULE_ATTRIBUTES)):
            for payload in sock.dump(Message(kind, header + string_attribute(1, table))):
                found = parse_attributes(payload[4:])
                if found[1] == table.encode() + b"\0":
                    yield tuple(found.get(part, b"") for part in parts)


def _compare(how: int, value: bytes) -> bytes:
    return _expression("cmp", _be32_attribute(1, _REGISTER), _be32_attribute(2, how), nested(3, attribute(1, value)))


def _payload_location(offset: int, length: int) -> tuple[bytes, ...]:
    return _be32_attribute(2, _LINK_LAYER), _be32_attribute(3, offset), _be32_attribute(4, length)


def _expression(name: str, *parts: bytes) -> bytes:
    return nested(1, string_attribute(1, name), nested(2, *parts))


def _be32_attribute(kind: int, value: int) -> bytes:
    return attribute(kind, struct.pack(">I", value))
