"""Warns about settings that admission accepts but that will not have the effect that the user expects."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.model import Node, NodeDescription, Service, ServiceSpec
from common.model.slot_pin import PATH_MISSING
from common.one_off import ONE_OFF_LABEL
from common.specs.bind_mounts import normalize_host_path
from common.specs.devices import NVIDIA_RUNTIME, is_nvidia_gpu
from common.specs.docker_socket import find_socket_directory
from manager.scheduling.scheduler.placement import spread_preference_warnings
from manager.scheduling.scheduler.volume_topology import replication_warnings
from manager.state.previews.previews import find_group_of_stack
from manager.state.services.network_names import list_new_private_names
from manager.state.volumes.colocation import Link, find_group, find_socket_watchers, has_constraints
from manager.state.volumes.docker_volumes import describe_docker_volume_nodes, list_uncopied_volumes
from manager.state.volumes.group_locations import find_data_nodes
from manager.state.volumes.slot_pins import has_pinned_ports
from manager.state.volumes.volumes import describe_nodes, shared_volume_warnings
from manager.store.base import StoreView
from manager.validation.ignored_settings import ignored_setting_warnings
from manager.validation.sidecars import sidecar_warnings
from manager.validation.traefik import traefik_label_warnings

# The last part of the image names of tools that recreate containers. `all-in-one` is Nextcloud's.
_IMAGE_UPDATERS = ("watchtower", "ouroboros", "wud", "whats-up-docker", "tugtainer", "all-in-one")


def spec_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    """Yield the warnings for an admitted spec. Creates, updates, rollbacks, deploys and their plans all report them."""
    yield from spread_preference_warnings(spec.task_template)
    yield from ignored_setting_warnings(view, spec)
    yield from _restart_policy_warnings(spec)
    yield from _update_order_warnings(spec)
    yield from replication_warnings(view, spec)
    yield from shared_volume_warnings(view, spec)
    yield from traefik_label_warnings(view, spec)
    yield from _docker_socket_warnings(view, spec)
    yield from _socket_directory_warnings(spec)
    yield from _image_updater_warnings(spec)
    yield from _docker_volume_warnings(view, spec)
    yield from _runtime_warnings(view, spec)
    yield from _privileged_device_warnings(view, spec)
    yield from sidecar_warnings(view, spec)


def describe_private_names(view: StoreView, spec: ServiceSpec, before: Service | None) -> Iterator[str]:
    """Explain how to publish the names that a deploy adds on shared networks. A preview can publish none."""
    stack = spec.labels.get(STACK_LABEL, "")
    if find_group_of_stack(view, stack):
        return
    for network, names in list_new_private_names(view, spec, before.spec if before else ServiceSpec()):
        yield (
            f"on shared network {network.spec.name}, only stack {stack} resolves {', '.join(names)}, and other stacks use "
            f"{spec.name}: to publish a name to them, an admin deploys the same files with `shoal up`, which restarts nothing"
        )


def _docker_volume_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    for name in list_uncopied_volumes(view, spec):
        yield (
            f"WARNING: volume {name} starts empty, although Docker has a volume of that name on "
            f"{describe_docker_volume_nodes(view, name)}. To use Docker's data, follow docs/guides/from-docker.md"
        )


def _docker_socket_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    """Explain what a mount of Docker's socket misses in a cluster, once for each stack."""
    stack = spec.labels.get(STACK_LABEL, "")
    watchers = find_socket_watchers(view, stack)
    users = watchers or _find_socket_users(view, stack)
    if not users or users[0].spec.name != spec.name:
        return

    node_ids = _find_socket_group_data(view, watchers[0]) if watchers else ()
    if len(node_ids) > 1:
        yield (
            "the Docker socket lists only the containers of its own node, but the stack cannot run on one node, because "
            f"it has data on {describe_nodes(view, node_ids)}: bring the data together with `shoal volume move` or "
            "`shoal service repin`"
        )
    elif view.count(Node) > 1:
        yield (
            "the Docker socket lists only the containers of its own node, so this service does not see those on other "
            "nodes: give it and the services that it must see the same placement constraint"
        )


