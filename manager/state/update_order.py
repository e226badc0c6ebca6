"""Decides whether a task's replacement starts before the task stops, in updates, rollbacks, drains and rebalancing.

A configured order always applies. Without one, a service with a route, or a `shoal up` service with a published port, starts first if
two of its tasks can run next to each other. All other services stop first, as in Swarm.
"""

from __future__ import annotations

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import ContainerSpec, Service, ServiceSpec, Task, TaskSpec
from common.model.service import Reservation
from manager.state.slot_pins import has_pinned_ports
from manager.state.specs import host_mode_ports, route_ports
from manager.state.volumes import single_writer_volume
from manager.store.base import StoreView

START_FIRST, STOP_FIRST = "start-first", "stop-first"


def update_order(spec: ServiceSpec, *, rollback: bool = False) -> str:
    """Return the configured order, or else the default for this spec."""
    if config := spec.rollback_config if rollback else spec.update_config:
        return config.order or STOP_FIRST
    if spec.update_config and spec.update_config.order != START_FIRST:
        return STOP_FIRST  # a rollback does not overlap tasks that an update keeps apart
    is_exposed_project = COMPOSE_MODE_LABEL in spec.labels and is_exposed(spec)
    has_own_route = bool(spec.web and route_ports(spec))  # Docker's clients set neither the label nor `web`
    return START_FIRST if (is_exposed_project or has_own_route) and _can_overlap_tasks(spec) else STOP_FIRST


def is_exposed(spec: ServiceSpec) -> bool:
    """Return whether clients outside the cluster reach the service's tasks, through a route or a published port."""
    return bool(spec.endpoint_spec and spec.endpoint_spec.ports) or bool(route_ports(spec))


def default_failure_action(spec: ServiceSpec) -> str:
    """Return the failure action of a service that has no `update_config`."""
    return "rollback" if COMPOSE_MODE_LABEL in spec.labels else "pause"


def starts_replacement_first(view: StoreView, service: Service, task: Task, *, rollback: bool = False) -> bool:
    """Return whether `task` keeps running until its replacement is ready."""
    spec = service.spec
    is_configured = (spec.rollback_config if rollback else spec.update_config) is not None
    return (
        update_order(spec, rollback=rollback) == START_FIRST
        and (is_configured or task.status.stateless)  # only the worker knows the volumes that the image declares
        and not single_writer_volume(view, service)
        and not has_pinned_ports(spec)  # the replacement needs the same port on the same node
    )


def _can_overlap_tasks(spec: ServiceSpec) -> bool:
    template = spec.task_template
    return not (
        spec.one_by_one
        or host_mode_ports(spec)
        or _has_exclusive_resources(template)
        or _needs_spare_capacity(template)
    )


def _has_exclusive_resources(template: TaskSpec) -> bool:
    container = template.container_spec or ContainerSpec()
    return (
        any(not mount.read_only and mount.type not in ("tmpfs", "image") for mount in container.mounts)
        or bool(container.devices or container.device_requests)
        or any(network.ipv4_address or network.ipv6_address or network.mac_address for network in template.networks)
    )


def _needs_spare_capacity(template: TaskSpec) -> bool:
    """Return whether an extra task might not fit on any node, which would pause the update."""
    reservation = template.resources.reservations if template.resources else None
    return reservation not in (None, Reservation()) or bool(template.placement and template.placement.max_replicas)
