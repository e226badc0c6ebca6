"""Stores what nodes report about themselves: the start of a session, a new description, and the shutdown of their host."""

from __future__ import annotations

from msgspec.structs import replace

from common.model import Node, NodeDescription, NodeStatus
from common.protocol.wire import Hello, ShutdownReport
from common.text.addresses import split_address
from manager.dispatcher.group_commit import NodeUpdateBatcher
from manager.dispatcher.heartbeat_forwarder import HeartbeatForwarder
from manager.dispatcher.node_shutdown import with_shutdown_report
from manager.state.volumes.preview_volumes import without_removed_previews
from manager.store.base import Store


class NodeRegistrar:
    """Updates Node objects. Each method raises Unavailable and NoSpace."""

    def __init__(self, store: Store, forwarder: HeartbeatForwarder) -> None:
        self._store = store
        self._forwarder = forwarder
        self._node_updates = NodeUpdateBatcher(store)

    async def register_node(self, node_id: str, hello: Hello, address: str) -> None:
        """Mark a node as ready at the start of its session, and store its description.

        Attached containers that the node no longer has are removed. `address` is empty if the connection has none.
        """
        self._forwarder.record_heartbeat(node_id)
        await self._forwarder.forward_heartbeats()  # otherwise the leader would mark the node as down again

        def mark_ready(node: Node) -> Node:
            status = NodeStatus(state="ready", addr=address or _manager_host(node) or node.status.addr)
            if hello.instance == node.instance:  # the same daemon has only reconnected
                status = replace(status, shutdown=node.status.shutdown)
            guests = [guest for guest in node.attached_containers if guest.container_id in hello.attached_containers]
            description = without_removed_previews(self._store.view(), hello.description)
            return replace(
                node, description=description, status=status, attached_containers=guests, instance=hello.instance
            )

        await self._node_updates.update(node_id, mark_ready)

    async def update_description(self, node_id: str, description: NodeDescription) -> None:
        def set_description(node: Node) -> Node:
            return replace(node, description=without_removed_previews(self._store.view(), description))

        await self._node_updates.update(node_id, set_description)

    async def record_shutdown(self, node_id: str, report: ShutdownReport) -> None:
        await self._node_updates.update(node_id, lambda node: with_shutdown_report(self._store.view(), node, report))


def _manager_host(node: Node) -> str:
    """Return the host of a manager's advertised address, because its local session has no remote address."""
    return split_address(node.manager_status.addr).host if node.manager_status else ""
