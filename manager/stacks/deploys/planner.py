"""Computes the transaction that brings a stack in line with a project, and the plan that describes it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from msgspec.structs import replace

from common.auth import caller
from common.compose.errors import ComposeError
from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import cluster_service_name
from common.compose.sidecars import without_owners
from common.errors import InvalidArgument, NotFound, ShoalError
from common.ids import random_object_id
from common.model import Config, Network, PinnedImage, Revision, Secret, Service, ServiceSpec, Stack, StackSpec
from common.model.kinds import kind_noun
from common.one_off import ONE_OFF_LABEL
from common.web.service_routes import acme_hostnames, explicit_web_routes
from manager.loops.tasks.reaper import service_removal_changes
from manager.stacks.checkouts.project_deploys import record_project_deploy
from manager.stacks.checkouts.project_directories import record_project_directory
from manager.stacks.checkouts.unfetched_files import record_unfetched_files
from manager.stacks.deploys.data_writers import record_deployed_writers
from manager.stacks.deploys.direct_changes import merge_direct_changes, record_adopted_routes
from manager.stacks.deploys.initial_progress import close_replaced_progress, start_progress
from manager.stacks.deploys.mounted_files import find_file_object, plan_mounted_file, with_file_id, with_service_files
from manager.stacks.deploys.moved_tags import apply_moved_tag_policy
from manager.stacks.deploys.partial_deploy import (
    limit_to_selected_services,
    merge_with_running_services,
    restrict_to_selected_services,
)
from manager.stacks.deploys.published_names import limit_published_names, record_published_names
from manager.stacks.deploys.reported_notes import record_reported_notes
from manager.stacks.deploys.rollback import (
    find_migrations,
    find_skipped_migrations,
    release_restored_services,
)
from manager.stacks.deploys.skipped_jobs import find_jobs_to_skip, without_migration, without_rerun
from manager.stacks.deploys.stops import Stops, find_deploy_stops, find_one_off_stops
from manager.stacks.history.serving import find_service_sources
from manager.stacks.networks.local_networks import with_local_networks
from manager.stacks.networks.networks import describe_outdated_networks, plan_network
from manager.stacks.networks.replaced_networks import (
    find_abandoned_jobs_on_replaced_networks,
    find_blocked_replacements,
    leave_replaced_networks,
)
from manager.stacks.paths.bind_mounts import keep_services_with_bind_mounts
from manager.stacks.paths.checked_paths import record_checked_paths
from manager.stacks.paths.former_files import release_redeployed_files
from manager.stacks.paths.path_histories import with_path_histories
from manager.stacks.paths.project_paths import nest_project_volumes
from manager.stacks.plans.object_plan import ObjectDeployPlan
from manager.stacks.plans.plan import DeployPlan, DeployPlanStep, DeployRejected, format_service_note
from manager.stacks.plans.translate import MountedFile, PreparedDeployment
from manager.stacks.plans.volumes import plan_new_volumes
from manager.stacks.revisions import append_stack_revision, find_stack, record_service_sources
from manager.stacks.secrets_configs import plan_secret_or_config, secret_and_config_kinds
from manager.stacks.selection.clashes import check_no_clashes, describe_shared_data
from manager.stacks.selection.record import record_selection
from manager.stacks.selection.staying_services import StayingServices, describe_staying_services, find_staying_services
from manager.stacks.services.base_images import warn_about_older_bases
from manager.stacks.services.confined_versions import retire_confined_versions
from manager.stacks.services.legacy import STACK_DEPLOY_NOTE, keep_legacy_service_specs
from manager.stacks.services.maintenance import carry_over_maintenance
from manager.stacks.services.one_off import OneOffOptions, derive_one_off_spec
from manager.stacks.services.pre_start_hooks import is_job_rerun, without_inheritance
from manager.stacks.services.removed_services import record_removed_services
from manager.stacks.services.renames import with_rename_fallbacks
from manager.stacks.services.services import DesiredService, MissingReference, plan_service
from manager.stacks.services.update_warnings import canary_warnings
from manager.stacks.volumes import volume_warnings
from manager.stacks.volumes.detached_volumes import (
    describe_detached_data,
    find_detachments,
    has_empty_volumes,
    record_returning_volumes,
)
from manager.stacks.volumes.failover_blockers import find_blocked_services
from manager.stacks.volumes.shared_volumes import check_no_second_data_store, foreign_volume_warnings
from manager.stacks.volumes.volumes_from import order_owners_first, with_owner_versions
from manager.state.overlay_view import UncommittedChangesView, view_after_changes
from manager.state.previews.previews import find_group_of_stack
from manager.state.services.dependencies import is_awaited_to_complete
from manager.state.services.network_names import SpecOrigin
from manager.state.services.rerun_decision import SkipReason, describe_skipped_jobs
from manager.state.services.stable_version import without_fallback
from manager.state.stacks.legacy_progress import convert_legacy_stack
from manager.state.stacks.path_files import with_deployed_files
from manager.state.stacks.progress import advance_stack
from manager.state.vault import Vault
from manager.store.base import Change, DeleteObject, PutObject, StoreView
from manager.validation.admission import admit_released_claims
from manager.validation.confinement_policy import PolicyViolation
from manager.validation.data_store_scale import check_planned_data_store_scale
from manager.validation.inactive_settings import describe_inactive_settings
from manager.validation.preview_limits import check_planned_task_count
from manager.validation.spec_warnings import describe_private_names, spec_warnings
from manager.validation.traefik import collect_planned_middlewares


class PlannedDeploy(NamedTuple):
    plan: DeployPlan
    changes: list[Change]
    detaches_empty_volumes: bool = False  # as last reported by their nodes


def plan_deploy(
    view: StoreView,
    prepared: PreparedDeployment,
    vault: Vault,
    *,
    note: str = "",
    start_stopped: bool = True,
    rerun_exited: bool = True,
    restored: Revision | None = None,
    keeps_release: bool = False,
    live_specs: Mapping[str, ServiceSpec] = {},
    ids: Callable[[], str] = random_object_id,
) -> PlannedDeploy:
    """Return the plan and the store changes for a deploy. Raises DeployRejected with all errors found.

    Like `docker compose up`, a deploy also starts unchanged services that were stopped or have exited, unless the flags disable that.
    A rollback passes its target as `restored`. With `keeps_release`, project files stay as they are, and skipped migrations stay skipped.
    The services in `live_specs` get those specs instead of the project's (manager/stacks/deploys/live_specs.py).
    """
    whole = prepared
    requested = prepared.deployment
    is_from_history = bool(restored) or keeps_release
    prepared, staying = _limit_to_affected_services(view, prepared, vault, is_from_history=is_from_history)
    if find_group_of_stack(view, prepared.name) and not (restored or live_specs):
        from manager.stacks.preview_conflicts.report import check_preview_conflicts  # it loads a YAML library

        check_preview_conflicts(view, prepared)
    check_no_clashes(view, prepared, staying.undeclared)
    prepared = apply_moved_tag_policy(view, prepared, whole.services)
    merged = merge_direct_changes(view, prepared, vault, live_specs, restored)
    prepared = prepared._replace(services=merged.specs)
    prepared = nest_project_volumes(view, prepared, is_rollback=bool(restored))
    if is_from_history:
        prepared = limit_published_names(view, prepared, restored)
    name, deployment, translated, *_ = prepared
    skipped, skipped_jobs = _find_skipped(view, prepared, vault, restored, keeps_release=keeps_release)
    planner = _DeployPlanner(
        view,
        prepared,
        vault,
        ids,
        start_stopped=start_stopped,
        rerun_exited=rerun_exited,
        skipped=skipped,
        skipped_jobs=skipped_jobs,
        live=live_specs,
        released=merged.released,
        origin=_find_spec_origin(view, prepared, restored, keeps_release=keeps_release),
    )
    if planner.errors:
        raise DeployRejected(planner.errors)
    if restored:
        planner.changes = release_restored_services(planner.planned_view, planner.changes)
    else:
        check_no_second_data_store(view, name, prepared.services)
        check_planned_data_store_scale(view, planner.changes)
    planner.changes, maintenance_notes = carry_over_maintenance(view, planner.planned_view, name, planner.changes)

    stack = find_stack(view, name) or Stack(id=ids(), spec=StackSpec(name=name))
    before = advance_stack(view, convert_legacy_stack(view, stack))
    before = close_replaced_progress(view, planner.planned_view, before)
    revised = _append_revision(view, before, prepared, staying.keys, vault, note)
    released = () if keeps_release else deployment.project.get("services", {})
    kept_sources = {key: source for key, source in find_service_sources(view, before).items() if key not in released}
    if restored:
        kept_sources = restored.service_sources | kept_sources
    revised = record_service_sources(before, revised, deployment.source, kept_sources)
    revised = record_selection(
        planner.planned_view, before, revised, requested, staying.others, vault, is_from_history=is_from_history
    )
    revised = record_project_deploy(view, revised, requested, restored, is_from_history=is_from_history)
    revised = record_adopted_routes(revised, merged.adopted_routes)
    revised = record_unfetched_files(view, revised, requested.unfetched_files)
    revised = start_progress(planner.planned_view, before, revised, planner.steps, {*skipped, *skipped_jobs})
    delivering = () if keeps_release else prepared.services.values()
    revised = with_deployed_files(view, planner.planned_view, revised, delivering, restored)
    if keeps_release:
        revised = replace(revised, files=before.files)  # including those that a rollback has left unmounted
    revised = record_removed_services(view, planner.planned_view, revised)
    revised = record_deployed_writers(view, planner.planned_view, revised)
    revised = record_published_names(planner.planned_view, revised)
    revised = record_checked_paths(revised, requested.checked_paths)
    failover_notes = _describe_blocked_failovers(planner.planned_view, revised, prepared)
    revised = record_reported_notes(planner.planned_view, revised, prepared.services, failover_notes)

    notes = [*deployment.notes, *describe_staying_services(staying, requested), *translated.notes]
    notes += describe_shared_data(view, prepared, staying.undeclared)
    notes += volume_warnings.placement_warnings(view, prepared.services)
    notes += foreign_volume_warnings(view, name, prepared.services)
    notes += planner.warnings
    notes += failover_notes.values()
    notes += maintenance_notes
    notes += merged.notes
    notes += describe_skipped_jobs(skipped_jobs)
    notes += warn_about_older_bases(view, prepared)
    notes += canary_warnings(planner.planned_view, prepared, planner.steps)
    image_volumes = deployment.image_volumes
    detachments = [*find_detachments(view, planner.planned_view, name, image_volumes, is_rollback=bool(restored))]
    stops = Stops() if is_from_history else find_deploy_stops(view, planner.planned_view, prepared, whole, detachments)
    notes += describe_detached_data(each for each in detachments if each not in stops.detachments)
    planner.changes += record_returning_volumes(planner.planned_view, name, image_volumes)
    if revised != stack:
        planner.changes.append(PutObject(revised))
        planner.changes += release_redeployed_files(view, name, revised.current_revision.project)
        planner.changes = with_path_histories(view, name, revised.current_revision.project, planner.changes)
    changed = _has_effect(planner.steps)
    steps = [*plan_new_volumes(view, prepared), *planner.steps]
    plan = DeployPlan(name=name, revision=revised.current_revision.number, changed=changed, steps=steps, notes=notes)
    plan = replace(plan, stops=[*stops.texts])
    return PlannedDeploy(plan, planner.changes, has_empty_volumes(detachments) or stops.needs_reports)


def _find_skipped(
    view: StoreView, prepared: PreparedDeployment, vault: Vault, restored: Revision | None, *, keeps_release: bool
) -> tuple[set[str], dict[str, SkipReason]]:
    """Return the migrations that a rollback skips or has skipped, and the other jobs that must not run again."""
    migrations = find_migrations(restored, prepared.services) if restored else set()
    if keeps_release:
        migrations = find_skipped_migrations(view, prepared.services)

    has_files = _find_spec_origin(view, prepared, restored, keeps_release=keeps_release) is SpecOrigin.FILES
    jobs = find_jobs_to_skip(view, prepared, vault, has_files=has_files, starts_stopped=not keeps_release)
    return migrations, {key: reason for key, reason in jobs.items() if key not in migrations}


def _find_spec_origin(
    view: StoreView, prepared: PreparedDeployment, restored: Revision | None, *, keeps_release: bool
) -> SpecOrigin:
    is_from_history = restored or keeps_release or _is_edit_of_checkout(view, prepared)
    return SpecOrigin.HISTORY if is_from_history else SpecOrigin.FILES


def _is_edit_of_checkout(view: StoreView, prepared: PreparedDeployment) -> bool:
    """Return whether the project only stands in for the files from which the stack was deployed."""
    stack = find_stack(view, prepared.name)
    return prepared.deployment.is_edit and stack is not None and stack.origin is not None


def _limit_to_affected_services(
    view: StoreView, prepared: PreparedDeployment, vault: Vault, *, is_from_history: bool
) -> tuple[PreparedDeployment, StayingServices]:
    staying = StayingServices()
    if not is_from_history:
        staying = find_staying_services(view, prepared.name, prepared.deployment, vault)

    files = {file.use: file.version for file in prepared.mounted_files}
    prepared = keep_services_with_bind_mounts(view, keep_legacy_service_specs(view, prepared))
    if files and not prepared.mounted_files:  # the project was translated again
        prepared = with_service_files(prepared, files)
    if prepared.deployment.only and not prepared.translated.errors:
        prepared = limit_to_selected_services(view, prepared)
    spared = {cluster_service_name(prepared.name, key) for key in staying.keys}
    return prepared._replace(spared=spared.union(prepared.spared)), staying


def _describe_blocked_failovers(planned: StoreView, stack: Stack, prepared: PreparedDeployment) -> dict[str, str]:
    """Return a note for each deployed service that cannot fail over, by compose key."""
    project = stack.current_revision.project
    blocked = find_blocked_services(planned, prepared.name, project, prepared.deployment.image_volumes)
    return {service.key: service.to_note() for service in blocked if service.key in prepared.services}


def _has_effect(steps: Iterable[DeployPlanStep]) -> bool:
    return any(step.action != "keep" or step.restarts for step in steps)


def _append_revision(
    view: StoreView, stack: Stack, prepared: PreparedDeployment, staying: Collection[str], vault: Vault, note: str
) -> Stack:
    deployment = prepared.deployment
    note = note or (STACK_DEPLOY_NOTE if deployment.keep_networks else "")
    specs = (replace(spec, traefik=True) for spec in prepared.services.values())
    hostnames = [*acme_hostnames(route for spec in specs for route in explicit_web_routes(spec))]
    files = {file.use: file.version for file in prepared.mounted_files if file.use.service in prepared.services}
    if deployment.only or staying:
        deployment, kept_files = merge_with_running_services(view, stack, deployment, staying, vault)
        files.update(kept_files)
        hostnames += stack.current_revision.hostnames
    revised = append_stack_revision(view, stack, deployment, vault, note, hostnames, files)
    return record_project_directory(revised, prepared.deployment)


def plan_one_off(view: StoreView, prepared: PreparedDeployment, vault: Vault, options: OneOffOptions) -> PlannedDeploy:
    """Plan a one-off job for the only selected service, with the objects that it needs. Raises DeployRejected.

    The service itself and existing networks stay unchanged, and no revision is recorded, so a rollback never repeats the command.
    """
    if prepared.translated.errors:
        raise DeployRejected(prepared.translated.errors)
    if len(prepared.deployment.only) != 1 or (key := prepared.deployment.only[0]) not in prepared.services:
        raise InvalidArgument("a one-off command requires exactly one service of the project in Only")
    whole = prepared
    prepared = restrict_to_selected_services(keep_services_with_bind_mounts(view, prepared))
    # A one-off command has to name its service, so that is no request for a newer release than its server has.
    prepared = prepared._replace(deployment=replace(prepared.deployment, dependencies=[key]))
    prepared = apply_moved_tag_policy(view, prepared, whole.services)
    requested = prepared  # the job's random name must not appear in a stop
    prepared = prepared._replace(
        deployment=replace(prepared.deployment, keep_networks=True),
        services={key: derive_one_off_spec(prepared.services[key], options)},
    )
    planner = _DeployPlanner(view, prepared, vault, random_object_id, start_stopped=False, rerun_exited=False)
    if planner.errors:
        raise DeployRejected(planner.errors)
    stack = find_stack(view, prepared.name)
    revision = stack.current_revision.number if stack else 0
    notes = [*describe_outdated_networks(view, prepared.translated.networks.values())]
    plan = DeployPlan(name=prepared.name, revision=revision, changed=True, steps=planner.steps, notes=notes)
    return PlannedDeploy(replace(plan, stops=find_one_off_stops(view, requested, whole)), planner.changes)


class _DeployPlanner:
    """Plans each object in turn, validating it against the state that the earlier changes produce."""

    def __init__(
        self,
        view: StoreView,
        prepared: PreparedDeployment,
        vault: Vault,
        ids: Callable[[], str],
        *,
        start_stopped: bool,
        rerun_exited: bool,
        skipped: Collection[str] = (),
        skipped_jobs: Collection[str] = (),
        live: Collection[str] = (),
        released: Mapping[str, ServiceSpec] = {},
        origin: SpecOrigin = SpecOrigin.FILES,
    ) -> None:
        name, deployment, translated, services, spared, mounted_files = prepared
        self.changes: list[Change] = []
        self.steps: list[DeployPlanStep] = []
        self.warnings: list[str] = []
        self.errors = [*translated.errors]
        self._violations: list[PolicyViolation] = []
        self._stack_name, self._deployment, self._vault, self._new_id = name, deployment, vault, ids
        self._start_stopped, self._rerun_exited = start_stopped, rerun_exited
        self._skipped = skipped
        self._skipped_jobs = skipped_jobs
        self._live = live
        self._released = released
        self._origin = origin
        self._view, self.planned_view = view, UncommittedChangesView(view)
        policies = [runtime_policy(spec.labels) for spec in services.values()]  # empty if all services have errors
        compose_mode = not policies or any(policy.is_deployed_with_project for policy in policies)
        for key, request in translated.networks.items():
            self._plan_object(
                f"networks.{key}",
                plan_network,
                self.planned_view,
                key,
                request,
                ids(),
                deployment.keep_networks,
                compose_mode,
            )
        for section, requests in (("secrets", translated.secrets), ("configs", translated.configs)):
            for key, request in requests.items():
                self._plan_secret_or_config(section, key, request)
        self._file_requests = {"secrets": [*translated.secrets.values()], "configs": [*translated.configs.values()]}
        self._plan_services(self._plan_mounted_files(services, mounted_files), spared)
        if not self.errors:
            check_planned_task_count(view, self.planned_view, name)
        self._finish_network_replacements()
        self.changes = [_without_migration_fallback(self.planned_view, change) for change in self.changes]
        self.changes = with_rename_fallbacks(view, self.planned_view, name, self.changes, vault)
        for change in self.changes:
            if isinstance(change, PutObject) and isinstance(change.object, Service) and change.object.fallback:
                self.planned_view.put(_without_allocated_ports(change.object))  # a rename changes its version
        self._retire_confined_versions()
        if deployment.only or spared:
            return
        self._remove_orphans(Network, translated.networks.values())
        self._remove_orphans(Secret, self._file_requests["secrets"])
        self._remove_orphans(Config, self._file_requests["configs"])

    def _retire_confined_versions(self) -> None:
        planned = view_after_changes(self._view, self.changes)  # unlike `planned_view`, it has the allocated ports
        for change in [*retire_confined_versions(self._view, planned, self._stack_name)]:
            self.changes = [each for each in self.changes if each.object.id != change.object.id]
            self.changes.append(change)
            object = change.object
            self.planned_view.put(_without_allocated_ports(object) if isinstance(object, Service) else object)

    def _finish_network_replacements(self) -> None:
        for job in find_abandoned_jobs_on_replaced_networks(self.planned_view, self.changes):
            self._remove_service(job)
        if not self.errors:  # otherwise, a service of the deploy may still name the old network
            self.errors += find_blocked_replacements(self.planned_view, self.changes)
        self.changes = leave_replaced_networks(self._view, self.changes)

    def _plan_object(self, location: str, make: Callable[..., ObjectDeployPlan], *args: Any) -> None:
        """Plan one object with `make`. Record a failure as an error at `location` in the compose file."""
        try:
            plan = make(*args)
        except PolicyViolation as violation:
            self._violations.append(violation)
        except (NotFound, MissingReference) as error:
            if not self.errors:  # otherwise it may be caused by an earlier error
                self.errors.append(error if isinstance(error, ComposeError) else ComposeError(location, error.message))
        except ComposeError as invalid:
            self.errors.append(invalid)
        except ShoalError as error:
            self.errors.append(ComposeError(location, error.message))
        else:
            self._add_object_plan(plan)

    def _add_object_plan(self, plan: ObjectDeployPlan) -> None:
        self.steps.append(plan.step)
        for change in plan.changes:
            self.changes.append(change)
            if isinstance(change, DeleteObject):
                self.planned_view.delete(change.object)
            else:
                object = change.object
                self.planned_view.put(_without_allocated_ports(object) if isinstance(object, Service) else object)

    def _plan_secret_or_config(self, section: str, key: str, request: dict[str, Any]) -> None:
        location = f"{section}.{key}"
        data = self._deployment.contents.get(location, b"")
        self._plan_object(
            location,
            plan_secret_or_config,
            self.planned_view,
            secret_and_config_kinds(self._vault)[section],
            self._stack_name,
            key,
            request,
            data,
            self._new_id(),
        )

    def _plan_mounted_files(
        self, specs: dict[str, ServiceSpec], files: Iterable[MountedFile]
    ) -> dict[str, ServiceSpec]:
        """Find or create an object for each file, and return the specs with references to those."""
        specs = {**specs}
        created: list[str] = []
        for file in files:
            key, section, _ = file.use
            if file.request is None or key not in specs:
                continue

            kind = secret_and_config_kinds(self._vault)[section]
            if not find_file_object(self.planned_view, kind, file, specs[key].name, created):
                created.append(self._new_id())
                taken = {request["Name"].lower() for request in self._file_requests[section]}
                arguments = (self.planned_view, kind, self._stack_name, file, taken, created[-1])
                self._plan_object(file.use.where, plan_mounted_file, *arguments)

            self._file_requests[section].append(file.request)
            if id := find_file_object(self.planned_view, kind, file, specs[key].name, created):
                specs[key] = with_file_id(specs[key], section, file.request["Name"], id)
        return specs

    def _plan_services(self, specs: dict[str, ServiceSpec], spared: Collection[str]) -> None:
        current = {
            service.spec.name.lower(): service for service in self._view.find(Service, "stack", self._stack_name)
        }
        self._release_claims(current, specs, spared)
        middlewares, stale_tasks = collect_planned_middlewares(specs.values()), {*self._deployment.stale_tasks}
        recreated = {*self._deployment.recreate}
        named = specs.keys() - {*self._deployment.dependencies}
        for key in order_owners_first(specs):
            spec = specs[key]
            name = spec.name.lower()
            existing = current.get(name) or next(iter(self._view.find(Service, "name", name)), None)
            image = self._deployment.images.get(key, PinnedImage())
            may_start = key not in self._skipped and key not in self._skipped_jobs
            desired = DesiredService(
                key,
                spec,
                image,
                self._deployment.credentials.get(key, ""),
                self._deployment.renew_volumes,
                self._start_stopped and may_start,
                self._rerun_exited and may_start,
                middlewares,
                stale_tasks,
                key in recreated,
                keeps_image=key in self._live,
                is_requested=key in named or not named,
                origin=self._origin,
            )
            if existing:
                self.planned_view.put(existing)
            self._plan_object(f"services.{key}", self._plan_service, desired, existing)
        self._raise_violations()

        # Warnings can compare two services, so collect them after all services are planned.
        for key, spec in () if self.errors else specs.items():
            (admitted,) = self.planned_view.find(Service, "name", spec.name)
            warnings = (*spec_warnings(self.planned_view, admitted.spec), *describe_inactive_settings(self._view, spec))
            self.warnings += [format_service_note(key, text) for text in warnings]
            private_names = describe_private_names(self.planned_view, admitted.spec, current.get(spec.name.lower()))
            self.warnings += [format_service_note(key, text) for text in private_names]

    def _raise_violations(self) -> None:
        """Fail with status 403, and list all that the caller is not allowed to deploy. The other errors may only be consequences."""
        if self._violations:
            objects = (each for violation in self._violations for each in violation.objects)
            raise PolicyViolation("\n".join(violation.message for violation in self._violations), *objects)

    def _release_claims(
        self, current: dict[str, Service], specs: dict[str, ServiceSpec], spared: Collection[str]
    ) -> None:
        """Remove the orphans, and free the ports and routes that the deployed services can take over."""
        by_name = {spec.name.lower(): spec for spec in specs.values()}
        for name, service in current.items():
            if name in by_name:
                self.planned_view.put(_with_released_claims(service, by_name[name]))
            elif service.id in self._released:
                self._release_routes(service)
            elif ONE_OFF_LABEL in service.spec.labels:
                continue  # a deploy does not interrupt a running command
            elif not (service.pending_delete or self._deployment.only or service.spec.name in spared):
                self._remove_service(service)

    def _release_routes(self, service: Service) -> None:
        """Take routes from a service that is not deployed. It gets no step, so the deploy does not wait for it."""
        released = admit_released_claims(self._view, service, self._released[service.id], caller.current_caller())
        self.changes.append(PutObject(released))
        self.planned_view.put(released)

    def _remove_service(self, service: Service) -> None:
        step = DeployPlanStep(kind="service", name=service.spec.name, action="remove")
        self._add_object_plan(ObjectDeployPlan(step, tuple(service_removal_changes(self._view, service))))

    def _plan_service(self, desired: DesiredService, existing: Service | None) -> ObjectDeployPlan:
        spec = with_local_networks(self.planned_view, desired.spec, self._deployment.local_networks)
        desired = desired._replace(spec=with_owner_versions(self.planned_view, spec))
        plan = self._plan_spec(desired, existing)
        if desired.key in self._skipped:
            return without_migration(self._view, plan, existing)
        if desired.key in self._skipped_jobs:
            return without_rerun(self._view, plan, existing)
        return plan

    def _plan_spec(self, desired: DesiredService, existing: Service | None) -> ObjectDeployPlan:
        """Plan a hook from 0.8.0 with its own settings first, because only a plan shows whether a job runs again."""

        def plan_with(spec: ServiceSpec) -> ObjectDeployPlan:
            service = desired._replace(spec=spec)
            return plan_service(self.planned_view, service, self._stack_name, existing, self._vault, self._new_id)

        if existing and (as_deployed := without_inheritance(desired.spec, existing.spec)) is not desired.spec:
            with suppress(PolicyViolation):  # the file may have removed the setting that the caller cannot use
                plan = plan_with(as_deployed)
                if not is_job_rerun(plan, existing):
                    return plan
        return plan_with(desired.spec)

    def _remove_orphans(self, kind: type[Any], requests: Iterable[dict[str, Any]]) -> None:
        """Mark objects that are no longer in the project for deletion. A control loop deletes them when they are unused."""
        names = {request["Name"].lower() for request in requests}
        for object in self._view.all(kind):
            owned = object.spec.labels.get(STACK_LABEL) == self._stack_name and not object.pending_delete
            if owned and object.spec.name.lower() not in names:
                step = DeployPlanStep(kind=kind_noun(kind), name=object.spec.name, action="remove")
                self._add_object_plan(ObjectDeployPlan(step, (PutObject(replace(object, pending_delete=True)),)))


def _without_migration_fallback(planned: StoreView, change: Change) -> Change:
    """Keep a migration from being rolled back. Admission cannot recognize one whose dependents are planned after it."""
    service = change.object
    if not isinstance(change, PutObject) or not isinstance(service, Service):
        return change
    if service.fallback and not service.spec.schedule and is_awaited_to_complete(planned, service):
        return PutObject(without_fallback(service))
    return change


def _without_allocated_ports(service: Service) -> Service:
    """Clear the service's allocated ports, so that only the ports in its spec count."""
    return replace(service, endpoint=replace(service.endpoint, ports=[]))


def _with_released_claims(service: Service, desired: ServiceSpec) -> Service:
    """Release the service's ports and dropped routes, so that another service in the deploy can take them over."""
    spec = replace(service.spec, endpoint_spec=None, web=desired.web, labels=desired.labels, confined=False)
    spec = without_owners(spec)  # it is checked against them when it is planned, which is after them
    return _without_allocated_ports(replace(service, spec=spec))
