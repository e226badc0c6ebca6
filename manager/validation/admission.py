"""The admission pipeline, through which every service spec passes before it becomes active.

`_admit_spec` lists the stages. Each public function is one way to activate a spec: it runs the pipeline and returns the service to
store, with its versions and status updated. No other module writes `Service.spec`.

A stored spec is not checked again until it is updated or restored, so a new rule never stops a running service.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.auth import caller
from common.auth.caller import DAEMON, DEPLOY, Caller
from common.compose.names import DEFAULT_RESTART_LABEL
from common.compose.runtime_policy import runtime_policy
from common.compose.sidecars import list_owner_names
from common.errors import Conflict, InvalidArgument, ShoalError, Unsupported
from common.model import ContainerSpec, Service, ServiceSpec, UpdateStatus, Version
from common.model.service import JobStatus
from common.validation.service import check_service_spec, is_same_service_mode
from common.web.service_routes import explicit_web_routes, route_hostnames
from manager.state.grants import create_repository_caller, name_update_author
from manager.state.scoped_view import view_for_references
from manager.state.services.network_names import SpecOrigin, assign_name_scopes
from manager.state.services.policy import with_policy
from manager.state.services.stable_version import (
    needs_new_tasks_to_verify,
    with_direct_update,
    with_restart_fallback,
    with_stable_version,
)
from manager.state.services.stop_order import with_stop_of
from manager.state.tasks.canary import (
    IN_PROGRESS_MESSAGE,
    awaits_approval,
    is_update_paused,
)
from manager.state.tasks.runs import reschedule_job, start_job_run
from manager.state.tasks.scale import preserve_autoscaled_replicas, with_replica_count
from manager.state.tasks.slots import (
    NOT_UNBLOCKED,
    current_generation,
    current_job_iteration,
    desired_replicas,
    has_job_mode,
    without_dependency_wait,
)
from manager.state.tasks.specs import (
    apply_service_spec,
    apply_spec_to_new_tasks,
    force_new_version,
    is_replaced_version,
    is_same_task_template,
    task_template_at_version,
    uses_ingress,
)
from manager.state.volumes.default_pins import should_pin_first_slot
from manager.state.volumes.volumes import single_writer_volume
from manager.store.base import StoreView
from manager.validation.commit_policy import CommitPolicy
from manager.validation.confinement import (
    authorize_run_arguments,
    authorize_spec,
    check_stack_access,
    check_stack_prefix,
)
from manager.validation.dashboard_domain import check_api_port_unclaimed, check_dashboard_ports_unclaimed
from manager.validation.data_retention import has_stored_pin, with_retained_data, with_retention_label
from manager.validation.data_store_scale import check_data_store_scale, with_servers_before_zero
from manager.validation.hostname_grants import check_added_hostnames_granted
from manager.validation.ignored_settings import check_ignored_settings
from manager.validation.inactive_settings import without_replicas_and_backups, without_scheduled_run
from manager.validation.new_fields import check_new_fields_supported
from manager.validation.node_policy import check_single_node_settings, with_node_policy
from manager.validation.normalization import normalize_spec, uses_traefik_labels
from manager.validation.preview_limits import check_task_count, limit_violations, with_group_defaults
from manager.validation.preview_policy import PreviewPolicy, check_stays_in_stack, find_preview_policy
from manager.validation.references import (
    check_image_restorable,
    check_published_ports,
    check_references,
    referenced_object_ids,
    resolve_references,
)
from manager.validation.service_limits import check_service_limits, check_service_size
from manager.validation.shared_middlewares import record_middleware_roles, stack_of
from manager.validation.sidecars import check_confined_version, check_sidecar_group
from manager.validation.slot_pins import check_data_placement
from manager.validation.traefik import PlannedMiddlewares, with_imported_middlewares
from manager.validation.volume_hooks import check_hooks_can_run
from manager.validation.web import (
    check_hostname_list_supported,
    check_proxies_support_routes,
    check_web_routes_unclaimed,
)


def _admit_spec(
    view: StoreView,
    spec: ServiceSpec,
    current: Service | None,
    identity: Caller,
    planned: PlannedMiddlewares | None = None,
    origin: SpecOrigin = SpecOrigin.HISTORY,
    *,
    keeps_limits: bool = False,
) -> ServiceSpec:
    """Return the form of `spec` to store in `current`, or in a new service. Raises ShoalError if it is rejected.

    With `keeps_limits`, `spec` is a version that is already deployed, so the changed limits of a preview's group do not apply.
    """
    old, service_id = (current.spec, current.id) if current else (ServiceSpec(), "")
    visible = view_for_references(view, identity, referenced_object_ids(old))

    known_ids = referenced_object_ids(old)
    if current and current.previous_spec:  # so that a refused rollback can name its objects
        known_ids |= referenced_object_ids(current.previous_spec)
    preview = find_preview_policy(view, stack_of(spec), identity, known_ids)
    if preview:
        check_stack_access(preview.stack, identity)
        identity = preview.identity
    if current:
        check_stays_in_stack(view, f"service {old.name}", old.labels, spec.labels)

    # 1. Limit the size, and normalize.
    check_service_size(replace(spec, traefik=uses_traefik_labels(view, spec)), old)
    spec = normalize_spec(view, spec, old)
    spec = with_node_policy(view, spec)
    spec = with_retained_data(view, spec, current, identity)
    roles = record_middleware_roles(spec, old, identity, is_stack_deploy=planned is not None)
    spec = replace(spec, middleware_roles=roles)
    spec = with_imported_middlewares(view, spec, current, identity, planned)

    # 2. Validate. A preview is confined this early, because the advice in later errors does not apply to it.
    check_service_spec(spec)
    spec = without_replicas_and_backups(view, spec)
    if preview:
        spec = _confine_preview_spec(preview, spec, service_id, keeps_limits=keeps_limits)
    check_single_node_settings(spec)

    # 3. Resolve references.
    spec = resolve_references(visible, spec)
    check_references(visible, spec, old)

    # 4. Check for conflicts with the cluster state.
    check_dashboard_ports_unclaimed(view, spec, old)
    check_published_ports(view, spec, service_id)
    check_web_routes_unclaimed(view, spec, old, service_id)
    check_hostname_list_supported(view, spec, old)
    check_proxies_support_routes(view, spec, old)
    check_new_fields_supported(view, spec, old)
    check_ignored_settings(view, spec, old)
    check_service_limits(view, spec, old, service_id)
    _check_update_order(view, spec, old)
    if current:
        _check_immutable_fields(spec, old)
    else:
        _check_name_available(view, spec.name)
        check_hooks_can_run(visible, spec)

    # 5. Decide which stacks resolve its names, and authorize a deploy user's spec.
    if not preview:
        requested = spec
        spec = assign_name_scopes(view, requested, old, identity, SpecOrigin.DEPLOYED if keeps_limits else origin)
        if identity.role == DEPLOY:
            authorize_spec(view, current, spec, identity, requested=requested, origin=origin, planned=planned)
            check_api_port_unclaimed(view, spec, old)

    # 6. Keep tasks with their group and their data. This comes last, because the errors name other services and nodes.
    check_sidecar_group(view, spec, old, identity, is_stack_deploy=planned is not None)
    check_data_placement(view, spec, current)
    return spec


def _confine_preview_spec(
    preview: PreviewPolicy, spec: ServiceSpec, service_id: str, *, keeps_limits: bool
) -> ServiceSpec:
    spec = preview.confine(spec)
    violations = [*preview.spec_violations(spec)]
    if not keeps_limits:
        spec = with_group_defaults(spec, preview.group)
        violations += limit_violations(spec, preview.group)
    preview.reject(Service(id=service_id, spec=spec), violations)
    return spec


def admit_new_service(
    view: StoreView,
    id: str,
    requested: ServiceSpec,
    planned: PlannedMiddlewares | None = None,
    origin: SpecOrigin = SpecOrigin.REQUEST,
) -> Service:
    spec = _admit_spec(view, requested, None, caller.current_caller(), planned, origin)
    service = Service(id=id, spec=preserve_autoscaled_replicas(spec, spec), spec_version=Version(index=1))
    service = with_policy(replace(service, pins_first_slot=should_pin_first_slot(view, spec)))
    if planned is None:  # the planner counts the tasks of a whole deploy
        check_task_count(view, None, service)
        check_data_store_scale(view, None, service)
    if spec.schedule:
        return without_scheduled_run(view, reschedule_job(service, service, view.now))
    return replace(service, job_status=JobStatus(last_execution=view.now)) if has_job_mode(service) else service


def admit_service_update(
    view: StoreView,
    service: Service,
    requested: ServiceSpec,
    planned: PlannedMiddlewares | None = None,
    origin: SpecOrigin = SpecOrigin.REQUEST,
) -> Service:
    identity = caller.current_caller()
    spec = _admit_spec(view, requested, service, identity, planned, origin)
    in_place = not has_job_mode(service)
    updated = apply_service_spec(service, spec, in_place=in_place)
    keeps_tasks = not is_replaced_version(updated, service.spec_version.index)
    if keeps_tasks and needs_new_tasks_to_verify(view, service, spec):
        updated = apply_spec_to_new_tasks(service, spec)
    updated = with_servers_before_zero(view, service, with_policy(updated))
    updated = replace(advance_job_iteration(view, service, updated), update_status=None)
    if not service.canary_state or updated.spec_version != service.spec_version:  # scaling does not take over a canary
        updated = replace(updated, updated_by=name_update_author(identity))
    updated = _with_released_generation(service, with_stable_version(view, service, updated))
    if planned is None:
        updated = with_direct_update(service, updated)
        check_task_count(view, service, updated)
        check_data_store_scale(view, service, updated)
    return _wake_to_verify_update(view, service, updated)


def _with_released_generation(before: Service, after: Service) -> Service:
    """Record which version is allowed to run while the new one waits for its dependencies."""
    if before.stopped:
        return replace(after, unblocked_generation=NOT_UNBLOCKED)
    if after.spec.depends_on and not before.spec.depends_on:
        return replace(after, unblocked_generation=current_generation(before))
    return after


def admit_forced_restart(view: StoreView, service: Service) -> Service:
    """Replace all tasks, because a dependency with `restart` was updated. The spec is unchanged, so it is not checked again."""
    restarted = with_policy(force_new_version(service))
    return with_restart_fallback(view, service, replace(restarted, update_status=None))


def admit_replica_count(service: Service, count: int) -> Service:
    """Scale an autoscaled service within its admitted range.

    Admission has already checked the spec at the maximum count. The rest of the spec is not checked again, so a rule that is newer
    than the spec cannot block scaling. This is not an update: the previous spec and an update in progress are kept.
    """
    spec = with_replica_count(service.spec, count)
    return replace(service, spec=preserve_autoscaled_replicas(spec, spec), scaled_at=service.version.index)


def admit_rollback(view: StoreView, service: Service, target: ServiceSpec, identity: Caller) -> Service:
    """Restore an earlier spec, without waiting for dependencies. This is one step of manager/loops/updates/rollback.py."""
    spec = _readmit_spec(view, target, service, identity, keeps_limits=service.fallback is not None)
    check_image_restorable(view, spec, service.spec)
    if identity.role != DEPLOY and not is_same_task_template(spec.task_template, service.spec.task_template):
        check_confined_version(view, spec)  # a deploy user's own request has been authorized
    version = service.fallback.spec_version if service.fallback else None
    if version and list_owner_names(task_template_at_version(service, version)) != list_owner_names(spec.task_template):
        version = None  # its owner was replaced, so its tasks must be too
    restored = with_policy(apply_service_spec(service, spec, restored_version=version))
    check_task_count(view, service, restored)
    return without_dependency_wait(advance_job_iteration(view, service, restored))


def admit_released_claims(view: StoreView, service: Service, spec: ServiceSpec, identity: Caller) -> Service:
    """Apply `spec`, which only lacks ports or routes that another service's deploy or rollback takes. This is not an update."""
    spec = _readmit_spec(view, spec, service, identity, keeps_limits=True)
    return with_stop_of(service, with_policy(apply_service_spec(service, spec)))


