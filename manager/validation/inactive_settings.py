"""Keeps the schedules, backups and volume replicas of a stack inactive, if its policy says so."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from common.model import ContainerSpec, Service, ServiceSpec
from common.model.shared import Mount
from common.notation.backups import BACKUP_LABEL
from common.specs.volume_labels import (
    COPIES_LABEL,
    FAILOVER_AFTER_LABEL,
    PLACEMENT_LABELS,
    REPROVISION_LABEL,
    mount_placement_labels,
)
from manager.state.stack_policy import (
    stack_policy,
)
from manager.store.base import StoreView
from manager.validation.shared_middlewares import stack_of


def without_scheduled_run(view: StoreView, job: Service) -> Service:
    """Clear the next run unless the stack runs schedules. The job keeps its schedule, because it would otherwise run at every deploy."""
    if job.job_status is None or stack_policy(view, stack_of(job.spec)).runs_schedules:
        return job
    return replace(job, job_status=replace(job.job_status, next_run=None))


def without_replicas_and_backups(view: StoreView, spec: ServiceSpec) -> ServiceSpec:
    container = spec.task_template.container_spec
    if container is None or stack_policy(view, stack_of(spec)).protects_volumes:
        return spec
    container = replace(container, mounts=[*map(_deactivate_mount, container.mounts)])
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def _deactivate_mount(mount: Mount) -> Mount:
    options = mount.volume_options
    if options is None or not _list_inactive_features(mount):
        return mount
    dropped = {*PLACEMENT_LABELS}
    if REPROVISION_LABEL in options.labels:
        dropped -= {REPROVISION_LABEL, FAILOVER_AFTER_LABEL}
    labels = {name: value for name, value in options.labels.items() if name not in dropped}
    labels[COPIES_LABEL] = "0"  # any placement label keeps a Swarm service with its data
    return replace(mount, volume_options=replace(options, labels=labels))


def _list_inactive_features(mount: Mount) -> list[str]:
    labels = mount_placement_labels(mount)
    features = []
    if labels.get(COPIES_LABEL, "0") != "0":
        features.append("replicas")
    if BACKUP_LABEL in labels:
        features.append("backups")
    return features


def describe_inactive_settings(view: StoreView, requested: ServiceSpec) -> Iterator[str]:
    """Yield the notes for a spec as it was before admission."""
    policy = stack_policy(view, stack_of(requested))
    if requested.schedule and not policy.runs_schedules:
        yield f"its schedule is inactive in a preview: run it with `shoal service run {requested.name}`"
    if policy.protects_volumes:
        return
    for mount in (requested.task_template.container_spec or ContainerSpec()).mounts:
        if features := _list_inactive_features(mount):
            yield f"the {' and '.join(features)} of volume {mount.source} are inactive in a preview"
