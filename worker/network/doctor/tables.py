"""Reading nftables as facts. What a table should be is found by making it in an empty namespace and reading it back: so any
script that makes a table can be compared, without knowing what it means. Blocking: for pool threads.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator

from worker.network.checks import PRESENT, Facts, NftTable, Resource
from worker.network.kernel import namespaces, nft
from worker.network.kernel.netlink import NETLINK_NETFILTER, Message, NetlinkSocket, parse_attributes
from worker.network.kernel.nft import NftError

_GET_GENERATION = 10 << 8 | 16  # NFT_MSG_GETGEN of the subsystem nftables
_BLOCK = re.compile(r"(table|chain|set|map) (.+) {")
_ELEMENTS = "elements = {"


def desired_facts(table: NftTable) -> Facts:
    """What the table's script makes."""

    def apply_and_list() -> str:
        nft.apply_script(table.script)
        return nft.apply_script(_list_command(table))

    return parse_listing(namespaces.run_in_new(apply_and_list), table)


def read_facts(table: NftTable) -> Facts:
    """What the calling thread's namespace has."""
    try:
        return parse_listing(nft.apply_script(_list_command(table)), table)
    except NftError as error:
        if "No such file" not in str(error):
            raise
        return {}


def existence_facts(table: NftTable) -> Facts:
    """That there is such a table."""
    return {Resource("", _describe_table(table)): PRESENT}


def ruleset_generation() -> int:
    """The number of the last change to any table of the calling thread's namespace."""
    with NetlinkSocket(NETLINK_NETFILTER) as sock:
        payload = sock.get(Message(_GET_GENERATION, struct.pack(">BBH", 0, 0, 0)))
    return int.from_bytes(parse_attributes(payload[4:])[1], "big")


def parse_listing(listing: str, table: NftTable) -> dict[Resource, str]:
    """nft's listing: tables, chains, sets and maps are things, and so are their rules and elements."""
    found: dict[Resource, str] = {}
    inside, number = "", 0
    where = _describe_table(table)
    for line in _logical_lines(listing):
        if opened := _BLOCK.fullmatch(line):
            inside, number = f"{opened[1]} {opened[2]}", 0
            found[Resource("", where if opened[1] == "table" else f"{inside} of {where}")] = PRESENT
        elif line.startswith(_ELEMENTS):
            for element in line.removeprefix(_ELEMENTS).removesuffix("}").split(","):
                key, _, value = element.strip().partition(" : ")
                found[Resource("", f"element {key} of {inside} in {where}")] = value
        elif line not in ("", "}"):
            number += 1
            found[Resource("", f"line {number} of {inside} in {where}")] = f"`{line}`"
    return found


def _describe_table(table: NftTable) -> str:
    return f"table {table.name}" + (f" of {table.place}" if table.place else "")


def _logical_lines(listing: str) -> Iterator[str]:
    """Lines, with elements that go over several in one."""
    begun = ""
    for line in map(str.strip, listing.splitlines()):
        if begun or line.startswith(_ELEMENTS):
            begun = f"{begun} {line}" if begun else line
            if line.endswith("}"):
                yield begun
                begun = ""
        else:
            yield line


def _list_command(table: NftTable) -> str:
    return f"list table {table.family} {table.name}"
