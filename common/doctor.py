"""What `network doctor` finds: differences between what the control plane wants of the network and what a node's kernel has.

Asked for by POST: of a daemon at DOCTOR, which asks a manager for all nodes at NODES, and that each node in its session.
"""

from __future__ import annotations

import msgspec

from common.model.base import EngineSpec

DOCTOR_PATH = "/shoal/v1/doctor"  # on the daemon's socket
CLUSTER_DOCTOR_PATH = "/shoal/v1/nodes-doctor"  # on a manager's
FORWARDING_BLOCKED = "the block of forwarded packets"  # how the thing begins that another program's firewall is


class Difference(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """`thing` is what differs, `text` the sentence about it; `network` is a name, empty for what belongs to the whole node."""

    thing: str
    text: str
    node: str = ""  # its hostname
    network: str = ""
    repaired: bool = False


class DiagnosisRequest(EngineSpec, frozen=True, kw_only=True):
    """`networks`: names or ids, none for all. `repair`: put right what differs."""

    networks: list[str] = []
    repair: bool = False


class UnreachableNode(msgspec.Struct, frozen=True, kw_only=True):
    """A node that could not be asked, and why."""

    node: str
    reason: str


class Diagnosis(msgspec.Struct, frozen=True, kw_only=True):
    """`nodes`: hostnames of those that were looked at."""

    nodes: list[str] = []
    differences: list[Difference] = []
    unreachable: list[UnreachableNode] = []
