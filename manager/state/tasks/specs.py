"""Versions a service's task template, and looks up the spec of a task by its version.

This module owns `Service.spec_version`, `highest_version`, `past_templates`, `past_ports`, `past_endpoints` and `forced_out_versions`.
The API and the dispatcher fill in the rest of a task.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from common.compose.rollout_config import declared_config
from common.model import (
    ContainerSpec,
    EndpointSpec,
    Network,
    PortConfig,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
    UpdateConfig,
    Version,
)
from common.model.service import (
    DNSConfig,
    Limit,
    Placement,
    Privileges,
    Reservation,
    ResourceRequirements,
    TargetPorts,
    TaskEndpoint,
    TaskRestartPolicy,
)
from common.model.shared import EMPTY_LABEL, EXTERNAL_LABEL, BindOptions, HealthConfig, Mount, VolumeOptions
from common.specs.volume_labels import PLACEMENT_LABELS
from common.web.service_routes import all_web_routes, explicit_web_routes
from manager.state.tasks.scale import preserve_autoscaled_replicas
from manager.store.base import StoreView
from manager.store.indices import port_key


def task_spec(view: StoreView, task: Task) -> TaskSpec | None:
    """Return the spec that `task` runs, or None if it was deleted along with the service."""
    if task.spec is not None:
        return task.spec
    service = view.get(Service, task.service_id)
    if service is None:
        return None
    spec = _with_run_args(service, task, task_template_at_version(service, task.spec_version.index))
    return _without_image_health_check(spec) if service.spec.schedule else spec


def _without_image_health_check(spec: TaskSpec) -> TaskSpec:
    """Disable the image's health check unless the spec configures one. A job often shares its image with a server."""
    container = spec.container_spec
    if container is None or container.healthcheck not in (None, HealthConfig()):
        return spec
    return replace(spec, container_spec=replace(container, healthcheck=HealthConfig(test=["NONE"])))


def _with_run_args(service: Service, task: Task, spec: TaskSpec) -> TaskSpec:
    """Apply the argument override of the task's job run, if there is one."""
    if task.job_iteration is None or service.job_status is None or spec.container_spec is None:
        return spec
    args = next((run.args for run in service.job_status.runs if run.iteration == task.job_iteration.index), None)
    return spec if args is None else replace(spec, container_spec=replace(spec.container_spec, args=args))


def task_template_at_version(service: Service, version: int) -> TaskSpec:
    """Return the task template of `version`, or the current template if that version is no longer stored."""
    if version == service.spec_version.index:
        return service.spec.task_template
    return service.past_templates.get(version, service.spec.task_template)


def with_spec_and_networks(view: StoreView, task: Task, **changes: Any) -> Task:
    """Return `task` with its spec and networks filled in and `changes` applied, for use outside the store."""
    if task.networks_attachments:
        changes["networks_attachments"] = tuple(
            replace(attachment, network=view.get(Network, attachment.network_id))
            for attachment in task.networks_attachments
        )
    return replace(task, spec=task_spec(view, task), **changes)


def host_mode_ports(spec: ServiceSpec) -> list[PortConfig]:
    """Return the host-mode ports, which are the only part of the endpoint that cannot change while a task runs."""
    return [port for port in spec.endpoint_spec.ports if port.publish_mode == "host"] if spec.endpoint_spec else []


def uses_ingress(spec: ServiceSpec) -> bool:
    """Return whether the service has an ingress port or a route, which puts its tasks on the ingress network."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else ()
    return any(port.publish_mode == "ingress" for port in ports) or bool(all_web_routes(spec))


def _build_task_endpoint(spec: ServiceSpec) -> TaskEndpoint:
    return TaskEndpoint(host_ports=host_mode_ports(spec), uses_ingress=uses_ingress(spec))


def _can_serve_spec(endpoint: TaskEndpoint, spec: ServiceSpec) -> bool:
    """Return whether a task with this endpoint can serve the spec's ports and routes."""
    return endpoint.host_ports == host_mode_ports(spec) and (endpoint.uses_ingress or not uses_ingress(spec))


def _has_outdated_endpoint(service: Service, version: int, spec: ServiceSpec) -> bool:
    """Return whether the tasks of a past `version` are known to have an endpoint that cannot serve `spec`."""
    endpoint = service.past_endpoints.get(version)  # releases before 0.8.0 recorded none
    return endpoint is not None and not _can_serve_spec(endpoint, spec)


