"""Streams the settings of the TCP API, which are labels of the cluster and of this node, to the local node."""

from __future__ import annotations

from collections.abc import AsyncGenerator

import msgspec

from common.errors import Conflict, InvalidArgument
from common.model import Cluster, ClusterSpec, Node
from common.protocol.node_access import API_PORT_LABEL, find_api_host, parse_api_port
from common.protocol.users_api import ApiListenerConfig
from manager.scheduling.allocator.services import all_published_ports
from manager.store.base import Store, StoreView

_RESERVED_PORTS = (22, 80, 443, 2377, 5000, 7946)  # the API could take one of these first after a reboot


async def stream_listener_config(store: Store, node_id: str) -> AsyncGenerator[bytes, None]:
    """Yield a JSON line now and after each change."""
    events = store.watch()
    config = _read_config(store.view(), node_id)
    yield msgspec.json.encode(config) + b"\n"
    async for event in events:
        if not any(isinstance(change.object, Cluster | Node) for change in event.changes):
            continue
        current = _read_config(store.view(), node_id)
        if current != config:
            config = current
            yield msgspec.json.encode(config) + b"\n"


def _read_config(view: StoreView, node_id: str) -> ApiListenerConfig:
    cluster = next(iter(view.all(Cluster)), None)
    node = view.get(Node, node_id)
    if cluster is None or cluster.implicit or node is None or node.manager_status is None:
        return ApiListenerConfig()
    host = find_api_host(node.spec.labels, node.manager_status.addr)
    return ApiListenerConfig(host, parse_api_port(cluster.spec.labels), cluster.opens_api_port)


def check_api_port_change(view: StoreView, cluster: Cluster, spec: ClusterSpec) -> None:
    """Raise InvalidArgument or Conflict if the managers cannot serve the TCP API that `spec` enables."""
    text = spec.labels.get(API_PORT_LABEL)
    if text in (None, cluster.spec.labels.get(API_PORT_LABEL)):
        return
    port = parse_api_port(spec.labels)
    if not port:
        raise InvalidArgument(f"invalid port {text!r} for the TCP API: must be between 1 and 65535")
    if port in _RESERVED_PORTS:
        raise InvalidArgument(f"port {port} is needed for SSH or by Shoal: choose another port for the TCP API")
    for service, published in all_published_ports(view):
        if (published.published_port, published.protocol) == (port, "tcp"):
            raise Conflict(f"service {service.spec.name} publishes port {port}: choose another port for the TCP API")
    if cluster.implicit:
        raise InvalidArgument("the TCP API needs the cluster's CA: run `shoal swarm init` first")
