"""Records in a `shoal up` service whether its node is for development. Only the manager decides that, never a client or a revision."""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.runtime_policy import labels_for_node
from common.model import Node, ServiceSpec
from manager.store.base import StoreView


def is_development_cluster(view: StoreView) -> bool:
    return view.count(Node) == 1 and all(node.description.is_development for node in view.all(Node))


def with_node_policy(view: StoreView, spec: ServiceSpec) -> ServiceSpec:
    labels = labels_for_node(spec.labels, is_development=is_development_cluster(view))
    return spec if labels == spec.labels else replace(spec, labels=labels)
