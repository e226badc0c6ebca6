"""Admits service creates and updates: validates the spec, resolves its references to IDs, and assigns the spec version."""

from __future__ import annotations

from msgspec.structs import replace

from common import limits
from common.auth import caller
from common.auth.caller import DEPLOY
from common.errors import Conflict, InvalidArgument, Unsupported
from common.model import Node, Service, ServiceSpec, Task, Version
from common.model.feature_gates import AUTOSCALE, CANARY, ON_CHANGE, SCHEDULES
from common.model.service import Canary, JobStatus
from manager.state.canary import with_canary_state
from manager.state.runs import reschedule_job
from manager.state.scale import preserve_autoscaled_replicas
from manager.state.scoped_view import view_for_caller
from manager.state.slots import current_iteration, desired_replicas, is_job, should_run
from manager.state.specs import apply_service_spec
from manager.state.traefik_labels import apply_traefik_setting
from manager.state.volumes import single_writer_volume
from manager.store.base import View
from manager.validation.confinement import check_stack_prefix, confine_spec
from manager.validation.references import (
    check_published_ports,
    check_references,
    normalize_service_spec,
    referenced_ids,
)
from manager.validation.renamed_labels import with_stored_labels
from manager.validation.service import check_service, is_same_mode
from manager.validation.version_skew import check_managers_support
from manager.validation.web import check_routes_available


def admit_new_service(view: View, id: str, requested: ServiceSpec) -> Service:
    """Validate a spec and return the new service. Raises InvalidArgument, NotFound, Conflict."""
    spec = _validate_spec(view, requested)
    check_stack_prefix(view, Service, spec.name)
    if view.find(Service, "name", spec.name.lower()):
        raise Conflict(
            f"name conflicts with an existing object: service {spec.name} already exists", ("service", spec.name)
        )
    service = Service(id=id, spec=preserve_autoscaled_replicas(spec, spec), spec_version=Version(index=1))
    if spec.schedule:
        return reschedule_job(service, service, view.now)
    return replace(service, job_status=JobStatus(last_execution=view.now)) if is_job(service) else service


def admit_service_update(view: View, service: Service, requested: ServiceSpec) -> Service:
    """Validate a spec and return `service` updated to it. Raises InvalidArgument, NotFound."""
    spec = _validate_spec(view, requested, service.id)
    if spec.name != service.spec.name:
        raise Unsupported("renaming services is not supported")
    if not is_same_mode(service.spec.mode, spec.mode):
        raise InvalidArgument("service mode change is not allowed")
    updated = apply_service_spec(service, spec, in_place=_supports_in_place_update(view, service))
    updated = replace(advance_job_iteration(view, service, updated), previous_spec=service.spec, update_status=None)
    return with_canary_state(view, service, updated)


def _supports_in_place_update(view: View, service: Service) -> bool:
    """Return whether all managers and all nodes that run the service can update the secrets and configs of running tasks."""
    if is_job(service):
        return False
    node_ids = {task.node_id for task in view.find(Task, "service", service.id) if should_run(task) and task.node_id}
    nodes = [node for node in view.all(Node) if node.id in node_ids or node.spec.role == "manager"]
    return all(ON_CHANGE in node.description.features for node in nodes)


def advance_job_iteration(view: View, before: Service, after: Service) -> Service:
    """Start a job's next iteration after an update. A scheduled job is rescheduled instead."""
    if not is_job(after):
        return after
    if after.spec.schedule:
        return reschedule_job(before, after, view.now)
    status = JobStatus(job_iteration=Version(index=current_iteration(before) + 1), last_execution=view.now)
    return replace(after, job_status=status)


def _validate_spec(view: View, spec: ServiceSpec, service_id: str = "") -> ServiceSpec:
    spec = replace(spec, canary=None) if spec.canary == Canary() else spec
    service = view.get(Service, service_id)
    old = service.spec if service else ServiceSpec()
    spec = with_stored_labels(spec, old)
    check_service(spec)
    if spec.autoscale:
        check_managers_support(view, AUTOSCALE, "autoscaling")
    if spec.schedule:
        check_managers_support(view, SCHEDULES, "schedules")
    spec = apply_traefik_setting(view, spec)
    identity = caller.current()
    if spec.canary and not old.canary:
        check_managers_support(view, CANARY, "canary updates")
    scoped = view_for_caller(view, identity, referenced_ids(old))
    spec = normalize_service_spec(scoped, spec)
    check_references(scoped, spec, old)
    check_published_ports(view, spec, service_id)
    check_routes_available(view, spec, service_id)
    check_service_limits(view, spec, service_id)
    if (volume := _start_first_conflict(view, spec)) and not _start_first_conflict(view, old):
        raise InvalidArgument(
            f"service {spec.name} cannot use the start-first order: two tasks would write to volume {volume} "
            "concurrently. Use stop-first, or mount the volume read-only"
        )
    if identity.role != DEPLOY:
        return spec
    confined = confine_spec(scoped, spec)
    return replace(confined, confined=old.confined) if confined.task_template == old.task_template else confined


def _start_first_conflict(view: View, spec: ServiceSpec) -> str:
    """Return the volume that two tasks would write to concurrently under start-first, or "".

    A service that predates its volumes' placement records keeps its spec and is updated stop-first.
    """
    orders = [config.order for config in (spec.update_config, spec.rollback_config) if config]
    return single_writer_volume(view, Service(id="", spec=spec)) if "start-first" in orders else ""


def check_service_limits(view: View, spec: ServiceSpec, service_id: str = "") -> None:
    """Raise InvalidArgument if the spec exceeds a cluster limit. Service `service_id` may keep its current task and volume counts."""
    job = spec.mode.replicated_job
    completions = (job.total_completions or 0) if job else 0
    limits.check_limit("completions", completions, f"job {spec.name} requests {completions} completions")
    nodes = view.count(Node)
    existing = view.get(Service, service_id)
    if (volumes := _count_volumes(spec)) > (_count_volumes(existing.spec) if existing else 0):
        limits.check_limit("volumes", volumes, f"service {spec.name} mounts {volumes} volumes")
    tasks = _max_tasks(spec, nodes)
    if existing is not None and tasks <= _max_tasks(existing.spec, nodes):
        return
    others = sum(_max_tasks(service.spec, nodes) for service in view.all(Service) if service.id != service_id)
    others_text = f" in addition to the {others} of other services" if others else ""
    description = f"service {spec.name} requests {tasks} tasks{others_text} in a cluster of {nodes} node{'s' if nodes > 1 else ''}"
    limits.check_limit("tasks_per_node", tasks + others, description, multiplier=max(nodes, 1))


def _count_volumes(spec: ServiceSpec) -> int:
    container = spec.task_template.container_spec
    return sum(mount.type == "volume" for mount in (container.mounts if container else ()))


def _max_tasks(spec: ServiceSpec, nodes: int) -> int:
    count = spec.autoscale.max if spec.autoscale else desired_replicas(spec.mode)
    return nodes if count is None else count
