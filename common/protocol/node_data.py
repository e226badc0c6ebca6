"""Defines the endpoints that report which data a cluster loses when a node leaves it or is removed."""

from __future__ import annotations

import msgspec

from common.model.base import Spec

NODE_DATA_PATH = "/shoal/v1/cluster/node-data"  # on a manager, followed by /{id}
OWN_NODE_DATA_PATH = "/shoal/v1/node-data"  # on a daemon, for its own node
LEAVE_WARNINGS_PATH = "/shoal/v1/leave-warnings"  # on a manager, for the node that sends the request
# Clients recognize a node without a manager by this text.
NO_MANAGER_WARNING = (
    "no manager could report which volumes exist only on this node: services lose the data of any that do"
)


class DataLossWarnings(Spec, frozen=True, kw_only=True, omit_defaults=False):
    """`notes` repeats those of the `warnings` that name no loss, or an uncertain one. A client stops for the others."""

    warnings: list[str] = []
    notes: list[str] | msgspec.UnsetType = msgspec.UNSET  # Docker's endpoints omit it


class InitResult(Spec, frozen=True, kw_only=True, omit_defaults=False):
    """Holds the response of POST /swarm/init?warnings=1. `warnings` names the data that a forced quorum has abandoned."""

    node_id: str
    warnings: list[str] = []


class ImageWaitReport(Spec, frozen=True, kw_only=True, omit_defaults=False):
    """Describes an image that a drain waits for. `text` completes "waiting for". `remedy` is set while the pull is failing.

    `task` is the ID of the waiting task, or "" if the move of a volume waits.
    """

    task: str = ""
    text: str = ""
    remedy: str = ""


class NodeDataReport(DataLossWarnings, frozen=True, kw_only=True, omit_defaults=False):
    """`unique_blobs` counts the registry blobs that no other ready node has. `syncing_targets` names the backup
    targets whose other nodes are still receiving its backups. `moving_volumes` names those that the requested drain has yet to move.
    `drain_stops` has a warning for each service that a drain would stop or leave with fewer tasks.
    """

    unique_blobs: int = 0
    syncing_targets: list[str] = []
    moving_volumes: list[str] = []
    image_waits: list[ImageWaitReport] = []
    drain_stops: list[str] = msgspec.field(name="PlatformStops", default_factory=list)
