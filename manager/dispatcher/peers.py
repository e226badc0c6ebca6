"""Builds overlay network peers, which map container addresses to hosts so that nodes can reach each other's containers.

A peer ID is "<network ID>/<owner>". The owner is a task ID, a node ID, or "<node ID>@<container ID>" for an attached container.
All functions are pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from common.model import AttachedContainer, Cluster, Network, Node, Task, TaskState, WireGuard
from common.model.list_index import BY_NETWORK_ID, find_entries
from common.protocol.wire import Peer
from manager.state.tasks.slots import is_handing_over, is_on_lost_node, should_task_run
from manager.store.base import StoreView

_CONTAINER_SEPARATOR = "@"  # between the node ID and the container ID


def peer_network_id(id: str) -> str:
    return id.partition("/")[0]


def build_network_peer(view: StoreView, id: str) -> Peer | None:
    """Build the peer with this ID. Return None if it does not exist or its node has no data path address."""
    network_id, _, owner = id.partition("/")
    node_id = owner.partition(_CONTAINER_SEPARATOR)[0]
    if (task := view.get(Task, owner)) is not None:
        node_id = task.node_id
    node = view.get(Node, node_id)
    by_peer = _task_addresses(task, network_id) if task is not None else _node_addresses(node)
    addresses = by_peer.get(id)
    host = data_path_address(node)
    if not addresses or not host:
        return None
    cluster = next(iter(view.all(Cluster)), None)
    port = (cluster or Cluster(id="")).data_path_port
    return Peer(
        network_id=network_id,
        node_id=node_id,
        host=host,
        port=port,
        addresses=[address.partition("/")[0] for address in addresses],
        names=_container_names(node).get(id, []),
        preserves_client_ip=owner == node_id and node is not None and node.description.preserves_client_ip,
        wireguard=_wireguard_keys(node) if _is_encrypted(view, network_id) else None,
        sources=data_path_sources(node),
        is_down=task is not None and (_is_down(node) or is_handing_over(task)),
        is_being_replaced=is_handing_over(task),
        is_abandoned=_is_abandoned(view, task),
    )


def data_path_address(node: Node | None) -> str:
    """Return the node's advertised data path address, or else the source address of its session."""
    return node.description.data_path or node.status.addr if node is not None else ""


def data_path_sources(node: Node | None) -> list[str] | None:
    """Return the other addresses from which the node's VXLAN packets may come, or None if it does not report them.

    Behind a NAT, the source address of its session is one of them.
    """
    if node is None or node.description.data_path_sources is None:
        return None
    return sorted({*node.description.data_path_sources, node.status.addr} - {"", data_path_address(node)})


def peer_ids_on_network(view: StoreView, network_id: str) -> Iterator[str]:
    for task in view.find(Task, "network", network_id):
        yield from _task_addresses(task, network_id)
    for node in view.find(Node, "network", network_id):
        yield from (id for id in _node_addresses(node) if peer_network_id(id) == network_id)


def peers_affected_by_task(view: StoreView, before: Task | None, after: Task | None) -> Iterable[str]:
    nodes = {task.node_id for task in (before, after) if task is not None}
    affects_all = len(nodes) > 1 or _outage_flags(view, before) != _outage_flags(view, after)
    return _changed_ids(_task_addresses(before), _task_addresses(after), include_unchanged=affects_all)


def peers_affected_by_node(view: StoreView, before: Node | None, after: Node | None) -> Iterable[str]:
    """Yield the IDs of the peers that a node change affects.

    A new data path address or an outage affects all peers on the node, and new WireGuard keys affect those on encrypted networks.
    """
    moved = data_path_address(before) != data_path_address(after) or data_path_sources(before) != data_path_sources(
        after
    )
    rekeyed = _wireguard_keys(before) != _wireguard_keys(after)
    if moved or _is_down(before) != _is_down(after):
        yield from _peer_ids_on_node(view, after or before)
    elif rekeyed:
        yield from (id for id in _peer_ids_on_node(view, after or before) if _is_encrypted(view, peer_network_id(id)))
    yield from _changed_ids(
        _node_addresses(before),
        _node_addresses(after),
        include_unchanged=moved or _preserves_client_addresses(before) != _preserves_client_addresses(after),
    )
    yield from _changed_ids(_container_names(before), _container_names(after), include_unchanged=False)


def _peer_ids_on_node(view: StoreView, node: Node | None) -> Iterator[str]:
    if node is not None:
        for task in view.find(Task, "node", node.id):
            yield from _task_addresses(task)
        yield from _node_addresses(node)


def _is_down(node: Node | None) -> bool:
    return node is not None and node.status.state == "down"


def _outage_flags(view: StoreView, task: Task | None) -> tuple[bool, bool]:
    return is_handing_over(task), _is_abandoned(view, task)


def _is_abandoned(view: StoreView, task: Task | None) -> bool:
    return task is not None and not should_task_run(task) and is_on_lost_node(view, task)


def _preserves_client_addresses(node: Node | None) -> bool:
    return node is not None and node.description.preserves_client_ip


def _wireguard_keys(node: Node | None) -> WireGuard | None:
    return node.description.wireguard if node is not None else None


def _is_encrypted(view: StoreView, network_id: str) -> bool:
    network = view.get(Network, network_id)
    return network is not None and network.encrypted


def _changed_ids(
    before: Mapping[str, Sequence[str]], after: Mapping[str, Sequence[str]], *, include_unchanged: bool
) -> Iterator[str]:
    for id in dict.fromkeys((*before, *after)):
        if include_unchanged or before.get(id) != after.get(id):
            yield id


def _task_addresses(task: Task | None, network_id: str = "") -> dict[str, Sequence[str]]:
    """Return an assigned task's addresses on one network or on all, by peer ID. A task that has exited has none."""
    if task is None or not TaskState.ASSIGNED.order <= task.status.state.order <= TaskState.RUNNING.order:
        return {}
    attachments = task.networks_attachments
    selected = find_entries(attachments, BY_NETWORK_ID, network_id) if network_id else attachments
    return {f"{a.network_id}/{task.id}": a.addresses for a in selected if a.addresses}


def _container_names(node: Node | None) -> dict[str, list[str]]:
    return (
        {_container_peer_id(node, container): container.names for container in node.attached_containers}
        if node is not None
        else {}
    )


def _container_peer_id(node: Node, container: AttachedContainer) -> str:
    return f"{container.network_id}/{node.id}{_CONTAINER_SEPARATOR}{container.container_id}"


def _node_addresses(node: Node | None) -> dict[str, Sequence[str]]:
    if node is None:
        return {}
    addresses: dict[str, Sequence[str]] = {f"{a.network_id}/{node.id}": a.addresses for a in node.attachments}
    return addresses | {_container_peer_id(node, guest): guest.addresses for guest in node.attached_containers}
