"""Defines the endpoints that list and change the nodes to which services are pinned."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from common.model.base import Spec

PINS_PATH = "/shoal/v1/cluster/pins"


class PinSummary(Spec, frozen=True, kw_only=True, omit_defaults=False):
    """Describes one pin. `service` is "" for a host path that no service mounts on that node anymore."""

    service: str = ""
    slot: int = 0
    node: str = ""
    node_state: str = ""
    reasons: list[str] = []


class PinListing(Spec, frozen=True, kw_only=True, omit_defaults=False):
    """Lists pins. `warnings` are about data that is not where the user expects it.

    `host_data` has the host paths that the existing services write to, by node name, if there are any.
    """

    pins: list[PinSummary] = []
    shared_paths: list[str] = []
    warnings: list[str] = []
    host_data: dict[str, list[str]] | UnsetType = UNSET


class RepinRequest(Spec, frozen=True, kw_only=True):
    """Pins a service to `node`. `source` selects the slots on that node, and is required if there are several nodes."""

    node: str
    source: str = ""


class RepinResult(Spec, frozen=True, kw_only=True, omit_defaults=False):
    services: list[str] = []
    warnings: list[str] = []
    pinned: bool = True  # false if the request has only ended the wait for a task on a silent node


class SharedPathsRequest(Spec, frozen=True, kw_only=True):
    """Replaces the cluster's shared paths with `paths`, which are separated by commas."""

    paths: str
