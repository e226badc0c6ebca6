"""Defines how a manager node accesses task containers on other nodes.

The manager returns the container's location and a grant for its node. That node's peer port serves a WebSocket, which tunnels one
HTTP connection to the Engine API endpoints for task containers. Binary messages carry the bytes, and an empty message closes one
direction. Once both are closed, the next connection starts.
"""

from __future__ import annotations

import msgspec

LOCATE_PATH = "/shoal/v1/containers"  # on the manager's UNIX socket; lists nodes, or locates /{container}
TUNNEL_PATH = "/shoal/v1/containers"  # on the peer port


class NodeLocation(msgspec.Struct, frozen=True, kw_only=True):
    """Locates a node. `address` is the host:port of its peer port, if it has one, and `host` is its display name."""

    node_id: str
    host: str
    address: str = ""
    grant: str = ""
    serves_api_1_56: bool = False  # 0.8.0 rejects that version of the Engine API


class ContainerLocation(NodeLocation, frozen=True, kw_only=True):
    """Locates a container. For a standalone container, `task_id` is empty and `task_name` is the container's name.

    `denial_reason`, if set, is why the caller may not enter the container even though it belongs to one of the caller's stacks.
    """

    task_id: str
    task_name: str
    container_id: str
    denial_reason: str = msgspec.field(name="closed", default="")
