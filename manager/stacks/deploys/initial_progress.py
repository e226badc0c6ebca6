"""Starts the progress records of a planned deploy, and closes those that it replaces. manager/state/stacks/progress.py advances them."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from common.compose.service_names import cluster_service_name
from common.model import Service, Stack
from common.model.stack import DEPLOYING, REACHED_STATES, SKIPPED, SUPERSEDED, ServiceProgress
from manager.stacks.plans.plan import DeployPlanStep
from manager.state.progress_lookup import find_running_revision, is_migration, progress_in_revision
from manager.state.stacks.progress import close_progress, with_progress, without_secondary_failure
from manager.store.base import StoreView


def close_replaced_progress(view: StoreView, planned: StoreView, stack: Stack) -> Stack:
    """Return `stack` with a result for each service that the deploy replaces or removes. `planned` is the state after the deploy."""
    successor = stack.current_revision.number + 1
    revisions = []
    for revision in stack.revisions:
        progress = {**revision.progress}
        for key, each in revision.progress.items():
            service = planned.get(Service, each.service_id)
            if service is None or service.spec_version.index != each.spec_version:
                progress[key] = close_progress(view, each, successor)
        revisions.append(with_progress(stack, revision, progress))
    return replace(stack, revisions=revisions)


def start_progress(
    planned: StoreView, before: Stack, revised: Stack, steps: Iterable[DeployPlanStep], skipped: Collection[str]
) -> Stack:
    """Return `revised` with a record for each service of its current revision. `skipped` lists the jobs that do not run."""
    service_steps = {step.name: step for step in steps if step.kind == "service"}
    is_new_revision = revised.current_revision.number != before.current_revision.number
    progress = {}
    for key in revised.current_revision.project.get("services", {}):
        for service in planned.find(Service, "name", cluster_service_name(revised.spec.name, key)):
            record = _initial_record(before, service, service_steps.get(service.spec.name))
            if service.spec.name not in service_steps:
                record = without_secondary_failure(planned, revised, record)
                if is_new_revision:
                    record = _without_replaced_result(service, record)
            if record.state == DEPLOYING and _repeats_reached_definition(before, revised, service):
                record = replace(record, was_ready=True)
            progress[key] = replace(record, state=SKIPPED) if key in skipped and service.stopped else record
    current = with_progress(revised, revised.current_revision, progress)
    return replace(revised, revisions=[*revised.revisions[:-1], current])


def _without_replaced_result(service: Service, record: ServiceProgress) -> ServiceProgress:
    """Start again if a direct update has replaced the unsuccessful definition with one that has worked."""
    version = service.spec_version.index
    is_replaced = record.was_fixed or (record.state == SUPERSEDED and record.stable_version == version)
    if not is_replaced or record.spec_version == version or service.stopped:
        return record
    return ServiceProgress(service_id=service.id, spec_version=version, stable_version=record.stable_version)


def _repeats_reached_definition(before: Stack, revised: Stack, service: Service) -> bool:
    """Return whether the deploy adds no revision, and the service already runs its definition, apart from direct updates."""
    progress = progress_in_revision(before.current_revision, service)
    if progress is None or revised.current_revision.number != before.current_revision.number:
        return False
    return progress.state in REACHED_STATES and find_running_revision(before, service) is before.current_revision


def _initial_record(before: Stack, service: Service, step: DeployPlanStep | None) -> ServiceProgress:
    """Return a new record for a service that has something to prove, and otherwise its last one. `step` is None if it is left out."""
    version = service.spec_version.index
    latest = progress_in_revision(before.current_revision, service)
    stable_version = latest.stable_version if latest else 0
    if service.fallback:  # a renamed service has one, although it has no earlier record
        stable_version = service.fallback.spec_version
    new = ServiceProgress(service_id=service.id, spec_version=version, stable_version=stable_version)
    if latest is None:
        return new

    running = progress_in_revision(find_running_revision(before, service), service)
    if running and running.spec_version == version:
        new = replace(new, has_completed=is_migration(running))
    if step is None:
        return replace(running, stable_version=stable_version) if running else new

    is_untouched = step.action == "keep" and not step.restarts
    if is_untouched and running and running.spec_version == version and running.state in REACHED_STATES:
        return replace(running, stable_version=stable_version)
    return new
