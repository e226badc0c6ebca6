"""Finds the reasons, apart from mounts and networks, why a stack would not be a faithful replacement of Compose's containers."""

from __future__ import annotations

from collections.abc import Iterator

from common.errors import InvalidArgument
from common.model import Node, ServiceSpec
from common.model.compose_import import ComposeContainer, FoundComposeProject
from common.specs.bind_mounts import can_hold_data, read_only_host_paths
from common.text.image_reference import parse_reference
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.stacks.compose_import.mounts import container_spec_of
from manager.stacks.plans.translate import PreparedDeployment
from manager.state.lookup import node_name


def find_obstacles(prepared: PreparedDeployment, project: FoundComposeProject, node: Node) -> Iterator[str]:
    yield from project.obstacles
    if not project.containers and not project.obstacles:
        yield "only its containers record its images and directories: run `docker compose create` on the node"
    if node.spec.availability != "active":
        yield f"the node accepts no tasks: run `shoal node update --availability active {node_name(node)}`"

    for key, spec in prepared.services.items():
        if not node_satisfies_placement(node, spec.task_template):
            yield f"the placement of service {key} excludes the node: add its constraints after the import"

    for container in project.containers:
        if container.service in prepared.services:
            yield from _compare_container(prepared, container)
        elif container.is_running:
            yield (
                f"container {container.name} is running, but this deploy has no service {container.service}: pass the "
                "files and profiles that Compose uses, or stop the container"
            )


def has_data(container: ComposeContainer) -> bool:
    return any(not mount.read_only and (mount.volume or can_hold_data(mount.source)) for mount in container.volumes)


def has_same_image_name(container: ComposeContainer, spec: ServiceSpec) -> bool:
    try:
        old = parse_reference(container.image)
        new = parse_reference(container_spec_of(spec).image)
    except InvalidArgument:
        return False
    return old.with_default_tag() == new.with_default_tag()


def _compare_container(prepared: PreparedDeployment, container: ComposeContainer) -> Iterator[str]:
    key = container.service
    spec = prepared.services[key]
    is_built = key in prepared.deployment.built_services
    if has_data(container) and not is_built and not has_same_image_name(container, spec):
        yield (
            f"service {key} has data from {container.image}, but would run {container_spec_of(spec).image}: change the "
            "image after the import"
        )
    is_global = spec.mode.global_ or spec.mode.global_job
    if is_global and (has_data(container) or read_only_host_paths(spec.task_template)):
        yield f"service {key} is global, so other nodes would run it with empty mounts: remove its `deploy.mode`"
    if not container.image_id:
        yield (
            f"the image of container {container.name} no longer exists: run `docker compose up -d --force-recreate` on the node"
        )
