"""Rolls back a service. Failed updates, failed dependencies, rejected canaries, `service rollback` and the dashboard all take this path."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from common.auth import caller
from common.auth.caller import Caller
from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.compose.sidecars import list_group_owner_names
from common.errors import Conflict, InvalidArgument, ShoalError
from common.model import EPOCH, Service, ServiceSpec, Stack, Task, UpdateStatus
from common.model.stack import DEPLOYING, FAILED, ROLLED_BACK, STABLE, FilesGeneration
from common.specs.project_mounts import project_volume_images, project_volume_mounts
from manager.loops.updates.sidecar_rollback import (
    list_old_and_new_members,
    was_reconfigured_in_place,
    with_replaced_owners,
    without_claims_of,
)
from manager.scheduling.nested_volumes import has_started_with_volume, with_nested_volumes
from manager.state.grants import create_author_caller
from manager.state.overlay_view import UncommittedChangesView
from manager.state.progress_lookup import find_service_stack, is_marked_stable, progress_in_revision
from manager.state.services.job_releases import list_services_with_same_image, was_replaced_by_last_deploy
from manager.state.services.kinds import runs_to_completion
from manager.state.services.policy import is_exposed, serves_requests
from manager.state.services.rerun_facts import is_rerun_prevented
from manager.state.services.stable_version import (
    has_working_task_of,
    is_unproven,
    rollback_spec,
    with_restored_version,
    with_rollback_fallback,
)
from manager.state.services.stop_order import with_stop_of
from manager.state.stacks.path_files import find_mount_of_image, find_sharing_services, is_stable_image_of_update
from manager.state.stacks.progress import with_progress, with_rollback
from manager.state.tasks.held_containers import renew_holds
from manager.state.tasks.slots import awaits_dependencies, has_job_mode, should_task_run
from manager.state.tasks.specs import is_trying_rotated_values
from manager.store.base import Change, PutObject, StoreView
from manager.validation.admission import admit_released_claims, admit_rollback
from manager.validation.sidecars import can_own_namespaces

KeepValues = Callable[[StoreView, Service, ServiceSpec], ServiceSpec]
JOB_KEPT_VERSION = "the job keeps its previous version"
_SHARES_NAMESPACE = "update rolled back because it shares a namespace with"
_SHARES_FILES = "update rolled back because it shares project files with"
_VALUES_NOT_APPLIED = (
    "; the stable version keeps running, so its changed variables or secrets are not applied: see `shoal env ls`"
)


class UpdateFailure(NamedTuple):
    message: str
    reason: str = ""
    task_id: str = ""


class ServiceRollback(NamedTuple):
    """Holds the restored service, the services that return with it, and their stack if its record changes."""

    service: Service
    others: list[Service]
    stack: Stack | None
    holds: Sequence[Change] = ()  # keep held containers stopped

    @property
    def changes(self) -> list[Change]:
        restored = (PutObject(each) for each in (self.service, *self.others, self.stack) if each)
        return [*restored, *self.holds]


def roll_back_service(
    view: StoreView, service: Service, failure: UpdateFailure | None = None, *, keep_values: KeepValues | None = None
) -> ServiceRollback:
    """Restore the service's stable or previous version, after a `failure` or at the caller's request. Raises ShoalError.

    The project files that the update changed are restored too, and so are the services that were updated with the same files.
    If one of those cannot return, the files are restored only for a service that serves requests. The members of its old and
    new sidecar groups return too, if the same deploy has updated them, and give back the ports and routes that they took over.
    So do the scheduled jobs that were released with the image of any of these (manager/state/services/job_releases.py).
    `keep_values` carries rotated values into the target. They may be why an unfinished update failed, so its stable version remains
    the fallback until the rollback completes. After a `failure`, a target that still has a working task is restored exactly.
    """
    return _RollbackPlanner(view, service, failure, keep_values).plan()


def describe_shared_rollback(other: Service) -> str:
    """Return why a rollback changes one of `ServiceRollback.others`."""
    if other.spec.schedule:
        return f"scheduled job {other.spec.name} is rolled back too, because it was released with the same image"
    message = other.update_status.message if other.update_status else ""
    if message.startswith(_SHARES_FILES):
        return f"service {other.spec.name} is rolled back too, because it shares project files"
    if message.startswith(_SHARES_NAMESPACE):
        return f"service {other.spec.name} is rolled back too, because it shares a namespace"
    return f"service {other.spec.name} gives back the ports and routes that it took over"


class _Restoration(NamedTuple):
    service: Service
    keeps_values: bool  # whether it runs the earlier version with newer, rotated values


class _RollbackPlanner:
    def __init__(
        self, view: StoreView, service: Service, failure: UpdateFailure | None, keep_values: KeepValues | None
    ) -> None:
        self._view = view
        self._service = service
        self._failure = failure
        self._keep_values = keep_values
        self._restored: dict[str, Service] = {}
        self._released: dict[str, Service] = {}  # the members of the group that give up ports or routes
        self._rotated: set[str] = set()  # the IDs of those that keep newer values
        self._job_causes: dict[str, str] = {}  # why each scheduled job returns, by ID; a job has no update status

    def plan(self) -> ServiceRollback:
        cause = self._failure or UpdateFailure("manually requested rollback")
        stack = find_service_stack(self._view, self._service)
        group = self._find_group(stack)
        if self._failure and self._service.spec.schedule:
            self._restore_job(self._service, cause, keeps_values=False)
        elif stack and (group or self._had_owners()):
            self._restore_group(stack, group, cause)
        else:
            self._add(self._plan_restoration(self._service, cause))
        updated = None
        if stack:
            updated = self._restore_files(stack)
            self._restore_following_jobs(stack)
            updated = self._record_progress(self._restore_job_files(updated))
        changed = self._released | self._restored
        service = changed.pop(self._service.id)
        return ServiceRollback(service, [*changed.values()], None if updated == stack else updated, self._keep_holds())

    def _keep_holds(self) -> list[Change]:
        """Only a user ends a hold, so an automatic rollback does not."""
        holds: list[Change] = []
        for restored in self._restored.values() if self._failure else ():
            if before := self._view.get(Service, restored.id):
                holds += renew_holds(self._view, before, restored)
        return holds

    def _had_owners(self) -> bool:
        return bool(list_group_owner_names(rollback_spec(self._service) or ServiceSpec()))

    def _add(self, restoration: _Restoration) -> None:
        self._restored[restoration.service.id] = restoration.service
        if restoration.keeps_values:
            self._rotated.add(restoration.service.id)

    def _plan_restoration(
        self, service: Service, cause: UpdateFailure, released: Mapping[str, Service] = {}
    ) -> _Restoration:
        target = rollback_spec(service)
        if target is None:
            raise InvalidArgument(f"service {service.spec.name} does not have a previous spec", ("service", service.id))
        view = self._planned_view(released)
        target = with_replaced_owners(view, target, service.spec)
        rotated = self._with_rotated_values(service, target)
        if rotated != target and self._failure and has_working_task_of(self._view, service, target):
            rotated = target  # the earlier code could pass its checks with newer values that it cannot use
            cause = cause._replace(message=cause.message + _VALUES_NOT_APPLIED)

        identity = self._identity_for(service)
        restored = admit_rollback(view, service, target if is_unproven(service) else rotated, identity)
        is_rejected = self._failure or self._service.canary_state or service.canary_state
        restored = with_restored_version(service, restored, can_be_undone=not is_rejected)
        restored = self._nest_volumes(view, service, restored, identity)
        keeps_values = False
        if rotated != target:
            with suppress(ShoalError):  # the stable version returns even if the newer values are not admitted
                if is_unproven(service):
                    rotated = with_nested_volumes(self._view, rotated)
                    attempt = admit_rollback(view, restored, rotated, identity)
                    restored = with_rollback_fallback(service, restored, attempt)
                keeps_values = True
        if self._failure or service is not self._service:
            restored = with_stop_of(service, restored)  # only a user starts a stopped service

        status = UpdateStatus(state="rollback_started", started_at=self._view.now)
        status = status.with_message(cause.message, cause.reason, cause.task_id)
        return _Restoration(replace(restored, update_status=None if has_job_mode(service) else status), keeps_values)

    def _restore_following_jobs(self, stack: Stack) -> None:
        """Restore the scheduled jobs that were released with the image of a restored service."""
        for id in [*self._restored]:
            service = self._view.get(Service, id)
            if service is None or has_job_mode(service):
                continue
            key = compose_service_key(service.spec.name, service.spec.labels)
            cause = UpdateFailure(f"{JOB_KEPT_VERSION} because {key}, which has the same image, was rolled back")
            for job in list_services_with_same_image(self._view, service):
                if job.id not in self._restored and self._follows_release_of(stack, job, service):
                    with suppress(ShoalError):  # the service returns even if the job cannot
                        self._restore_job(job, cause, keeps_values=id in self._rotated)

    def _follows_release_of(self, stack: Stack, job: Service, service: Service) -> bool:
        if not job.spec.schedule:
            return False
        if job.fallback and is_unproven(service):
            return True
        # A service that has finished its update still returns with a failed one, if they share files or a namespace.
        is_same_deploy = _was_updated_by_last_deploy(stack, service) and was_replaced_by_last_deploy(stack, job)
        return self._failure is not None and is_same_deploy

    def _restore_job(self, job: Service, cause: UpdateFailure, *, keeps_values: bool) -> None:
        """Restore a scheduled job. It cannot try rotated values, so it keeps them if the service that it follows does."""
        target = job.previous_spec
        if target is None or not target.schedule:
            raise InvalidArgument(f"job {job.spec.name} has no previous version with a schedule", ("service", job.id))
        spec = self._with_rotated_values(job, target) if keeps_values else target

        identity = self._identity_for(job)
        restored = with_restored_version(job, admit_rollback(self._view, job, target, identity), can_be_undone=False)
        restored = self._nest_volumes(self._view, job, restored, identity)
        has_new_values = False
        if spec != target:
            with suppress(ShoalError):  # the stable version returns even if the newer values are not admitted
                restored = admit_rollback(self._view, restored, with_nested_volumes(self._view, spec), identity)
                has_new_values = True
        self._add(_Restoration(with_stop_of(job, restored), has_new_values))
        self._job_causes[job.id] = cause.message

    def _restore_job_files(self, stack: Stack) -> Stack:
        """Restore the jobs' project files, unless a server was deployed with the newer ones: a job rolls back no other service."""
        files = dict(stack.files)
        for job in filter(None, (self._view.get(Service, id) for id in self._job_causes)):
            for volume, image in _find_restored_images(self._view, stack, job, self._restored[job.id]):
                if not self._find_affected_services(stack, volume, image):
                    files[volume] = FilesGeneration(image=image, is_rollback=True)
        return replace(stack, files=files)

    def _nest_volumes(self, view: StoreView, service: Service, restored: Service, identity: Caller) -> Service:
        """Mount the volumes that have left that of `.` since the restored version.

        This replaces its working tasks, which is only worth an outage if they would miss a server's data.
        """
        spec = with_nested_volumes(self._view, restored.spec)
        if spec == restored.spec:
            return restored

        known = project_volume_mounts(restored.spec.task_template)
        added = project_volume_mounts(spec.task_template).keys() - known.keys()
        is_needed = any(_is_used_by_server(self._view, volume) for volume in added)
        if not is_needed and has_working_task_of(self._view, service, restored.spec):
            return restored
        try:
            return admit_rollback(view, restored, spec, identity)
        except ShoalError:
            return restored  # the stable version returns even if the mounts are not admitted

    def _with_rotated_values(self, service: Service, target: ServiceSpec) -> ServiceSpec:
        if self._keep_values is None or is_trying_rotated_values(service):
            return target
        try:
            return self._keep_values(self._view, service, target)
        except Conflict:
            if self._failure or is_unproven(service):
                return target  # ending an unfinished update is never refused
            raise

    def _find_group(self, stack: Stack | None) -> list[Service]:
        """Return the other members of the service's old and new sidecar groups, if the last deploy has updated it."""
        if stack is None or not _was_updated_by_last_deploy(stack, self._service):
            return []
        services = self._view.find(Service, "stack", stack.spec.name)
        updated = {each.id for each in services if _was_updated_by_last_deploy(stack, each)}
        return list_old_and_new_members(self._view, stack, self._service, updated)

    def _restore_group(self, stack: Stack, group: list[Service], cause: UpdateFailure) -> None:
        """Restore the service and its group. One member's return can depend on another's, so try until none succeeds."""
        key = compose_service_key(self._service.spec.name, self._service.spec.labels)
        shared = UpdateFailure(f"{_SHARES_NAMESPACE} {key}")
        pending = [self._service, *self._select_returning_members(stack, group)]
        rejections: dict[str, ShoalError] = {}
        for _ in range(len(pending)):
            for member in pending:
                try:
                    self._restore_member(member, group, cause if member is self._service else shared)
                except ShoalError as rejection:  # the others return even if this one cannot
                    rejections[member.id] = rejection
            remaining = [member for member in pending if member.id not in self._restored]
            if len(remaining) == len(pending):
                break
            pending = remaining

        if self._service.id not in self._restored:
            error = rejections[self._service.id]
            if not self._failure:
                raise error
            advice = f"roll back the whole stack with `shoal rollback {stack.spec.name}`"
            raise Conflict(f"{error.message}; {advice}", *error.objects)

    def _select_returning_members(self, stack: Stack, group: list[Service]) -> list[Service]:
        """Return the members that the last deploy has updated, and the former owners that it has scaled beyond one replica."""
        updated = [member for member in group if _was_updated_by_last_deploy(stack, member)]
        targets = filter(None, map(rollback_spec, (self._service, *updated)))
        owners = {name for target in targets for name in list_group_owner_names(target)}
        unfit = (member for member in group if member.spec.name in owners and not can_own_namespaces(member.spec))
        reconfigured = [each for each in unfit if each not in updated and was_reconfigured_in_place(stack, each)]
        return [member for member in (*updated, *reconfigured) if _is_serving(self._view, member)]

    def _restore_member(self, member: Service, group: list[Service], cause: UpdateFailure) -> None:
        """Restore one member, with the ports and routes that the others have taken over. Changes nothing if it raises."""
        target = rollback_spec(member) or ServiceSpec()
        identity = self._identity_for(member)
        released = {}
        for other in (self._service, *group):
            holder = self._released.get(other.id, other)
            spec = without_claims_of(target, holder.spec)
            if other is not member and other.id not in self._restored and spec != holder.spec:
                released[other.id] = admit_released_claims(self._planned_view(), holder, spec, identity)

        restoration = self._plan_restoration(member, cause, released)
        self._released |= released
        self._add(restoration)

    def _planned_view(self, released: Mapping[str, Service] = {}) -> StoreView:
        """Return the state after the changes so far. Only the ports in the specs of changed services count."""
        planned = UncommittedChangesView(self._view)
        for service in {**self._released, **released, **self._restored}.values():
            planned.put(replace(service, endpoint=replace(service.endpoint, ports=[])))
        return planned

    def _identity_for(self, service: Service) -> Caller:
        # With more permissions than the update had, a deploy user could restore an admin's spec by making an update fail.
        return _update_author(self._view, service) if self._failure else caller.current_caller()

    def _restore_files(self, stack: Stack) -> Stack:
        files = dict(stack.files)
        ids = (id for id in self._restored if id not in self._job_causes)
        pending = [service for id in ids if (service := self._view.get(Service, id))]
        while pending:
            service = pending.pop()
            for volume, image in _find_restored_images(self._view, stack, service, self._restored[service.id]):
                others = self._find_affected_services(stack, volume, image)
                plans = {other.id: plan for other in others if (plan := self._plan_return(other, volume, image))}
                stranded = [other for other in others if other.id not in plans]
                self._check_none_stranded(stack, stranded)
                if self._must_keep_files(stack, volume, stranded):
                    continue

                files[volume] = FilesGeneration(image=image, is_rollback=True)
                for plan in plans.values():
                    self._add(plan)
                pending += [other for other in others if other.id in plans]
        return replace(stack, files=files)

    def _find_affected_services(self, stack: Stack, volume: str, image: str) -> list[Service]:
        """Return the volume's other servers that were deployed with other files than `image`."""
        others = (each for each in find_sharing_services(self._view, stack, volume) if each.id not in self._restored)
        return [each for each in others if _mounted_image(each.spec, volume) != image and _is_serving(self._view, each)]

    def _plan_return(self, other: Service, volume: str, image: str) -> _Restoration | None:
        """Return the rollback of a service that shares the volume, or None if it cannot return to `image`."""
        target = with_nested_volumes(self._view, other.previous_spec) if other.previous_spec else None
        previous = _mounted_image(target, volume)
        is_adding_mount = previous is None and other.fallback is not None  # its stable version needs no files
        if previous != image and not is_adding_mount:
            return None
        key = compose_service_key(self._service.spec.name, self._service.spec.labels)
        cause = UpdateFailure(f"{_SHARES_FILES} {key}")
        try:
            return self._plan_restoration(other, cause)
        except ShoalError:
            return None

    def _check_none_stranded(self, stack: Stack, stranded: list[Service]) -> None:
        """Raise Conflict if a service cannot return to the restored files. Ending an unfinished update is never refused."""
        if stranded and not self._failure and not is_unproven(self._service):
            raise Conflict(
                f"service {self._service.spec.name} shares project files with {stranded[0].spec.name}, which cannot return to "
                f"the same files: roll back the whole stack with `shoal rollback {stack.spec.name}`"
            )

    def _must_keep_files(self, stack: Stack, volume: str, stranded: list[Service]) -> bool:
        """Return whether the volume keeps its files, because a service that cannot return was deployed with them.

        Either that service or the rolled back one must run with the other's files. Only a site takes them from a working service.
        A service that was added together with the files is part of the failed release, and keeps them only if it is a site.
        """
        if any(map(self._is_declared_site, self._restored.values())):
            return False
        if any(map(serves_requests, self._restored.values())):  # it may listen only for its metrics
            keepers = [*filter(self._is_declared_site, stranded)]
        else:
            keepers = [other for other in stranded if other.previous_spec or serves_requests(other)]
        return any(_mounted_image(other.spec, volume) == stack.files[volume].image for other in keepers)

    def _is_declared_site(self, service: Service) -> bool:
        """Return whether the service is exposed, or listens behind an exposed service that depends on it."""
        dependents = self._view.find(Service, "depends_on", service.spec.name.lower())
        return serves_requests(service) and any(is_exposed(each.spec) for each in (service, *dependents))

    def _record_progress(self, stack: Stack) -> Stack:
        """Record the services' rollback, or their return to the current revision. Clients must see a cause with its effects."""
        revision = stack.current_revision
        progress = dict(revision.progress)
        for key, each in revision.progress.items():
            restored = self._restored.get(each.service_id)
            cause = self._job_causes.get(each.service_id)
            if restored and cause and self._leaves_version(restored, each.spec_version):
                progress[key] = replace(each, state=ROLLED_BACK, error=cause)
            elif (
                restored
                and each.state in (DEPLOYING, STABLE, FAILED)
                and self._leaves_version(restored, each.spec_version)
            ):
                progress[key] = with_rollback(restored, each)
            elif restored and each.state == ROLLED_BACK and self._undoes_rollback_of(restored, each.spec_version):
                progress[key] = replace(each, state=DEPLOYING, error="", failed_task="")
            if restored:
                progress[key] = replace(progress[key], kept_values=restored.id in self._rotated)
        if progress == revision.progress:
            return stack
        return replace(stack, revisions=[*stack.revisions[:-1], with_progress(stack, revision, progress)])

    def _undoes_rollback_of(self, restored: Service, version: int) -> bool:
        before = self._view.get(Service, restored.id)
        if before is None or before.update_status is None:
            return False
        return before.update_status.state.startswith("rollback") and restored.spec_version.index == version

    def _leaves_version(self, restored: Service, version: int) -> bool:
        before = self._view.get(Service, restored.id)
        return before is not None and before.spec_version.index == version != restored.spec_version.index


