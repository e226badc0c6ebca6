"""Plans a stack's services. An unchanged service and its running tasks are left untouched."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, NamedTuple

from msgspec.structs import replace

from common.auth import caller
from common.compose.errors import ComposeError
from common.compose.names import (
    COMPOSE_MODE_LABEL,
    DEFAULT_RESTART_LABEL,
    RETAINS_DATA_LABEL,
    STACK_LABEL,
    VOLUMES_RENEWED_LABEL,
)
from common.compose.runtime_policy import runtime_policy
from common.errors import InvalidArgument
from common.ids import options_fingerprint
from common.model import Config, Node, PinnedImage, Secret, Service, ServiceSpec, Task
from common.model.kinds import kind_noun
from common.model.service import ContainerSpec, Placement, TaskSpec
from common.model.shared import Platform
from common.reasons import ErrorCode
from common.text.image_reference import parse_reference
from common.text.update_failure import summarize_update_failure
from manager.scheduling.scheduler.filters import ExternalVolumeFilter, external_volumes, node_satisfies_placement
from manager.scheduling.scheduler.usage import NodeLoad
from manager.stacks.plans.object_plan import ObjectDeployPlan
from manager.stacks.plans.plan import DeployPlanStep
from manager.stacks.plans.plan_format import (
    collapse_volume_fields,
    describe_changed_service,
    describe_new_service,
    describe_registry_credentials,
)
from manager.stacks.plans.spec_diff import FieldChange, diff_service_specs
from manager.stacks.plans.volumes import volume_driver_options
from manager.stacks.services.removed_services import find_former_services
from manager.stacks.services.rerun import (
    finished_tasks,
    rerun_tasks,
    reset_restart_backoff,
    retry_with_new_credentials,
    start_service,
)
from manager.state.constraints import fits_platform
from manager.state.images import pull_credentials
from manager.state.lookup import node_name
from manager.state.scoped_view import caller_owns_name, view_for_references
from manager.state.services.finishing import describe_update_order
from manager.state.services.network_names import SpecOrigin, without_name_scopes
from manager.state.services.policy import active_update_policy, has_inferred_order, with_policy
from manager.state.services.port_claims import renew_port_claim
from manager.state.services.update_order import expected_update_order
from manager.state.status.problems import find_restore_error
from manager.state.tasks.canary import awaits_approval, is_update_paused, keeps_approved_slot
from manager.state.tasks.slots import IdGenerator, group_by_slot, has_job_mode, should_task_run
from manager.state.tasks.specs import (
    changes_target_port,
    host_mode_ports,
    is_replaced_version,
    is_same_service_spec,
    is_version_outdated,
    normalize_service_spec,
    uses_ingress,
    without_placement,
)
from manager.state.vault import Vault
from manager.store.base import PutObject, StoreView
from manager.store.indices import is_stopped_by_user
from manager.validation.admission import (
    admit_new_service,
    admit_service_update,
    with_default_restart_of,
    with_name_scopes,
)
from manager.validation.confinement_policy import PolicyViolation
from manager.validation.node_policy import with_node_policy
from manager.validation.references import referenced_object_ids
from manager.validation.traefik import PlannedMiddlewares


class MissingReference(ComposeError):
    """The service references an object that does not exist."""


class VolumeMismatch(ComposeError):
    """A volume, as last reported by the nodes, does not match what the service needs. The reports may be stale."""


_STARTED = FieldChange(name="state", old="stopped", new="running")


class DesiredService(NamedTuple):
    """A service as the compose file defines it. `spec` uses names, not IDs; `registry_auth` is an X-Registry-Auth header.

    `start_stopped` and `rerun_exited` control whether the deploy starts the service again even though its definition is unchanged.
    `stale_tasks` and `recreate` come from the `Deployment`. With `keeps_image`, `spec` has the image that the service runs.
    `is_requested` is false for a service that the command only includes as a dependency.
    """

    key: str
    spec: ServiceSpec
    image: PinnedImage
    registry_auth: str
    renew_volumes: bool = False
    start_stopped: bool = True
    rerun_exited: bool = True
    middlewares: PlannedMiddlewares | None = None
    stale_tasks: Collection[str] = ()
    recreate: bool = False
    keeps_image: bool = False
    is_requested: bool = True
    origin: SpecOrigin = SpecOrigin.FILES


def plan_service(
    view: StoreView, desired: DesiredService, stack: str, existing: Service | None, vault: Vault, ids: IdGenerator
) -> ObjectDeployPlan:
    """Plan one service. `existing` is the existing service with that name, if any. Raises InvalidArgument, NotFound, Conflict."""
    referenced = referenced_object_ids(existing.spec) if existing else ()
    visible = view_for_references(view, caller.current_caller(), referenced)
    spec = _resolve_file_references(visible, desired, desired.spec)
    _check_external_volumes(view, desired)
    _check_driver_options(view, desired, existing)
    try:
        is_retagged = existing is not None and _is_image_retagged(view, desired, existing)
        spec = _pin_image(spec, desired, None if is_retagged else existing)
    except InvalidArgument as error:
        raise ComposeError(f"services.{desired.key}.image", error.message) from None

    if existing is None:
        return _plan_new_service(view, desired, stack, spec, vault, ids)

    header = pull_credentials.normalize_auth_header(desired.registry_auth, spec)
    _check_updatable(desired, existing, stack)
    spec = _inherit_restart_markers(view, spec, existing, is_forced=is_retagged or _is_recreated(view, desired))
    updated = admit_service_update(view, existing, spec, desired.middlewares, desired.origin)
    _check_image_exists(desired)
    credentials, previous_credentials = pull_credentials.credentials_after_update(vault, existing, header)
    policies = (runtime_policy(existing.spec.labels), runtime_policy(spec.labels))
    reruns = all(policy.restarts_as_container for policy in policies)

    platform = existing.platform if desired.keeps_image else _select_platform(view, desired, spec)
    if kept := _find_kept_service(existing, updated):
        kept = replace(kept, credentials=credentials, platform=platform)
        plan = _plan_unchanged_service(view, desired, existing, kept, ids, reruns=reruns and not existing.stopped)
        return _with_changed_names(view, plan, existing.spec, kept.spec)

    step = _describe_update(view, desired, existing, updated)
    if is_retagged:
        step = _explain_retagged_image(step, _image_name(updated))
    if desired.renew_volumes and _replaces_containers(desired, step, existing, updated):
        updated = _renew_volumes(view, desired, existing, spec, updated.spec_version.index)
    if is_retagged:
        updated = replace(updated, image_copies={})  # the name no longer stands for the imported image
    updated = replace(updated, credentials=credentials, previous_credentials=previous_credentials, platform=platform)

    if reruns and not updated.stopped and (tasks := finished_tasks(view, updated)):  # only those of this version
        return ObjectDeployPlan(step, rerun_tasks(view, updated, tasks, ids))
    return ObjectDeployPlan(step, (PutObject(updated),))


def _find_kept_service(existing: Service, updated: Service) -> Service | None:
    """Return the service to store if the deploy is not an update, because at most its markers or the scopes of its names change."""
    if _is_update_stuck(existing):
        return None
    existing = with_default_restart_of(existing, updated)
    if _is_same_definition(existing.spec, updated.spec):
        return existing if existing.spec.labels == updated.spec.labels else updated
    if _only_name_scopes_differ(existing.spec, updated.spec):
        return with_name_scopes(existing, updated)
    return None


def _is_same_definition(old: ServiceSpec, new: ServiceSpec) -> bool:
    return is_same_service_spec(_with_markers_of(new, old), new)


def _only_name_scopes_differ(old: ServiceSpec, new: ServiceSpec) -> bool:
    return is_same_service_spec(without_name_scopes(old), without_name_scopes(new))


def _with_changed_names(
    view: StoreView, plan: ObjectDeployPlan, old: ServiceSpec, new: ServiceSpec
) -> ObjectDeployPlan:
    if _is_same_definition(old, new):
        return plan
    fields = _diff_definitions(view, old, new)
    return plan._replace(step=replace(plan.step, action="update", fields=[*fields, *plan.step.fields]))


def _is_recreated(view: StoreView, desired: DesiredService) -> bool:
    """Return whether the command replaces the service's tasks even if nothing has changed."""
    policy = runtime_policy(with_node_policy(view, desired.spec).labels)
    return desired.recreate or (desired.renew_volumes and desired.is_requested and policy.recreates_to_renew_volumes)


