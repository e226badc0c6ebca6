"""Resolves how a service is updated and rolled back. Admission stores the result, and the loops and plans read it.

The policy is a pure function of the spec. docs/reference/updates.md has the same rules as a table. A key that a config
does not declare (common/compose/rollout_config.py) has the value that it would have without the config.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from common.compose.names import READY_TIMEOUT_LABEL
from common.compose.rollout_config import declared_config
from common.compose.runtime_policy import ready_timeout, runtime_policy
from common.model import SECOND, ContainerSpec, Service, ServiceSpec, TaskSpec, UpdateConfig
from common.model.service import Reservation
from common.model.service_policy import START_FIRST, STOP_FIRST, ServicePolicy, UpdatePolicy
from common.specs.devices import NVIDIA_RUNTIME
from manager.state.software import is_data_store, must_run_alone, runs_scheduler
from manager.state.tasks.specs import host_mode_ports, is_rolling_back, is_trying_rotated_values, route_ports
from manager.state.volumes.slot_pins import has_pinned_ports


class UpdateOrder(NamedTuple):
    order: str
    reason: str


def choose_update_order(spec: ServiceSpec) -> UpdateOrder:
    """Return the order in which deploys, drains and reboots replace the service's tasks."""
    if has_pinned_ports(spec):
        return UpdateOrder(STOP_FIRST, "it has a node-local port")
    if _inherits_anonymous_volume(spec):
        return UpdateOrder(STOP_FIRST, "it has an anonymous volume")
    if order := declared_update(spec).order:
        return UpdateOrder(order, "its update_config decides")
    if replaces_despite_failure(spec):
        return UpdateOrder(STOP_FIRST, "the node is for development")
    if not is_exposed(spec):
        return UpdateOrder(STOP_FIRST, "it has no route or published port")
    if obstacle := find_overlap_obstacle(spec):
        return UpdateOrder(STOP_FIRST, obstacle)
    return UpdateOrder(START_FIRST, "it has a route or published port")


def replaces_despite_failure(spec: ServiceSpec) -> bool:
    """Return whether an update replaces all tasks together and keeps no version to fall back to, as Compose does."""
    return spec.update_config is None and runtime_policy(spec.labels).replaces_despite_failure


def declared_update(spec: ServiceSpec) -> UpdateConfig:
    return declared_config(spec, spec.update_config)


def must_reopen_ports(spec: ServiceSpec) -> bool:
    """Return whether a new task fails unless it listens, because the user has asked for an overlap or set a `ready_timeout`."""
    requests_overlap = declared_update(spec).order == choose_update_order(spec).order == START_FIRST
    return requests_overlap or READY_TIMEOUT_LABEL in spec.labels


def service_policy(service: Service) -> ServicePolicy:
    """Return the stored policy, unless version 0.2.0 left it missing or stale, or version 0.4.0 inferred it from traffic."""
    stored = service.policy
    if stored is not None and stored.resolved_at == service.respecified_at and stored.backend is None:
        return stored
    return resolve_policy(service.spec)


def has_inferred_order(service: Service) -> bool:
    """Return whether version 0.4.0 stored another order than the service's definition yields."""
    stored = service.policy
    if stored is None or stored.backend is None or stored.update.is_configured:
        return False
    return stored.update.order != choose_update_order(service.spec).order


def with_policy(service: Service) -> Service:
    return replace(service, policy=replace(resolve_policy(service.spec), resolved_at=service.respecified_at))


def resolve_policy(spec: ServiceSpec) -> ServicePolicy:
    return ServicePolicy(
        update=_resolve_update(spec),
        rollback=_resolve_rollback(spec),
        tracks_stable_version=runtime_policy(spec.labels).guards_updates,
        ready_timeout=ready_timeout(spec.labels) * SECOND,
    )


def _resolve_update(spec: ServiceSpec) -> UpdatePolicy:
    order = choose_update_order(spec).order
    if replaces_despite_failure(spec):
        return UpdatePolicy(order=order, parallelism=0, failure_action="continue")
    if not runtime_policy(spec.labels).guards_updates:
        return _apply_config(UpdatePolicy(order=order), declared_update(spec))

    policy = _apply_config(UpdatePolicy(order=order, failure_action="rollback"), declared_update(spec))
    if runtime_policy(spec.labels).replaces_despite_failure:  # a development node has no trial by default
        return replace(policy, has_trial=policy.failure_action == "rollback")
    return replace(policy, has_trial=policy.failure_action != "continue")


def _resolve_rollback(spec: ServiceSpec) -> UpdatePolicy:
    declared = declared_config(spec, spec.rollback_config)
    if declared.order:
        order = choose_update_order(replace(spec, update_config=declared)).order
    elif find_overlap_obstacle(spec):
        order = STOP_FIRST
    else:
        order = choose_update_order(spec).order
    return _apply_config(UpdatePolicy(order=order), declared)