def route_ports(spec: ServiceSpec) -> dict[str, int]:
    """Return the task port of each configured route that forwards requests, by host and path."""
    routes = explicit_web_routes(spec)
    return {route.host_path: route.port for route in routes if not (route.redirect or route.maintenance)}


def _target_ports(spec: ServiceSpec) -> TargetPorts:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else ()
    return TargetPorts(
        routes={route.host_path: route.port for route in all_web_routes(spec) if not route.redirect},
        published={port_key(p): p.target_port for p in ports if p.published_port and p.publish_mode == "ingress"},
    )


def changes_target_port(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Return whether a route or an ingress port that both specs have leads to a different port of the tasks."""
    before = _target_ports(old)
    after = _target_ports(new)
    for old_ports, new_ports in ((before.routes, after.routes), (before.published, after.published)):
        for key in old_ports.keys() & new_ports.keys():
            if old_ports[key] and new_ports[key] and old_ports[key] != new_ports[key]:
                return True
    return False


def target_port_overrides(service: Service, version: int) -> TargetPorts | None:
    """Return the target ports in which tasks of `version` differ from the current spec, or None if there are none.

    A port change that does not replace the tasks applies to them immediately.
    """
    past = service.past_ports.get(version)
    if past is None or not is_replaced_version(service, version):
        return None
    current = _target_ports(service.spec)
    overrides = TargetPorts(
        routes={key: port for key, port in past.routes.items() if current.routes.get(key, port) != port},
        published={key: port for key, port in past.published.items() if current.published.get(key, port) != port},
    )
    return overrides if overrides.routes or overrides.published else None


def task_route_ports(service: Service, task: Task) -> tuple[int, ...]:
    """Return the ports on which the task serves configured routes. Routes added after its version do not count.

    During an update or its rollback, a new task is also expected to open the published ports that the fallback version has open.
    """
    ports, version = route_ports(service.spec), task.spec_version.index
    if ports and version in service.past_ports and is_replaced_version(service, version):
        ports = {key: port for key, port in service.past_ports[version].routes.items() if key in ports}
    awaited = set(ports.values())
    if task.spec_version == service.spec_version and (expected := _stable_open_ports(service)):
        published = _target_ports(service.spec).published
        awaited.update(published[key] for key in expected if key in published)
    return tuple(sorted(awaited))


def is_rolling_back(service: Service) -> bool:
    return service.update_status is not None and service.update_status.state == "rollback_started"


def is_trying_rotated_values(service: Service) -> bool:
    """Return whether a rollback runs the stable version's code with newer values, and can still return to the earlier ones."""
    return is_rolling_back(service) and service.fallback is not None


def _stable_open_ports(service: Service) -> list[str]:
    if is_rolling_back(service):
        return service.restored_ports
    return service.fallback.open_ports if service.fallback else []


def is_replaced_version(service: Service, version: int) -> bool:
    return version != service.spec_version.index and is_version_outdated(service, version)


def _record_target_ports(service: Service) -> dict[int, TargetPorts]:
    """Return `past_ports` with an entry for each version that uses the current spec's ports, before the spec is replaced."""
    if (ports := _target_ports(service.spec)) == TargetPorts() and not service.past_ports:
        return {}
    versions = (service.spec_version.index, *service.past_templates)
    return service.past_ports | {version: ports for version in versions if not is_replaced_version(service, version)}


def is_same_task_template(first: TaskSpec, second: TaskSpec) -> bool:
    """Return whether two templates are equivalent. Some clients omit an empty section, while others send it."""
    return first == second or _normalize_template(first) == _normalize_template(second)


def only_secrets_or_configs_differ(old: TaskSpec, new: TaskSpec) -> bool:
    """Return whether only the content of secrets and configs differs, and the tasks accept in-place updates through `on_change`."""
    container = new.container_spec
    return bool(container and container.on_change) and is_same_task_template(
        _without_file_ids(old), _without_file_ids(new)
    )


def _without_file_ids(spec: TaskSpec) -> TaskSpec:
    container = spec.container_spec or ContainerSpec()
    secrets = [replace(secret, secret_id="") for secret in container.secrets]
    configs = [replace(config, config_id="") for config in container.configs]
    return replace(spec, container_spec=replace(container, secrets=secrets, configs=configs))


def is_same_service_spec(first: ServiceSpec, second: ServiceSpec) -> bool:
    return first == second or normalize_service_spec(first) == normalize_service_spec(second)


def normalize_service_spec(spec: ServiceSpec) -> ServiceSpec:
    """Fill in all optional fields, so that equivalent specs compare equal."""
    endpoint = spec.endpoint_spec or EndpointSpec()
    return replace(
        spec,
        task_template=_normalize_template(spec.task_template),
        networks=[],
        endpoint_spec=replace(endpoint, mode=endpoint.mode or "vip"),
        update_config=_normalize_update_config(spec, spec.update_config),
        rollback_config=_normalize_update_config(spec, spec.rollback_config),
    )


def _normalize_update_config(spec: ServiceSpec, config: UpdateConfig | None) -> UpdateConfig:
    return declared_config(spec, config or UpdateConfig())


def without_mutable_fields(spec: TaskSpec) -> TaskSpec:
    """Strip the fields that can change without replacing a task: the restart policy, mount creation options and volume data labels.

    The same applies to the names on cluster networks, which belong to the service's endpoints.
    """
    container = spec.container_spec or ContainerSpec()
    container = replace(container, mounts=[*map(_without_creation_options, container.mounts)])
    networks = [
        replace(each, aliases=[], stack_aliases=[], hostname_scope="", omits_service_name=False)
        for each in spec.networks
    ]
    return replace(spec, restart_policy=None, container_spec=container, networks=networks)


def _without_creation_options(mount: Mount) -> Mount:
    bind = replace(mount.bind_options or BindOptions(), create_mountpoint=False)
    volume = mount.volume_options or VolumeOptions()
    ignored = (EXTERNAL_LABEL, EMPTY_LABEL, *PLACEMENT_LABELS)
    volume = replace(volume, labels={name: value for name, value in volume.labels.items() if name not in ignored})
    return replace(
        mount,
        bind_options=None if bind == BindOptions() else bind,
        volume_options=None if volume == VolumeOptions() else volume,
    )


def without_placement(spec: TaskSpec) -> TaskSpec:
    """Strip the placement too, leaving only the fields that a running task can never change."""
    return replace(without_mutable_fields(spec), placement=None)


def is_version_outdated(service: Service, version: int) -> bool:
    """Return whether all tasks of the older `version` must be replaced. A change of placement alone does not require that.

    Identical templates mean that the version was created for another reason, which releases before 0.8.0 did not record.
    """
    if version in service.forced_out_versions or _has_outdated_endpoint(service, version, service.spec):
        return True
    old, current = task_template_at_version(service, version), service.spec.task_template
    return old == current or not is_same_task_template(without_placement(old), without_placement(current))


def _normalize_template(spec: TaskSpec) -> TaskSpec:
    container, resources = spec.container_spec or ContainerSpec(), spec.resources or ResourceRequirements()
    restart = spec.restart_policy or TaskRestartPolicy()
    return replace(
        spec,
        container_spec=replace(
            container,
            privileges=container.privileges or Privileges(),
            healthcheck=container.healthcheck or HealthConfig(),
            dns_config=container.dns_config or DNSConfig(),
        ),
        resources=replace(
            resources, limits=resources.limits or Limit(), reservations=resources.reservations or Reservation()
        ),
        restart_policy=replace(
            restart, condition=restart.condition or "any", max_attempts=restart.max_attempts or None
        ),
        placement=spec.placement or Placement(),
        runtime=spec.runtime or "container",
    )


def retained_versions(service: Service) -> set[int]:
    """Return the earlier versions that new tasks can still get, during a canary or an update."""
    versions = set()
    if service.canary_state:
        versions.add(service.canary_state.previous_spec_version)
    if service.fallback:
        versions.add(service.fallback.spec_version)
    return versions


def prune_past_task_templates(service: Service, used: set[int]) -> Service:
    """Return `service` without the past templates that no task runs or will run."""
    used = used | retained_versions(service)
    templates = {version: spec for version, spec in service.past_templates.items() if version in used}
    ports = {version: ports for version, ports in service.past_ports.items() if version in templates}
    endpoints = {version: endpoint for version, endpoint in service.past_endpoints.items() if version in templates}
    forced_out = [version for version in service.forced_out_versions if version in templates]
    return replace(
        service, past_templates=templates, past_ports=ports, past_endpoints=endpoints, forced_out_versions=forced_out
    )


def _record_endpoint(service: Service) -> dict[int, TaskEndpoint]:
    """Return `past_endpoints` with an entry for each version that serves the current spec, before the spec is replaced."""
    endpoint = _build_task_endpoint(service.spec)
    kept = {version: endpoint for version in service.past_templates if not is_replaced_version(service, version)}
    return kept | service.past_endpoints | {service.spec_version.index: endpoint}


def _templates_by_version(service: Service) -> dict[int, TaskSpec]:
    return {**service.past_templates, service.spec_version.index: service.spec.task_template}


def _find_highest_version(service: Service) -> int:
    return max(service.highest_version, *_templates_by_version(service))


def _switch_version(service: Service, version: int, forced_out: list[int]) -> Service:
    """Return `service` with `version` as the current one, and with the records of all others."""
    past = _templates_by_version(service)
    past.pop(version, None)
    return replace(
        service,
        spec_version=Version(index=version),
        highest_version=max(version, _find_highest_version(service)),
        past_templates=past,
        past_ports={index: ports for index, ports in _record_target_ports(service).items() if index in past},
        past_endpoints={index: endpoint for index, endpoint in _record_endpoint(service).items() if index in past},
        forced_out_versions=forced_out,
        canary_state=None,
    )


def force_new_version(service: Service) -> Service:
    """Return `service` with the same spec under a new version, so that all tasks are replaced."""
    versions = sorted(_templates_by_version(service))
    return _switch_version(service, _find_highest_version(service) + 1, forced_out=versions)


def apply_spec_to_new_tasks(service: Service, spec: ServiceSpec) -> Service:
    """Return `service` with `spec` under a new version, so that all tasks are replaced even if they could run that spec."""
    return _with_spec(force_new_version(service), spec)


def _can_reuse_version(service: Service, version: int, spec: ServiceSpec) -> bool:
    """Return whether `spec` may return to a version with its template. A forced replacement can only be undone while it runs."""
    if version in service.forced_out_versions and version not in retained_versions(service):
        return False
    return not _has_outdated_endpoint(service, version, spec)


def _list_forced_out_versions(service: Service, version: int) -> list[int]:
    """Return the `forced_out_versions` that apply once `version` is the current one."""
    forced_out = service.forced_out_versions
    if version not in forced_out:
        return forced_out
    if service.fallback is None:  # the replacement is complete, so its tasks stay
        return []
    # A return to a forced-out version in the middle of its replacement outdates the newer versions instead.
    return sorted(_templates_by_version(service).keys() - forced_out)


def _with_spec(service: Service, spec: ServiceSpec) -> Service:
    return replace(
        service,
        spec=preserve_autoscaled_replicas(service.spec, spec),
        respecified_at=service.version.index,
        stopped=False,
        stop_cause="",
        scaling=service.scaling if spec.autoscale else None,
    )


def apply_service_spec(
    service: Service, spec: ServiceSpec, *, in_place: bool = False, restored_version: int | None = None
) -> Service:
    """Return `service` with `spec`.

    The version changes only if new tasks are needed, and a restored template reuses its old version. A caller that knows
    the earlier version of `spec` passes it as `restored_version`, so that its tasks are kept even if the ports have changed.

    With `in_place`, a change to only secrets and configs updates the running tasks instead of replacing them.
    """
    before, after = service.spec.task_template, spec.task_template
    same = is_same_task_template(without_mutable_fields(after), without_mutable_fields(before)) or (
        in_place and only_secrets_or_configs_differ(before, after)
    )
    same_ports = _can_serve_spec(_build_task_endpoint(service.spec), spec)
    if same and same_ports and restored_version not in service.past_templates:
        return _with_spec(service, spec)

    templates = _templates_by_version(service)
    version = _find_highest_version(service) + 1
    if restored_version is not None and restored_version in templates:
        version = restored_version
    elif same_ports:
        identical = (index for index, old in templates.items() if is_same_task_template(old, spec.task_template))
        reusable = (index for index in identical if _can_reuse_version(service, index, spec))
        version = max(reusable, default=version)

    forced_out = _list_forced_out_versions(service, version)
    return _with_spec(_switch_version(service, version, forced_out), spec)
