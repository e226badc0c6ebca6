"""Records in a `shoal up` service whether its node is for development. Only the manager decides that, never a client or a revision."""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.runtime_policy import labels_for_node, runtime_policy
from common.compose.sidecars import list_owner_names
from common.errors import InvalidArgument
from common.model import Node, ServiceSpec
from common.specs.single_node import list_single_node_settings
from manager.state.services.policy import is_exposed
from manager.store.base import StoreView


def is_development_cluster(view: StoreView) -> bool:
    return view.count(Node) == 1 and all(node.description.is_development for node in view.all(Node))


def with_node_policy(view: StoreView, spec: ServiceSpec) -> ServiceSpec:
    labels = labels_for_node(spec.labels, is_development=is_development_cluster(view))
    return spec if labels == spec.labels else replace(spec, labels=labels)


def check_single_node_settings(spec: ServiceSpec) -> None:
    """Raise InvalidArgument if the spec needs a development node and lacks one. Call `with_node_policy` first."""
    setting = next(list_single_node_settings(spec), None)
    if setting and not runtime_policy(spec.labels).assumes_single_node:
        raise InvalidArgument(
            f"{setting.key}: {setting.value} is not supported because containers may run on different nodes: "
            f"{setting.alternative}. Only `shoal up` on a development node accepts it"
        )

    template = spec.task_template
    if (owners := list_owner_names(template)) and not runtime_policy(spec.labels).is_deployed_with_project:
        raise InvalidArgument(
            f"service:{owners[0]} is not supported because containers may run on different nodes: "
            "only the services of `shoal up` can share a namespace"
        )

    container = template.container_spec
    if container and container.network_mode and (template.networks or container.local_networks or is_exposed(spec)):
        raise InvalidArgument(
            f"network_mode: {container.network_mode} excludes networks, ports and routes: set them on the network's owner"
        )
