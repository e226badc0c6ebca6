"""Finds the reasons, apart from mounts, why a stack would not be a faithful replacement of Compose's containers."""

from __future__ import annotations

import re
from collections.abc import Iterator

from common.errors import InvalidArgument
from common.model import Node, ServiceSpec
from common.model.compose_import import ComposeContainer, FoundComposeProject
from common.protocol.compose_import_api import digest_value
from common.specs.bind_mounts import can_hold_data
from common.text.image_reference import parse_reference
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.stacks.compose_import.mounts import container_spec_of
from manager.stacks.translate import PreparedDeployment
from manager.state.lookup import node_name

_TUNNEL_IMAGE = re.compile(r"\b(autossh|cloudflared|frpc|netbird|newt|ngrok|rathole|tailscale|wireguard|zerotier)\b")


def find_obstacles(prepared: PreparedDeployment, project: FoundComposeProject, node: Node) -> Iterator[str]:
    yield from project.obstacles
    if not project.containers and not project.obstacles:
        yield "only its containers record its images and directories: run `docker compose create` on the node"
    if node.spec.availability != "active":
        yield f"the node accepts no tasks: run `shoal node update --availability active {node_name(node)}`"

    for key, spec in prepared.services.items():
        if not node_satisfies_placement(node, spec.task_template):
            yield f"the placement of service {key} excludes the node: add its constraints after the import"
    if project.is_running and (entrance := _find_open_entrance(prepared, project)):
        yield (
            f"{entrance}, so the stack could receive requests while it is being tested: run `docker compose stop` on the "
            "node, to import without that test"
        )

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
    if names := _find_changed_variables(container, spec):
        yield (
            f"service {key} would get other values for {', '.join(names)}: use the node's env files, for example with "
            "--env-file, and change the values after the import"
        )


def _find_changed_variables(container: ComposeContainer, spec: ServiceSpec) -> list[str]:
    pairs = (entry.partition("=") for entry in container_spec_of(spec).env)
    new = {name: digest_value(value.encode()) for name, equals, value in pairs if equals}
    inherited = {*container.image_variables}
    inherited |= {name for name in container.variables if name.lower().endswith("_proxy")}  # from Docker's config.json
    compared = (name for name in container.variables if name in new or name not in inherited)
    return sorted(name for name in compared if new.get(name) != container.variables[name])


def _find_open_entrance(prepared: PreparedDeployment, project: FoundComposeProject) -> str:
    """Describe a way into the stack that withholding its ports and routes does not close, or return ""."""
    for key, spec in prepared.services.items():
        if network := _find_open_network(prepared, spec):
            return f"service {key} is on network {network}"
        if _TUNNEL_IMAGE.search(container_spec_of(spec).image):
            return f"service {key} runs a tunnel"
    if not any(container.published_ports for container in project.containers):
        return "the project gets its work without a published port"
    return ""


def _find_open_network(prepared: PreparedDeployment, spec: ServiceSpec) -> str:
    """Return a network on which clients outside the stack can reach the service, or ""."""
    requests = prepared.translated.networks.values()
    private = {request["Name"] for request in requests if request.get("Driver") in (None, "", "overlay", "bridge")}
    targets = (attachment.target for attachment in spec.task_template.networks)
    return next((target for target in targets if target not in private and target != "none"), "")