def active_update_policy(service: Service) -> UpdatePolicy:
    """Return the policy of the service's current update or rollback."""
    policy = service_policy(service)
    if is_trying_rotated_values(service):
        return replace(policy.rollback, failure_action="rollback", has_trial=policy.update.has_trial)
    if is_rolling_back(service):
        return policy.rollback
    if service.fallback is not None or replaces_despite_failure(service.spec):
        return policy.update
    failure_action = declared_update(service.spec).failure_action or "pause"  # there is no stable version to restore
    return replace(policy.update, failure_action=failure_action, has_trial=False)


def _apply_config(default: UpdatePolicy, declared: UpdateConfig) -> UpdatePolicy:
    """Return `default` with the declared keys. The caller has chosen the order, which a config cannot always decide."""
    return replace(
        default,
        parallelism=declared.parallelism,
        delay=declared.delay,
        monitor=declared.monitor or default.monitor,
        max_failure_ratio=declared.max_failure_ratio,
        failure_action=declared.failure_action or default.failure_action,
        is_configured=bool(declared.order),
    )


def is_exposed(spec: ServiceSpec) -> bool:
    """Return whether clients outside the cluster reach the service's tasks, through a route or a published port."""
    return bool(spec.endpoint_spec and spec.endpoint_spec.ports) or bool(route_ports(spec))


def serves_requests(service: Service) -> bool:
    return is_exposed(service.spec) or bool(service.listening_ports)


def find_overlap_obstacle(spec: ServiceSpec) -> str:
    """Return why two tasks of the service do not run together by default, or ""."""
    is_guarded = runtime_policy(spec.labels).guards_updates
    if not is_guarded and not (spec.web and route_ports(spec)):  # Docker's clients do not set `web`
        return "it has Swarm's defaults"
    if _has_writable_mount(spec):
        return "it has a writable mount"
    if is_guarded and must_run_alone(spec):
        return "it is a data store, queue worker or scheduler"
    return _find_resource_obstacle(spec)


def find_early_start_obstacle(spec: ServiceSpec, *, rollback: bool = False) -> str:
    """Return why a stop-first replacement must not start while the old task finishes its work, or "".

    It may if the service stops first only because it has no port, or is a queue worker.
    """
    policy = runtime_policy(spec.labels)
    if not policy.guards_updates:
        return "it has Swarm's defaults"
    if policy.replaces_despite_failure:
        return "the node is for development"

    declared = declared_config(spec, spec.rollback_config).order if rollback else ""
    if (declared or declared_update(spec).order) == STOP_FIRST:
        return "it sets order: stop-first"
    resolved = _resolve_rollback(spec) if rollback else _resolve_update(spec)
    if resolved.order == START_FIRST:
        return "it normally starts first"

    if has_pinned_ports(spec):
        return "it has a node-local port"
    if _has_writable_mount(spec):
        return "it has a writable mount"
    if is_data_store(spec):
        return "it is a data store"
    if runs_scheduler(spec):
        return "it is a scheduler"
    return _find_resource_obstacle(spec)


def _has_writable_mount(spec: ServiceSpec) -> bool:
    container = spec.task_template.container_spec or ContainerSpec()
    return any(not mount.read_only and mount.type not in ("tmpfs", "image") for mount in container.mounts)


def _find_resource_obstacle(spec: ServiceSpec) -> str:
    template = spec.task_template
    if spec.one_by_one or host_mode_ports(spec) or _has_exclusive_resources(template):
        return "it has a host-mode port, a device, a static address or ordered_start"
    if _needs_spare_capacity(template):
        return "it has reservations or max_replicas_per_node"
    return ""


def _inherits_anonymous_volume(spec: ServiceSpec) -> bool:
    """Return whether the spec declares a volume that a task can take over only from a predecessor that has stopped."""
    container = spec.task_template.container_spec
    if container is None or not runtime_policy(spec.labels).retains_data:
        return False
    return any(mount.anonymous and not mount.read_only for mount in container.mounts)


def _has_exclusive_resources(template: TaskSpec) -> bool:
    container = template.container_spec or ContainerSpec()
    has_static_address = any(each.ipv4_address or each.ipv6_address or each.mac_address for each in template.networks)
    has_devices = bool(container.devices or container.device_requests) or container.runtime == NVIDIA_RUNTIME
    return has_static_address or has_devices


def _needs_spare_capacity(template: TaskSpec) -> bool:
    """Return whether an extra task might not fit on any node, which would pause the update."""
    reservation = template.resources.reservations if template.resources else None
    return reservation not in (None, Reservation()) or bool(template.placement and template.placement.max_replicas)