def _replaces_containers(desired: DesiredService, step: DeployPlanStep, existing: Service, updated: Service) -> bool:
    """Return whether `-V` applies to the update. Stopped containers count if they are recreated, or on a development node."""
    counts_stopped = desired.recreate or runtime_policy(updated.spec.labels).recreates_to_renew_volumes
    return bool(step.restarts) or (counts_stopped and updated.spec_version != existing.spec_version)


def _renew_volumes(
    view: StoreView, desired: DesiredService, existing: Service, spec: ServiceSpec, version: int
) -> Service:
    """Return the service updated to `spec`, whose version is `version`, without the anonymous volumes of earlier versions."""
    if version in existing.past_templates:  # a reverted change reuses its old number, which would keep its volumes
        templates = (spec.task_template, *existing.past_templates.values())
        forced = max(template.force_update for template in templates) + 1
        spec = replace(spec, task_template=replace(spec.task_template, force_update=forced))
        version = admit_service_update(view, existing, spec, desired.middlewares, desired.origin).spec_version.index

    labels = {**spec.labels, VOLUMES_RENEWED_LABEL: str(version)}
    return admit_service_update(view, existing, replace(spec, labels=labels), desired.middlewares, desired.origin)


def _keep_step(desired: DesiredService) -> DeployPlanStep:
    return DeployPlanStep(kind="service", name=desired.spec.name, key=f"services.{desired.key}", action="keep")


