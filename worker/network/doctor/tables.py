"""Reads nftables tables as facts. All calls block and must run in a pool thread.

The desired facts come from applying the table's script in an empty namespace and listing the result. Any script can therefore be
compared without parsing it.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator

from worker.network.checks import PRESENT, CheckedNetworkResource, Facts, NftTable
from worker.network.kernel import namespaces, nft
from worker.network.kernel.netlink import (
    NETLINK_NETFILTER,
    NetlinkMessage,
    NetlinkSocket,
    parse_netlink_attributes,
    string_attribute,
)
from worker.network.kernel.nft import NftError

_GET_GENERATION = 10 << 8 | 16  # NFT_MSG_GETGEN in the nftables subsystem
_GET_TABLE = 10 << 8 | 1  # NFT_MSG_GETTABLE
_INET_FAMILY = 1
_TABLE_NAME_ATTRIBUTE = 1
_BLOCK = re.compile(r"(table|chain|set|map|ct timeout) (.+) {")
_ELEMENTS = "elements = {"
_TIMEOUT_POLICY = "policy = {"  # includes the namespace's own timeouts, which an administrator may have changed


def desired_nft_state(table: NftTable) -> Facts:
    """Return the facts that the table's script produces in an empty namespace."""

    def apply_and_list() -> str:
        nft.apply_nft_script(table.script)
        return nft.apply_nft_script(_list_command(table))

    return parse_nft_listing(namespaces.run_in_temporary_netns(apply_and_list), table)


def read_nft_state(table: NftTable) -> Facts:
    """Return the table's facts in the calling thread's namespace. The result is empty if the table is missing."""
    try:
        return parse_nft_listing(nft.apply_nft_script(_list_command(table)), table)
    except NftError as error:
        if "No such file" not in str(error):
            raise
        return {}


def nft_table_existence_state(table: NftTable) -> Facts:
    return {CheckedNetworkResource("", _describe_table(table)): PRESENT}


def nft_ruleset_generation() -> int:
    """Return the ruleset generation of the calling thread's namespace. Every change to any table increments it."""
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        payload = sock.get(NetlinkMessage(_GET_GENERATION, struct.pack(">BBH", 0, 0, 0)))
    return int.from_bytes(parse_netlink_attributes(payload[4:])[1], "big")


def has_inet_table(name: str) -> bool:
    """Return whether the table exists. Unlike listing it, this takes only microseconds."""
    request = struct.pack(">BBH", _INET_FAMILY, 0, 0) + string_attribute(_TABLE_NAME_ATTRIBUTE, name)
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        try:
            sock.get(NetlinkMessage(_GET_TABLE, request))
        except FileNotFoundError:
            return False
    return True


def parse_nft_listing(listing: str, table: NftTable) -> dict[CheckedNetworkResource, str]:
    """Parse an nft listing into one fact per table, chain, set, map, rule and element."""
    facts: dict[CheckedNetworkResource, str] = {}
    block, number = "", 0
    label = _describe_table(table)
    for line in _logical_lines(listing):
        if match := _BLOCK.fullmatch(line):
            block, number = f"{match[1]} {match[2]}", 0
            facts[CheckedNetworkResource("", label if match[1] == "table" else f"{block} of {label}")] = PRESENT
        elif line.startswith(_ELEMENTS):
            for element in line.removeprefix(_ELEMENTS).removesuffix("}").split(","):
                key, _, value = element.strip().partition(" : ")
                facts[CheckedNetworkResource("", f"element {key} of {block} in {label}")] = value
        elif line not in ("", "}") and not line.startswith(_TIMEOUT_POLICY):
            number += 1
            facts[CheckedNetworkResource("", f"line {number} of {block} in {label}")] = f"`{line}`"
    return facts


def _describe_table(table: NftTable) -> str:
    return f"table {table.name}" + (f" of {table.owner}" if table.owner else "")


def _logical_lines(listing: str) -> Iterator[str]:
    """Yield the listing's lines, joining element lists that span several lines."""
    pending = ""
    for line in map(str.strip, listing.splitlines()):
        if pending or line.startswith(_ELEMENTS):
            pending = f"{pending} {line}" if pending else line
            if line.endswith("}"):
                yield pending
                pending = ""
        else:
            yield line


def _list_command(table: NftTable) -> str:
    return f"list table {table.family} {table.name}"
