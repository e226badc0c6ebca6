"""How a manager's node reaches the containers of tasks on other nodes.

Its manager says where a container is, and gives a grant for that node. The node's peer port then serves a web socket that carries
one HTTP connection to the endpoints of its Engine API that are about tasks' containers: binary messages are its bytes, and an
empty one is the end of one direction. After both ends the next connection begins.
"""

from __future__ import annotations

import msgspec

LOCATE_PATH = "/shoal/v1/containers"  # on the manager's UNIX socket: all nodes; with what a user calls a container behind it, that one's
TUNNEL_PATH = "/shoal/v1/containers"  # on nodes' peer ports


class NodeLocation(msgspec.Struct, frozen=True, kw_only=True):
    """`address` is host:port of the node's peer port, empty where it has none; `host` is what people call the node."""

    node_id: str
    host: str
    address: str = ""
    grant: str = ""


class ContainerLocation(NodeLocation, frozen=True, kw_only=True):
    """`task_id` is empty for a container of no task, whose own name is then `task_name`.

    `closed`: why the asker may not enter the container, though it is of a stack of his; "" where he may.
    """

    task_id: str
    task_name: str
    container_id: str
    closed: str = ""
