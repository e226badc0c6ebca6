"""Defines the results of `network doctor`: differences between the desired network state and a node's kernel.

The client POSTs to a daemon at DOCTOR_PATH. The daemon calls a manager at CLUSTER_DOCTOR_PATH, which queries each node over its
session.
"""

from __future__ import annotations

import msgspec

from common.model.base import EngineSpec

DOCTOR_PATH = "/shoal/v1/doctor"  # on the daemon's socket
CLUSTER_DOCTOR_PATH = "/shoal/v1/nodes-doctor"  # on the manager's socket
FORWARDING_BLOCKED = "the block of forwarded packets"  # prefix of `subject` for a third-party firewall


class NetworkDifference(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Describes one difference in the object `subject`. `network` is a name, or empty for node-wide state."""

    subject: str = msgspec.field(name="thing")
    text: str
    node: str = ""  # hostname
    network: str = ""
    repaired: bool = False


class NetworkDiagnosisRequest(EngineSpec, frozen=True, kw_only=True):
    """Requests a check of `networks` (names or IDs; empty for all). With `repair`, differences are fixed."""

    networks: list[str] = []
    repair: bool = False


class UnreachableNode(msgspec.Struct, frozen=True, kw_only=True):
    """Names a node that could not be queried, with the reason."""

    node: str
    reason: str


class NetworkDiagnosis(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the differences found and the hostnames of the checked nodes."""

    nodes: list[str] = []
    differences: list[NetworkDifference] = []
    unreachable: list[UnreachableNode] = []
