"""Defines the checks that network components provide to the doctor. Each check can be compared and repaired independently.

A check compares two sets of facts, desired and observed. Facts map each resource to a description of its state:

    desired = {Resource("app", "address 10.0.1.1/24 of bridge br-5f3…"): PRESENT}
    observed = {}
    diff_facts(desired, observed) → {Resource(…): "address 10.0.1.1/24 of bridge br-5f3… is missing"}
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path

import msgspec

from common.protocol.doctor import Difference

PRESENT = ""  # the state of a resource that only has to exist


class NftTable(msgspec.Struct, frozen=True):
    """Specifies an nftables table by the `script` that creates it from scratch. `place` names the namespace's owner in messages."""

    name: str
    script: str
    place: str = ""
    family: str = "inet"


class Check(msgspec.Struct, frozen=True, kw_only=True):
    """Describes how to compare and repair one part of the network.

    * `wanted` returns the desired state, or None to skip the check for now. It runs on the event loop and has no side effects.
    * `read` returns the observed state. It runs in a pool thread, inside `namespace` (the host's if None), and is not used for
      tables.
    * `ask`, if set, is awaited instead of `read`. It may return None to skip the check.
    * `repair` restores the desired state.
    * `networks` holds the IDs of the affected networks. It is empty for a node-wide check.
    * `automatic` includes the check in background scans. Turn it off for state that a privileged container may change on purpose.
    """

    name: str
    wanted: Callable[[], Facts | NftTable | None]
    repair: Callable[[], Awaitable[None]]
    read: Callable[[], Facts] = dict
    ask: Callable[[], Awaitable[Facts | None]] | None = None
    networks: frozenset[str] = frozenset()
    namespace: Path | None = None
    automatic: bool = True


CheckSource = Callable[[], Iterable[Check]]  # returns a component's current checks


class Resource(msgspec.Struct, frozen=True, order=True):
    """Identifies a checked resource. `network` is a network name, or "" if node-wide. `what` is the noun phrase used in messages."""

    network: str
    what: str


Facts = Mapping[Resource, str]


def diff_facts(wanted: Facts, found: Facts) -> dict[Resource, str]:
    """Return a message for each resource whose observed state differs from its desired state."""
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
