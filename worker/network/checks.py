"""The doctor's boundary to the parts of the network: one check is what can be compared, and repaired, by itself.

Compared are facts: things of the network with a word about each, as they are wanted or as they are.

wanted = {Thing("app", "address 10.0.1.1/24 of bridge br-5f3…"): "is set"}
found = {}
compare(wanted, found) → {Thing(…): "address 10.0.1.1/24 of bridge br-5f3… is missing"}
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path

import msgspec

from common.doctor import Difference

PRESENT = ""  # the word about a thing of which nothing but its being there counts


class NftTable(msgspec.Struct, frozen=True):
    """An nftables table that should be what `script` makes where there is none. `place`: in whose namespace it is, for sentences."""

    name: str
    script: str
    place: str = ""
    family: str = "inet"


class Check(msgspec.Struct, frozen=True, kw_only=True):
    """`networks`: ids of those that it is about, none for the whole node's. `wanted` is asked on the event loop and changes
    nothing; it is None where there is nothing to compare now. `read` runs in a pool thread, in the namespace pinned at
    `namespace` (the host's where that is None), and is not asked where a table is wanted; `ask`, where there is one, is awaited
    instead, and None from it is nothing to compare. `repair` brings things to what is wanted. `automatic`: also without being
    asked; not for what a privileged container may have changed on purpose.
    """

    name: str
    wanted: Callable[[], Facts | NftTable | None]
    repair: Callable[[], Awaitable[None]]
    read: Callable[[], Facts] = dict
    ask: Callable[[], Awaitable[Facts | None]] | None = None
    networks: frozenset[str] = frozenset()
    namespace: Path | None = None
    automatic: bool = True


CheckSource = Callable[[], Iterable[Check]]  # the checks of one part of the network, as it is now


class Resource(msgspec.Struct, frozen=True, order=True):
    """`network` is a name, empty for what belongs to the whole node; `what` names the thing as a sentence's subject."""

    network: str
    what: str


Facts = Mapping[Resource, str]


def diff_facts(wanted: Facts, found: Facts) -> dict[Resource, str]:
    """A sentence about each thing that differs."""
    return {
        thing: _describe_difference(thing.what, wanted.get(thing), found.get(thing))
        for thing in sorted(wanted.keys() | found.keys())
        if wanted.get(thing) != found.get(thing)
    }


def make_difference(thing: Resource, text: str, *, repaired: bool = False) -> Difference:
    return Difference(thing=thing.what, network=thing.network, text=text, repaired=repaired)


def _describe_difference(what: str, wanted: str | None, found: str | None) -> str:
    if found is None:
        return f"{what} is missing" + (f": it should be {wanted}" if wanted else "")
    if wanted is None:
        return f"{what} should not be there" + (f": it is {found}" if found else "")
    return f"{what} is {found or 'there'} instead of {wanted or 'there'}"
