"""Resolves how a service is updated and rolled back. Admission stores the result, and the loops and plans read it.

An `update_config` or `rollback_config` applies as written. Without one, a service with a route, or a `shoal up` service with a published
port, starts first if two of its tasks can run next to each other. So does a backend of such a service (manager/state/backends). All
other services stop first, as in Swarm.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.runtime_policy import ready_timeout, runtime_policy
from common.model import SECOND, ContainerSpec, Service, ServiceSpec, TaskSpec, UpdateConfig
from common.model.service import Reservation
from common.model.service_policy import START_FIRST, STOP_FIRST, BackendRole, ServicePolicy, UpdatePolicy
from manager.state.software import must_run_alone
from manager.state.specs import host_mode_ports, is_rolling_back, is_trying_rotated_values, route_ports


def service_policy(service: Service) -> ServicePolicy:
    """Return the stored policy. It is missing or stale if a manager of version 0.2.0 or earlier admitted the spec."""
    stored = service.policy
    if stored is not None and stored.resolved_at == service.respecified_at:
        return stored
    return resolve_policy(service.spec)


def with_policy(service: Service, backend: BackendRole | None = None) -> Service:
    return replace(service, policy=replace(resolve_policy(service.spec, backend), resolved_at=service.respecified_at))


def resolve_policy(spec: ServiceSpec, backend: BackendRole | None = None) -> ServicePolicy:
    is_guarded = runtime_policy(spec.labels).guards_updates
    has_own_route = bool(spec.web and route_ports(spec))  # Docker's clients do not set `web`
    avoids_downtime = has_own_route or (is_guarded and is_exposed(spec)) or bool(backend and backend.can_overlap)
    if is_guarded and must_run_alone(spec):
        avoids_downtime = False
    default_order = START_FIRST if avoids_downtime and _can_overlap_tasks(spec) else STOP_FIRST

    if spec.update_config:
        update = _configured_policy(spec.update_config)
    elif is_guarded:
        update = UpdatePolicy(order=default_order, failure_action="rollback", has_trial=True)
    else:
        update = UpdatePolicy(order=default_order)

    if spec.rollback_config:
        rollback = _configured_policy(spec.rollback_config)
    else:  # a rollback does not overlap tasks that an update keeps apart
        rollback = UpdatePolicy(order=default_order if update.order == START_FIRST else STOP_FIRST)

    timeout = ready_timeout(spec.labels) * SECOND
    return ServicePolicy(
        update=update, rollback=rollback, tracks_stable_version=is_guarded, ready_timeout=timeout, backend=backend
    )


def active_update_policy(service: Service) -> UpdatePolicy:
    """Return the policy of the service's current update or rollback."""
    policy = service_policy(service)
    if is_trying_rotated_values(service):
        chosen = policy.rollback if policy.update.is_configured else policy.update
        return replace(chosen, failure_action="rollback")
    if is_rolling_back(service):
        return policy.rollback
    if service.fallback is None and not policy.update.is_configured:  # there is no stable version to restore
        return replace(policy.update, failure_action="pause", has_trial=False)
    return policy.update


def _configured_policy(config: UpdateConfig) -> UpdatePolicy:
    default = UpdatePolicy()
    return UpdatePolicy(
        parallelism=config.parallelism,
        delay=config.delay,
        monitor=config.monitor or default.monitor,
        max_failure_ratio=config.max_failure_ratio,
        order=config.order or default.order,
        failure_action=config.failure_action or default.failure_action,
        is_configured=True,
    )


def is_exposed(spec: ServiceSpec) -> bool:
    """Return whether clients outside the cluster reach the service's tasks, through a route or a published port."""
    return bool(spec.endpoint_spec and spec.endpoint_spec.ports) or bool(route_ports(spec))


def serves_requests(service: Service) -> bool:
    return is_exposed(service.spec) or service_policy(service).backend is not None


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