def _plan_new_service(
    view: StoreView, desired: DesiredService, stack: str, spec: ServiceSpec, vault: Vault, ids: IdGenerator
) -> ObjectDeployPlan:
    header = pull_credentials.normalize_auth_header(desired.registry_auth, spec)
    id = ids()
    service = admit_new_service(view, id, spec, desired.middlewares, desired.origin)
    service = replace(service, credentials=pull_credentials.seal_service_credentials(vault, id, header))
    service = replace(service, platform=_select_platform(view, desired, spec))
    if not desired.renew_volumes:
        service = replace(service, former_services=find_former_services(view, stack, spec.name))
    _check_image_exists(desired)

    fields = diff_service_specs(view, ServiceSpec(), service.spec)
    shown = [*describe_new_service(view, service.spec, fields), *describe_registry_credentials(view, None, service)]
    step = replace(_keep_step(desired), action="create", fields=fields, display_fields=shown)
    return ObjectDeployPlan(step, (PutObject(service),))


def _check_updatable(desired: DesiredService, existing: Service, stack: str) -> None:
    key = f"services.{desired.key}"
    if existing.spec.labels.get(STACK_LABEL) != stack:
        raise ComposeError(key, f"service {desired.spec.name} already exists and does not belong to this stack")
    if existing.pending_delete:
        raise ComposeError(key, f"service {desired.spec.name} is still being removed: try again in a moment")


def _inherit_restart_markers(view: StoreView, spec: ServiceSpec, existing: Service, *, is_forced: bool) -> ServiceSpec:
    """Carry over the markers of forced updates and renewed volumes. `is_forced` requests another update, as synced files do."""
    forced = existing.spec.task_template.force_update + (is_forced or _has_synced_files(view, existing))
    renewed = {name: version for name, version in existing.spec.labels.items() if name == VOLUMES_RENEWED_LABEL}
    return replace(spec, labels=spec.labels | renewed, task_template=replace(spec.task_template, force_update=forced))


def _has_synced_files(view: StoreView, service: Service) -> bool:
    """Return whether tasks that no update replaces have synced files. They keep an earlier version after a change of placement."""
    if find_restore_error(view, service):
        return True
    in_use = {service.spec_version.index, *service.past_templates}.intersection(service.synced_versions)
    return any(not is_replaced_version(service, version) for version in in_use)


def _is_update_stuck(service: Service) -> bool:
    return is_update_paused(service) and not awaits_approval(service)


