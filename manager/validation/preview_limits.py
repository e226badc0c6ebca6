"""Applies a group's limits and constraints to the services of its previews."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec
from msgspec.structs import replace

from common.compose.names import PREVIEW_DEFAULTS_LABEL
from common.model import ContainerSpec, Service, ServiceSpec
from common.model.preview import PreviewGroupSpec
from common.model.service import Limit, Placement, Reservation, ResourceRequirements
from common.one_off import ONE_OFF_LABEL
from common.text.sizes import format_binary_size
from manager.state.previews.previews import find_group_of_stack
from manager.state.tasks.runs import RUNNING, active_job_runs, evaluate_job_run
from manager.state.tasks.slots import desired_replicas
from manager.store.base import StoreView
from manager.validation.confinement_policy import PolicyViolation, Violation
from manager.validation.shared_middlewares import stack_of

_DEFAULT_CPU_SHARES = 1024


class _AppliedDefaults(msgspec.Struct, frozen=True, omit_defaults=True):
    """Records what the group added to a spec. An update sends those values back, and they must then follow the group's."""

    memory_bytes: int = 0
    nano_cpus: int = 0
    constraints: list[str] = []


def with_group_defaults(spec: ServiceSpec, group: PreviewGroupSpec) -> ServiceSpec:
    """Return `spec` with the group's constraints, and with its limits unless the spec has its own."""
    former = _read_applied_defaults(spec)
    resources = spec.task_template.resources or ResourceRequirements()
    limits = resources.limits or Limit()
    placement = spec.task_template.placement or Placement()

    own_constraints = [each for each in placement.constraints if each not in former.constraints]
    applied = _AppliedDefaults(constraints=[each for each in group.constraints if each not in own_constraints])
    placement = replace(placement, constraints=[*own_constraints, *applied.constraints])

    if limits.memory_bytes in (0, former.memory_bytes):
        limits = replace(limits, memory_bytes=group.memory_bytes)
        applied = replace(applied, memory_bytes=group.memory_bytes)
    if limits.nano_cpus in (0, former.nano_cpus):
        limits = replace(limits, nano_cpus=group.nano_cpus)
        applied = replace(applied, nano_cpus=group.nano_cpus)

    template = replace(spec.task_template, resources=replace(resources, limits=limits), placement=placement)
    labels = {**spec.labels, PREVIEW_DEFAULTS_LABEL: msgspec.json.encode(applied).decode()}
    return replace(spec, task_template=template, labels=labels)


def _read_applied_defaults(spec: ServiceSpec) -> _AppliedDefaults:
    try:
        return msgspec.json.decode(spec.labels.get(PREVIEW_DEFAULTS_LABEL, "{}"), type=_AppliedDefaults)
    except msgspec.DecodeError:
        return _AppliedDefaults()


def limit_violations(spec: ServiceSpec, group: PreviewGroupSpec) -> Iterator[Violation]:
    """Yield the settings that exceed or evade the group's limits."""
    resources = spec.task_template.resources or ResourceRequirements()
    reservations = resources.reservations or Reservation()
    max_memory = format_binary_size(group.memory_bytes)
    for noun, amounts in (("limit", resources.limits or Limit()), ("reservation", reservations)):
        if not 0 <= amounts.memory_bytes <= group.memory_bytes:
            reason = (
                f"has a memory {noun} of {format_binary_size(amounts.memory_bytes)}, but the group allows {max_memory}"
            )
            yield Violation(f"memory_{noun}", amounts.memory_bytes, reason)
        if not 0 <= amounts.nano_cpus <= group.nano_cpus:
            reason = f"has a CPU {noun} of {amounts.nano_cpus / 1e9:g}, but the group allows {group.nano_cpus / 1e9:g}"
            yield Violation(f"cpu_{noun}", amounts.nano_cpus, reason)

    if not 0 <= (resources.swap_bytes or 0) <= group.memory_bytes:
        yield Violation("swap_bytes", resources.swap_bytes, f"is not allowed to use more than {max_memory} of swap")
    for resource in reservations.generic_resources:
        yield Violation("generic_resources", resource, f"is not allowed to reserve the resource {resource.kind}")

    container = spec.task_template.container_spec or ContainerSpec()
    for field, value in (("cpu_quota", container.cpu_quota), ("cpu_period", container.cpu_period)):
        if value:
            yield Violation(field, value, f"is not allowed to set {field} (use cpus instead)")
    if container.cpu_shares > _DEFAULT_CPU_SHARES:
        reason = f"is not allowed to raise cpu_shares above {_DEFAULT_CPU_SHARES}"
        yield Violation("cpu_shares", container.cpu_shares, reason)
    if spec.mode.global_ or spec.mode.global_job:
        yield Violation("mode", spec.mode, "is not allowed to be global, because its number of tasks has no limit")


def count_max_tasks(spec: ServiceSpec) -> int:
    if spec.autoscale:
        return spec.autoscale.max
    replicas = desired_replicas(spec.mode)
    return 1 if replicas is None else replicas


def count_stack_tasks(view: StoreView, stack: str) -> int:
    """Return how many tasks the stack can run, not counting the replacements that overlap with them during an update."""
    return sum(_count_service_tasks(view, service) for service in view.find(Service, "stack", stack))


def _count_service_tasks(view: StoreView, service: Service) -> int:
    if service.pending_delete:
        return 0
    runs = sum(evaluate_job_run(view, service, run).state == RUNNING for run in active_job_runs(service))
    if ONE_OFF_LABEL not in service.spec.labels:
        runs = max(runs, 1)
    return runs * count_max_tasks(service.spec)


def check_task_count(view: StoreView, before: Service | None, after: Service) -> None:
    """Raise PolicyViolation if a change of one service takes a preview beyond its group's number of tasks."""
    stack = stack_of(after.spec)
    group = find_group_of_stack(view, stack)
    if group is None:
        return
    total = count_stack_tasks(view, stack)
    replaced = _count_service_tasks(view, before) if before else 0
    _check_growth(group.spec, stack, total, total - replaced + _count_service_tasks(view, after))


def check_planned_task_count(view: StoreView, planned: StoreView, stack: str) -> None:
    """Do the same for a deploy, in which one service can grow while another shrinks."""
    if group := find_group_of_stack(view, stack):
        _check_growth(group.spec, stack, count_stack_tasks(view, stack), count_stack_tasks(planned, stack))


def _check_growth(group: PreviewGroupSpec, stack: str, before: int, after: int) -> None:
    if after > max(before, group.max_tasks):
        raise PolicyViolation(f"preview {stack} {describe_excess_tasks(group, after)}", ("stack", stack))


def describe_excess_tasks(group: PreviewGroupSpec, count: int) -> str:
    return (
        f"would have up to {count} tasks, but the group allows {group.max_tasks} "
        f"(an admin can raise that with `shoal preview create {group.name} --max-tasks {count}`)"
    )
