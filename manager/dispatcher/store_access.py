"""Asks a node whether it can use etcd, before its manager comes to depend on that."""

from __future__ import annotations

from typing import TYPE_CHECKING

from common.errors import Conflict, Unavailable
from common.model import Node
from common.net.store_api import StoreLocation
from common.protocol import wire
from manager.state.lookup import node_name

if TYPE_CHECKING:
    from manager.dispatcher.dispatcher import Dispatcher


async def require_store_access(dispatcher: Dispatcher, node: Node, location: StoreLocation) -> None:
    """Raise Conflict if the node cannot read the store, or Unavailable if it does not respond."""
    try:
        report = await dispatcher.check_node_network(node.id, wire.NetworkRequest(id="", store=location))
    except Unavailable as error:
        raise Unavailable(f"cannot check that node {node_name(node)} can use etcd: {error.message}") from None
    if report.store_error:
        raise Conflict(f"node {node_name(node)} cannot be a manager on etcd: {report.store_error}", ("node", node.id))