def _was_updated_by_last_deploy(stack: Stack, service: Service) -> bool:
    """Return whether the current revision has given the service a new version, and it still has that one."""
    revision = stack.current_revision
    progress = progress_in_revision(revision, service)
    status = service.update_status
    if progress is None or status is None or status.state.startswith("rollback"):
        return False
    return progress.spec_version == service.spec_version.index and (status.started_at or EPOCH) >= revision.at


def _update_author(view: StoreView, service: Service) -> Caller:
    return create_author_caller(view, service.updated_by, service.spec.labels.get(STACK_LABEL, ""))


def _find_restored_images(
    view: StoreView, stack: Stack, failed: Service, restored: Service
) -> Iterator[tuple[str, str]]:
    """Yield each volume whose generation came with the failed update, and the image that it returns to."""
    stable_images = project_volume_images(restored.spec.task_template)
    for volume, image in project_volume_images(failed.spec.task_template).items():
        generation = stack.files.get(volume)
        stable = stable_images.get(volume, image)
        if generation is None or generation.image != image or stable == image:
            continue
        # The two are equal if a deploy returned to the stable files during an update.
        previous = generation.previous_image if generation.previous_image != image else ""
        is_in_use = previous and find_mount_of_image(view, stack, volume, previous)  # after a partial deploy
        is_stable = previous and is_stable_image_of_update(view, stack, volume, previous)
        yield volume, previous if is_in_use or is_stable else stable


def _mounted_image(spec: ServiceSpec | None, volume: str) -> str | None:
    return project_volume_images(spec.task_template).get(volume) if spec else None


def _is_used_by_server(view: StoreView, volume: str) -> bool:
    """Return whether a server has started with the volume, or is about to and has no version to fall back to."""
    servers = (user for user in view.find(Service, "volume", volume) if _is_serving(view, user))
    for server in servers:
        if not is_unproven(server) and not awaits_dependencies(server):
            return True
        if has_started_with_volume(view, view.find(Task, "service", server.id), volume):
            return True
    return False


def _is_serving(view: StoreView, service: Service) -> bool:
    """Return whether the service runs or was stopped while it ran. A job is left alone, because it would run again."""
    if runs_to_completion(view, service):
        return False
    if not service.stopped and is_rerun_prevented(view, service):
        return False
    if service.fallback or (service.stopped and is_marked_stable(view, service)):
        return True
    return any(map(should_task_run, view.find(Task, "service", service.id)))