def _plan_unchanged_service(
    view: StoreView, desired: DesiredService, existing: Service, kept: Service, ids: IdGenerator, *, reruns: bool
) -> ObjectDeployPlan:
    """Start a stopped service or rerun its exited tasks, if requested. `kept` has the new markers and credentials."""
    if has_inferred_order(kept):
        kept = with_policy(kept)

    step = _keep_step(desired)
    if existing.stopped and desired.start_stopped:
        changes = start_service(view, replace(kept, stopped=True), ids)
        return ObjectDeployPlan(replace(step, action="update", fields=[_STARTED]), tuple(changes))
    if desired.start_stopped:  # a user deploys, not a followed commit
        kept = renew_port_claim(view, kept)
    if reruns and desired.rerun_exited and (tasks := _select_reruns(view, desired, existing)):
        return ObjectDeployPlan(replace(step, restarts=len(tasks)), rerun_tasks(view, kept, tasks, ids))
    if reruns and desired.rerun_exited and (retries := reset_restart_backoff(view, existing)):
        return ObjectDeployPlan(replace(step, restarts=len(retries)), (PutObject(kept), *retries))
    if kept == existing:
        return ObjectDeployPlan(step, ())
    return ObjectDeployPlan(step, (PutObject(kept), *retry_with_new_credentials(view, existing, kept)))


def _select_reruns(view: StoreView, desired: DesiredService, service: Service) -> list[Task]:
    """Return an unchanged service's finished tasks. A deploy that leaves stopped services alone does so with held containers too."""
    return [task for task in finished_tasks(view, service) if desired.start_stopped or not is_stopped_by_user(task)]


def _describe_update(view: StoreView, desired: DesiredService, existing: Service, updated: Service) -> DeployPlanStep:
    fields = _diff_definitions(view, existing.spec, updated.spec)
    if existing.stopped:
        fields.append(_STARTED)
    if _is_update_stuck(existing) and existing.update_status:
        failure = summarize_update_failure(existing.update_status.message)
        fields.append(FieldChange(name="update", old=failure, new="resumed"))

    shown = [
        *describe_changed_service(view, existing.spec, updated.spec, fields),
        *describe_registry_credentials(view, existing, updated),
    ]
    step = replace(_keep_step(desired), action="update", fields=fields, display_fields=shown)
    step = _with_restarts(view, step, existing, updated)
    return _explain_synced_files(step) if _has_synced_files(view, existing) else step


def plan_service_update(view: StoreView, old: Service, new: Service) -> DeployPlanStep:
    """Return the plan step for a direct service update, outside a stack deploy."""
    fields = _diff_definitions(view, old.spec, new.spec)
    if old.stopped and not new.stopped:
        fields.append(_STARTED)
    return _with_restarts(
        view, DeployPlanStep(kind="service", name=new.spec.name, action="update", fields=fields), old, new
    )


def _diff_definitions(view: StoreView, old: ServiceSpec, new: ServiceSpec) -> list[FieldChange]:
    return diff_service_specs(view, normalize_service_spec(_with_markers_of(new, old)), normalize_service_spec(new))


