"""Lets a service on a development node join an external network of that node, such as a bridge, which the store does not know."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.errors import NotFound
from common.model import ContainerSpec, Network, ServiceSpec
from manager.store.base import StoreView
from manager.validation.node_policy import with_node_policy


def with_local_networks(view: StoreView, spec: ServiceSpec, existing: Collection[str] | None) -> ServiceSpec:
    """Move the attachments that name no cluster network to `local_networks`. Raises NotFound.

    `existing` has the names of the node's networks. If it is None, a missing network fails the tasks instead.
    """
    if not runtime_policy(with_node_policy(view, spec).labels).assumes_single_node:
        return spec
    template = spec.task_template
    local = [each for each in template.networks if not _is_cluster_network(view, each.target)]
    if not local:
        return spec

    for name in (each.target for each in local):
        if existing is not None and name not in existing:
            raise NotFound(f"network {name} not found: create it with `shoal network create {name}`", ("network", name))

    container = template.container_spec or ContainerSpec()
    container = replace(container, local_networks=[*container.local_networks, *local])
    remaining = [each for each in template.networks if each not in local]
    return replace(spec, task_template=replace(template, container_spec=container, networks=remaining))


def _is_cluster_network(view: StoreView, reference: str) -> bool:
    return view.get(Network, reference) is not None or bool(view.find(Network, "name", reference))