def admit_job_run(view: StoreView, service: Service, args: list[str] | None) -> Service:
    """Start a run of a job. `args` overrides the arguments for this run unless it is None."""
    spec, identity = service.spec, DAEMON  # every user of the stack is allowed to run the stored spec
    if args is not None:
        identity = caller.current_caller()
        authorize_run_arguments(view, service, identity)
        container = replace(spec.task_template.container_spec or ContainerSpec(), args=args)
        spec = replace(spec, task_template=replace(spec.task_template, container_spec=container))
    _admit_spec(view, spec, service, identity, keeps_limits=True)
    started = start_job_run(service, view.now, args=args)
    check_task_count(view, service, started)
    return started


def restore_data_retention(view: StoreView, service: Service) -> Service:
    """Make the service's stored pins apply again, after a manager of version 0.2.0 admitted a spec without their label."""
    if runtime_policy(service.spec.labels).retains_data or not has_stored_pin(view, service.spec):
        return service
    return replace(service, spec=with_retention_label(service.spec))


def release_from_confinement(service: Service) -> Service:
    """Return the service as an admin's, after an admin's deploy has admitted the same spec. This is not an update."""
    return replace(service, spec=replace(service.spec, confined=False, from_commit=False))


def with_name_scopes(service: Service, admitted: Service) -> Service:
    """Return the service with an admitted spec that only publishes other names. This is not an update, so a job does not run again."""
    return replace(service, spec=admitted.spec)


