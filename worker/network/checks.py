"""Defines the checks that network components provide to the doctor. Each check can be compared and repaired independently.

A check compares two sets of facts, desired and observed. Facts map each resource to a description of its state:

    desired = {Resource("app", "address 10.0.1.1/24 of bridge br-5f3…"): PRESENT}
    observed = {}
    diff_network_state(desired, observed) → {Resource(…): "address 10.0.1.1/24 of bridge br-5f3… is missing"}
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path

import msgspec

from common.protocol.doctor import NetworkDifference

PRESENT = ""  # the state of a resource that only has to exist


class NftTable(msgspec.Struct, frozen=True):
    """Specifies an nftables table. `script` creates it from scratch, and `owner` identifies its namespace in messages."""

    name: str
    script: str
    owner: str = ""
    family: str = "inet"


class NetworkDriftCheck(msgspec.Struct, frozen=True, kw_only=True):
    """Describes how to compare and repair one part of the network.

    * `desired` returns the desired state, or None to skip the check for now. It runs on the event loop and has no side effects.
    * `read` returns the observed state. It runs in a pool thread, inside `namespace` (the host's if None), and is not used for
      tables.
    * `fetch`, if set, is awaited instead of `read`. It may return None to skip the check.
    * `repair` restores the desired state.
    * `networks` holds the IDs of the affected networks. It is empty for a node-wide check.
    * `automatic` includes the check in background scans. Turn it off for state that a privileged container may change on purpose.
    """

    name: str
    desired: Callable[[], Facts | NftTable | None]
    repair: Callable[[], Awaitable[None]]
    read: Callable[[], Facts] = dict
    fetch: Callable[[], Awaitable[Facts | None]] | None = None
    networks: frozenset[str] = frozenset()
    namespace: Path | None = None
    automatic: bool = True


CheckSource = Callable[[], Iterable[NetworkDriftCheck]]  # returns a component's current checks


class CheckedNetworkResource(msgspec.Struct, frozen=True, order=True):
    """Identifies a checked resource. `network` is a network name, or "" if node-wide. `subject` names it in messages."""

    network: str
    subject: str


Facts = Mapping[CheckedNetworkResource, str]


def diff_network_state(desired: Facts, observed: Facts) -> dict[CheckedNetworkResource, str]:
    """Return a message for each resource whose observed state differs from its desired state."""
    return {
        resource: _describe_difference(resource.subject, desired.get(resource), observed.get(resource))
        for resource in sorted(desired.keys() | observed.keys())
        if desired.get(resource) != observed.get(resource)
    }


def make_network_difference(
    resource: CheckedNetworkResource, text: str, *, repaired: bool = False
) -> NetworkDifference:
    return NetworkDifference(subject=resource.subject, network=resource.network, text=text, repaired=repaired)


def _describe_difference(subject: str, desired: str | None, observed: str | None) -> str:
    if observed is None:
        return f"{subject} is missing" + (f": it should be {desired}" if desired else "")
    if desired is None:
        return f"{subject} should not exist" + (f": it is {observed}" if observed else "")
    return f"{subject} is {observed or 'present'} instead of {desired or 'present'}"
