"""Finds the volumes that a node's Docker has, as on a former swarm. Only admins and commits may learn what else runs on a host."""

from __future__ import annotations

from common.auth import caller
from common.model import Node, Service, ServiceSpec
from common.model.shared import Mount
from manager.state.volumes.volumes import describe_nodes, find_volume_placement
from manager.store.base import StoreView


def list_uncopied_volumes(view: StoreView, spec: ServiceSpec) -> tuple[str, ...]:
    """Return the spec's volumes that only Docker has."""
    return tuple(
        name
        for name in _list_docker_volumes(view, spec)
        if not view.size(Node, "volume", name) and not find_volume_placement(view, name)
    )


def list_volumes_started_empty(view: StoreView, service: Service) -> list[str]:
    """Return the volumes that only Docker had when the service was created, if it still mounts them and Docker still has them."""
    if not service.uncopied_volumes:
        return []
    return [name for name in _list_docker_volumes(view, service.spec) if name in service.uncopied_volumes]


def describe_docker_volume_nodes(view: StoreView, name: str) -> str:
    return describe_nodes(view, [node.id for node in view.find(Node, "docker_volume", name)])


def _list_docker_volumes(view: StoreView, spec: ServiceSpec) -> list[str]:
    container = spec.task_template.container_spec
    identity = caller.current_caller()
    if container is None or not (identity.role == caller.ADMIN or identity.is_repository):
        return []
    names = dict.fromkeys(mount.source for mount in container.mounts if _is_stored_by_engine(mount))
    return [name for name in names if view.size(Node, "docker_volume", name)]


def _is_stored_by_engine(mount: Mount) -> bool:
    driver = mount.volume_options.driver_config if mount.volume_options else None
    return mount.type == "volume" and not (driver and "device" in (driver.options or ()))