def with_default_restart_of(service: Service, admitted: Service) -> Service:
    """Return the service, marked like `admitted` as having or lacking a declared restart policy. This is not an update."""
    labels = {name: value for name, value in service.spec.labels.items() if name != DEFAULT_RESTART_LABEL}
    labels |= {name: value for name, value in admitted.spec.labels.items() if name == DEFAULT_RESTART_LABEL}
    return service if labels == service.spec.labels else replace(service, spec=replace(service.spec, labels=labels))


def refresh_node_policy(view: StoreView, service: Service) -> Service:
    """Return the service with the runtime policy of its node, or `service` itself if it has that. This is not an update."""
    spec = with_node_policy(view, service.spec)
    return service if spec is service.spec else with_policy(replace(service, spec=spec))


def readmit_service(view: StoreView, service: Service) -> Service:
    """Admit the current spec again because its labels are now interpreted differently.

    This is not an update: a job does not run again, a stopped service stays stopped, and the previous spec is kept.
    """
    spec = _readmit_spec(view, service.spec, service, caller.current_caller(), keeps_limits=True)
    if has_job_mode(service):
        return replace(service, spec=spec)
    return with_stop_of(service, with_policy(apply_service_spec(service, spec)))


def _wake_to_verify_update(view: StoreView, before: Service, after: Service) -> Service:
    """Start one task of a service that is autoscaled to zero, so that a new or previously failed version can fail its update."""
    has_failed = is_update_paused(before) and not awaits_approval(before)
    is_asleep = after.spec.autoscale is not None and not desired_replicas(after.spec.mode)
    if not is_asleep or (after.spec_version == before.spec_version and not has_failed):
        return after
    status = UpdateStatus(state="updating", started_at=view.now, message=IN_PROGRESS_MESSAGE)
    return replace(admit_replica_count(after, 1), update_status=status)


