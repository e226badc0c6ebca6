"""Defines the requests with which a worker attaches standalone containers to cluster networks (POST and DELETE /shoal/v1/guests).

The control plane does not manage these containers, but it allocates their addresses so that they never conflict with those of
tasks.
"""

from __future__ import annotations

import msgspec

from common.errors import Forbidden
from common.model import AttachedContainer, Network

ATTACHMENTS_PATH = "/shoal/v1/guests"
NETWORK_LOOKUP_PATH = "/shoal/v1/guests/network"  # resolves a name or ID to a cluster network


def not_attachable_error(reference: str, name: str) -> Forbidden:
    """Build the error for a network that is not attachable, in Docker's wording."""
    return Forbidden(
        f"Could not attach to network {reference}: rpc error: code = PermissionDenied desc = "
        f"network {name} not manually attachable",
        ("network", reference),
    )


class NetworkAttachRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Requests an attachment to `network` (name or ID), with static `addresses` (no prefix length) and DNS `names`."""

    node_id: str
    container_id: str
    network: str
    addresses: list[str] = []
    names: list[str] = []


class NetworkLookupRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Looks up a cluster network by name or ID."""

    network: str


class NetworkLookupResponse(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    attachable: bool


class NetworkAttachResponse(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the network for the node to set up and the allocated addresses."""

    network: Network
    container: AttachedContainer = msgspec.field(name="guest")


class NetworkDetachRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Reports that a container has left a network."""

    node_id: str
    container_id: str
    network_id: str
