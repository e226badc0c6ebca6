"""Refuses the service fields that the previous release would drop, until the cluster is upgraded."""

from __future__ import annotations

from common.model import ServiceSpec
from manager.state.cluster_version import check_cluster_version
from manager.store.base import StoreView


def check_new_fields_supported(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> None:
    """Raises Conflict. A service that already has a field can be updated even if an older node has joined since."""
    if _has_umask(spec) and not _has_umask(old):
        check_cluster_version(view, "0.9.0", "umask")
    if _omits_service_name(spec) and not _omits_service_name(old):
        check_cluster_version(view, "0.9.0", "use_service_name_alias", only_managers=True)


def _has_umask(spec: ServiceSpec) -> bool:
    container = spec.task_template.container_spec
    return container is not None and container.umask is not None


def _omits_service_name(spec: ServiceSpec) -> bool:
    return any(network.omits_service_name for network in spec.task_template.networks)