def refresh_traefik_middlewares(view: StoreView, service: Service) -> Service:
    """Import the current definitions of other services' middlewares. If the new routes are rejected, import none, which closes them."""
    spec = with_imported_middlewares(view, service.spec, service, DAEMON)
    if spec == service.spec:
        return service
    try:
        check_web_routes_unclaimed(view, spec, service.spec, service.id)
        _check_added_hostnames(view, service.spec, spec)
    except ShoalError:
        spec = replace(spec, traefik_middlewares={})
    if has_job_mode(service) or uses_ingress(spec) == uses_ingress(service.spec):
        return replace(service, spec=spec)
    return with_stop_of(service, with_policy(apply_service_spec(service, spec)))


def _readmit_spec(
    view: StoreView, stored: ServiceSpec, service: Service, identity: Caller, *, keeps_limits: bool
) -> ServiceSpec:
    """Admit a stored spec again. Its labels may now claim hostnames that were not checked when it was stored."""
    spec = _admit_spec(view, stored, service, identity, keeps_limits=keeps_limits)
    _check_added_hostnames(view, stored, spec)
    return spec


def _check_added_hostnames(view: StoreView, old: ServiceSpec, spec: ServiceSpec) -> None:
    """Check the routes that a stored spec gains from Traefik labels."""
    if preview := find_preview_policy(view, stack_of(spec), DAEMON):
        preview.reject(Service(id="", spec=spec), preview.spec_violations(spec))
    elif spec.from_commit:
        policy = CommitPolicy(view, create_repository_caller("", stack_of(spec)))
        for name in sorted(route_hostnames(explicit_web_routes(spec)) - route_hostnames(explicit_web_routes(old))):
            if reason := policy.describe_claim(name):
                raise policy.violation_error(Service(id="", spec=spec), reason)
    else:
        check_added_hostnames_granted(view, old, spec)