def _socket_directory_warnings(spec: ServiceSpec) -> Iterator[str]:
    """Warn even if no node has Docker yet, because installing it switches the running tasks."""
    container = spec.task_template.container_spec
    if container is None or not runtime_policy(spec.labels).runs_unmodified_files:
        return
    if directory := find_socket_directory(container.mounts):
        yield (
            f"the docker.sock in the mounted directory {directory} leads to Docker on a node that has Docker, or installs it "
            "later: to always reach Shoal, also mount /var/run/docker.sock:/docker.sock, and make the service use /docker.sock"
        )


def _image_updater_warnings(spec: ServiceSpec) -> Iterator[str]:
    container = spec.task_template.container_spec
    if container is None or not runtime_policy(spec.labels).runs_unmodified_files:
        return
    repository = container.image.partition("@")[0].rpartition("/")[2].partition(":")[0]
    if repository in _IMAGE_UPDATERS:
        yield (
            "this tool cannot update services, including its own, because their containers refer to images by digest. "
            "`shoal status` and `shoal image check` report newer images, and `shoal service upgrade` deploys them"
        )


def _find_socket_users(view: StoreView, stack: str) -> list[Service]:
    """Return the `shoal up` services that mount the socket, by name. A global one is meant to see only its own node."""
    users = [
        service
        for service in view.find(Service, "docker_socket", stack)
        if runtime_policy(service.spec.labels).runs_unmodified_files and ONE_OFF_LABEL not in service.spec.labels
        if service.spec.mode.replicated is not None and not service.pending_delete
    ]
    return sorted(users, key=lambda service: service.spec.name)


def _find_socket_group_data(view: StoreView, watcher: Service) -> Collection[str]:
    """Return the nodes that hold data of the services that should run next to `watcher`."""
    group = find_group(view, watcher, [Link.SOCKET])
    return find_data_nodes(view, (service for service in group.services if not has_constraints(service)))


def _update_order_warnings(spec: ServiceSpec) -> Iterator[str]:
    orders = [config.order for config in (spec.update_config, spec.rollback_config) if config]
    if "start-first" in orders and has_pinned_ports(spec):
        yield "using stop-first, because a task and its replacement need the same port on the same node"


def _restart_policy_warnings(spec: ServiceSpec) -> Iterator[str]:
    policy = spec.task_template.restart_policy
    defaults = ("", "any", "none") if runtime_policy(spec.labels).restarts_as_container else ("", "any")
    if spec.autoscale and policy and (policy.max_attempts or policy.condition not in defaults):
        yield "the restart condition and attempt limit have no effect: an autoscaled service replaces every task that exits"


def _runtime_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    container = spec.task_template.container_spec
    if container is None or not container.runtime:
        return
    nodes = [node.description for node in view.all(Node)]
    if any(_may_have_runtime(node, container.runtime) for node in nodes):
        return

    if container.runtime == NVIDIA_RUNTIME:
        remedy = "describe a node's GPUs with `nvidia-ctk cdi generate --output /etc/cdi/nvidia.yaml`"
    else:
        available = sorted({name for node in nodes for name in node.runtimes or ()})
        remedy = f"remove the setting, or use one of {', '.join(available)}"
    yield f"WARNING: no node has the runtime {container.runtime!r}: {remedy}"


def _may_have_runtime(node: NodeDescription, name: str) -> bool:
    if node.runtimes is None or name in node.runtimes:
        return True
    return name == NVIDIA_RUNTIME and any(map(is_nvidia_gpu, node.devices or ()))


def _privileged_device_warnings(view: StoreView, spec: ServiceSpec) -> Iterator[str]:
    """Nodes report a device only once a service uses it, so a first deploy gets no warning."""
    container = spec.task_template.container_spec
    if container is None or not container.privileged:
        return
    for device in container.devices:
        path = normalize_host_path(device.path_on_host)
        if {node.description.host_paths.get(path) for node in view.all(Node)} == {PATH_MISSING}:
            yield f"WARNING: no node has the device {path!r}, so the service starts without it"