def _with_markers_of(source: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` as the same kind of service as `source`, so that the same defaults apply when they are compared."""
    markers = (COMPOSE_MODE_LABEL, DEFAULT_RESTART_LABEL, RETAINS_DATA_LABEL)
    labels = {name: value for name, value in spec.labels.items() if name not in markers}
    labels |= {name: value for name, value in source.labels.items() if name in markers}
    return replace(spec, labels=labels, confined=source.confined, from_commit=source.from_commit)


def _resolve_file_references(view: StoreView, desired: DesiredService, spec: ServiceSpec) -> ServiceSpec:
    container = spec.task_template.container_spec or ContainerSpec()
    secrets = [
        replace(r, secret_id=r.secret_id or _resolve_id(view, Secret, r.secret_name, desired.key))
        for r in container.secrets
    ]
    configs = [
        replace(r, config_id=r.config_id or _resolve_id(view, Config, r.config_name, desired.key))
        for r in container.configs
    ]
    container = replace(container, secrets=secrets, configs=configs)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def _resolve_id(view: StoreView, kind: type[Any], name: str, service: str) -> str:
    obj = next(iter(view.find(kind, "name", name)), None)
    if obj is None:
        noun = kind_noun(kind)
        raise MissingReference(
            f"services.{service}.{noun}s",
            f"{noun} {name} does not exist: create it with `shoal {noun} create {name} FILE`",
        )
    return str(obj.id)


def _check_external_volumes(view: StoreView, desired: DesiredService) -> None:
    """Raise VolumeMismatch unless each external volume exists on a node where the service can run.

    Other users' volumes are skipped, because a later check rejects them regardless of their location.
    """
    template, user = desired.spec.task_template, caller.current_caller()
    for name in (
        name for name in external_volumes(template) if user.is_repository or caller_owns_name(view, user, name)
    ):
        holders = [node for node in view.all(Node) if ExternalVolumeFilter([name]).accepts_node(NodeLoad(node))]
        if not any(node_satisfies_placement(node, template) for node in holders):
            where = ", ".join(map(node_name, holders))
            detail = f" on any node that can run the service: it exists on {where}" if holders else ""
            raise VolumeMismatch(f"services.{desired.key}.volumes", f'external volume "{name}" not found{detail}')


def _check_driver_options(view: StoreView, desired: DesiredService, existing: Service | None) -> None:
    """Raise VolumeMismatch if a volume exists with different driver options.

    The options cannot change, so nodes would reject the new tasks after the old ones have already stopped.
    """
    template = desired.spec.task_template
    before = volume_driver_options(existing.spec.task_template) if existing else {}
    for name, options in volume_driver_options(template).items():
        if not options or before.get(name) == options:
            continue
        others = (node for node in view.all(Node) if _has_different_options(node, name, options_fingerprint(options)))
        if conflicts := [node_name(node) for node in others if node_satisfies_placement(node, template)]:
            raise VolumeMismatch(
                f"services.{desired.key}.volumes",
                f"volume {name} already exists on {', '.join(conflicts)} with different driver_opts, which cannot be changed: choose "
                "another name and copy any data to that volume, or restore the previous options",
            )


def _has_different_options(node: Node, volume: str, fingerprint: str) -> bool:
    marks, volumes = node.description.volume_fingerprints, node.description.volumes
    return marks is not None and volume in (volumes or ()) and marks.get(volume, "") != fingerprint


def _check_image_exists(desired: DesiredService) -> None:
    """Report the daemon's finding. Call this after admission, so that a user learns nothing about another stack's images."""
    replicated = desired.spec.mode.replicated
    runs_no_tasks = replicated is not None and replicated.replicas == 0 and desired.spec.autoscale is None
    if desired.image.error and not runs_no_tasks:
        if desired.image.is_forbidden:
            raise PolicyViolation(f"service {desired.spec.name} {desired.image.error}", ("service", desired.spec.name))
        code = ErrorCode.PULL_DENIED if desired.image.is_denied else ""
        raise ComposeError(f"services.{desired.key}.image", desired.image.error, code=code)


def _pin_image(spec: ServiceSpec, desired: DesiredService, existing: Service | None) -> ServiceSpec:
    """Return `spec` with its image pinned to a digest. Without a new digest, an unchanged image keeps its previous pin."""
    if desired.keeps_image:
        return spec

    image = desired.image
    template = spec.task_template
    container = template.container_spec or ContainerSpec()
    name = parse_reference(container.image).with_default_tag().familiar_reference
    platforms: list[Platform] = []
    if "@" not in name:
        previous = existing.spec.task_template if existing and _image_name(existing) == name else TaskSpec()
        previous_name = previous.container_spec.image if previous.container_spec else name
        name = f"{name}@{image.digest}" if image.digest else previous_name
        platforms = image.platforms or _platforms(previous)
        if name == previous_name and _platforms(previous) == _platforms(template):
            platforms = []  # earlier releases did not limit built images, and an unchanged deploy must not update them

    placement = template.placement
    if platforms:
        placement = replace(placement or Placement(), platforms=platforms)
    container = replace(container, image=name)
    return replace(spec, task_template=replace(template, container_spec=container, placement=placement))


def _select_platform(view: StoreView, desired: DesiredService, pinned: ServiceSpec) -> Platform | None:
    """Return the file's `platform` if it narrows those of the image, and a node has it. Otherwise the service could run nowhere."""
    declared = _platforms(desired.spec.task_template)
    template = pinned.task_template
    if len(declared) != 1 or len(_platforms(template)) < 2:
        return None
    nodes = (node for node in view.all(Node) if fits_platform(node, declared))
    return declared[0] if any(node_satisfies_placement(node, template) for node in nodes) else None


def _platforms(template: TaskSpec) -> list[Platform]:
    return template.placement.platforms if template.placement else []


def _is_image_retagged(view: StoreView, desired: DesiredService, existing: Service) -> bool:
    """Return whether the service names the same tag as before, but a current task runs an earlier image of that tag."""
    if desired.image.digest or not desired.stale_tasks:
        return False
    image = (desired.spec.task_template.container_spec or ContainerSpec()).image
    if parse_reference(image).with_default_tag().familiar_reference != _image_name(existing):
        return False
    stale = (task for task in view.find(Task, "service", existing.id) if task.id in desired.stale_tasks)
    versions = {task.spec_version.index for task in stale if should_task_run(task)}
    return existing.spec_version.index in versions or not all(is_version_outdated(existing, v) for v in versions)


def _explain_retagged_image(step: DeployPlanStep, image: str) -> DeployPlanStep:
    """Show the new image as the cause, in place of the counter that forces the update."""
    replaced = ("image", "ForceUpdate")
    change = FieldChange(name="image", old=image, new=f"{image} (changed on this node)")
    return replace(
        step,
        display_fields=[change, *(field for field in step.display_fields or () if field.name not in replaced)],
        restart_causes=["image", *(cause for cause in step.restart_causes if cause not in replaced)],
    )


def _explain_synced_files(step: DeployPlanStep) -> DeployPlanStep:
    """Show the files as the cause, in place of the counter that forces the update."""
    change = FieldChange(name="files", old="synced by watch", new="restored")
    return replace(
        step,
        display_fields=[change, *(field for field in step.display_fields or () if field.name != "ForceUpdate")],
        restart_causes=["files", *(cause for cause in step.restart_causes if cause != "ForceUpdate")],
    )


def _image_name(service: Service) -> str:
    container = service.spec.task_template.container_spec or ContainerSpec()
    return parse_reference(container.image)._replace(digest="").with_default_tag().familiar_reference


def _with_restarts(view: StoreView, step: DeployPlanStep, old: Service, new: Service) -> DeployPlanStep:
    """Return `step` with the number of tasks that the updater will replace, and the fields that cause their replacement."""
    tasks = [*filter(should_task_run, view.find(Task, "service", old.id))]
    if has_job_mode(new) and new.spec.schedule:
        return step
    if has_job_mode(new):
        return replace(step, restarts=len(tasks), restart_causes=["updating a job reruns it"])

    starts_update = new.spec_version != old.spec_version or _is_update_stuck(old)
    restarts = sum(is_replaced_version(new, task.spec_version.index) for task in tasks)
    if not starts_update or not restarts:
        return step

    expected = expected_update_order(view, new)
    previous = expected_update_order(view, old).order
    canaries = new.spec.canary.tasks if new.canary_state and new.spec.canary else 0
    if keeps_approved_slot(new):
        canaries = min(canaries, len(group_by_slot(tasks)) - 1)
    return replace(
        step,
        restarts=restarts,
        canary_tasks=canaries if canaries < restarts else 0,
        order=expected.order,
        order_reason=describe_update_order(view, new, expected, tasks),
        previous_order="" if previous == expected.order else previous,
        failure_action=active_update_policy(new).failure_action,
        restart_causes=_find_restart_causes(view, old, new) or ["an unfinished update"],
    )


def _find_restart_causes(view: StoreView, old: Service, new: Service) -> list[str]:
    before = ServiceSpec(task_template=without_placement(old.spec.task_template))
    after = ServiceSpec(task_template=without_placement(new.spec.task_template))
    causes = [field.name for field in diff_service_specs(view, before, after)]

    verifies_port = new.fallback is not None and changes_target_port(old.spec, new.spec)
    joins_ingress = uses_ingress(new.spec) and not uses_ingress(old.spec)
    if host_mode_ports(old.spec) != host_mode_ports(new.spec) or verifies_port or joins_ingress:
        causes.append("ports")
    return collapse_volume_fields(causes)