def advance_job_iteration(view: StoreView, before: Service, after: Service) -> Service:
    """Start a job's next iteration after an update. A scheduled job is rescheduled instead."""
    if not has_job_mode(after):
        return after
    if after.spec.schedule:
        return without_scheduled_run(view, reschedule_job(before, after, view.now))
    status = JobStatus(job_iteration=Version(index=current_job_iteration(before) + 1), last_execution=view.now)
    return replace(after, job_status=status)


def _check_name_available(view: StoreView, name: str) -> None:
    check_stack_prefix(view, Service, name)  # first, so that a deploy user cannot probe for other stacks' names
    if view.find(Service, "name", name):
        raise Conflict(f"name conflicts with an existing object: service {name} already exists", ("service", name))


def _check_immutable_fields(spec: ServiceSpec, old: ServiceSpec) -> None:
    if spec.name != old.name:
        raise Unsupported("renaming services is not supported")
    if not is_same_service_mode(old.mode, spec.mode):
        raise InvalidArgument(
            f"service mode change is not allowed: remove the service with `shoal service rm {spec.name}`, which keeps its named "
            "volumes, and create it again"
            + (" (a schedule makes a service a job)" if spec.schedule or old.schedule else "")
        )


def _check_update_order(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> None:
    if (volume := _start_first_conflict(view, spec)) and not _start_first_conflict(view, old):
        raise InvalidArgument(
            f"service {spec.name} cannot use the start-first order: two tasks would write to volume {volume} "
            "concurrently. Use stop-first, or mount the volume read-only"
        )


def _start_first_conflict(view: StoreView, spec: ServiceSpec) -> str:
    """Return the volume that two tasks would write to concurrently under start-first, or "".

    A service that predates its volumes' placement records keeps its spec and is updated stop-first.
    """
    orders = [config.order for config in (spec.update_config, spec.rollback_config) if config]
    return single_writer_volume(view, Service(id="", spec=spec)) if "start-first" in orders else ""
