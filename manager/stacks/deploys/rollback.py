"""Adapts the deploy of an earlier revision to a rollback, which runs no migration and waits for none.

An old migration tool usually rejects a newer schema. Its definition is therefore restored, but as a stopped service.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from common.model import Revision, Service, ServiceSpec, Stack
from common.model.stack import REACHED_STATES, STABLE
from common.revision_notes import ROLLBACK_NOTE_PREFIX
from manager.state.progress_lookup import is_migration, is_skipped_migration
from manager.state.services.dependencies import resolve_dependency
from manager.state.tasks.slots import without_dependency_wait
from manager.store.base import Change, PutObject, StoreView


def describe_undone_rollback(stack: Stack, target: int) -> list[str]:
    """Return a note if a rollback has replaced revision `target`, so that returning to it undoes that rollback."""
    successor = next((revision for revision in stack.revisions if revision.number == target + 1), None)
    if successor is None or not successor.note.startswith(ROLLBACK_NOTE_PREFIX):
        return []
    name = stack.spec.name
    return [
        f"This returns to revision {target}, which was just rolled back. To go further back, choose a revision from "
        f"`shoal stack history {name}`, and run `shoal rollback --to REVISION {name}`."
    ]


def find_migrations(revision: Revision, specs: Mapping[str, ServiceSpec]) -> set[str]:
    """Return the keys of the revision's services that run once per deploy."""
    keys = {key for key, progress in revision.progress.items() if is_migration(progress)}
    for key, spec in specs.items():
        keys.update(dependency.service for dependency in spec.depends_on if dependency.condition == "completed")
        if spec.mode.replicated_job or spec.mode.global_job:
            keys.add(key)
    for spec in specs.values():
        keys.difference_update(each.service for each in spec.depends_on if each.condition == "healthy")  # a server
    return {key for key in keys if key in specs and not specs[key].schedule}


def find_directly_updated_services(view: StoreView, stack: Stack) -> set[str]:
    """Return the names of the services that have a newer version than the current revision's, if that succeeded and was not rejected."""
    records = stack.current_revision.progress.values()
    if any(each.state not in REACHED_STATES for each in records):
        return set()
    names = set()
    for record in records:
        service = view.get(Service, record.service_id)
        if service and record.state == STABLE and service.spec_version.index != record.spec_version:
            names.add(service.spec.name)
    return names


def find_skipped_migrations(view: StoreView, specs: Mapping[str, ServiceSpec]) -> set[str]:
    existing = ((key, service) for key, spec in specs.items() for service in view.find(Service, "name", spec.name))
    return {key for key, service in existing if is_skipped_migration(view, service)}


def release_restored_services(planned: StoreView, changes: Collection[Change]) -> list[Change]:
    """Let each restored service start immediately, unless the rollback also restarts one of its dependencies."""
    services = [change.object for change in changes if isinstance(change, PutObject)]
    restored = {service.id: service for service in services if isinstance(service, Service) and not service.stopped}

    released: dict[str, Change] = {}
    for service in restored.values():
        dependencies = filter(None, (resolve_dependency(planned, service, each) for each in service.spec.depends_on))
        if not any(dependency.id in restored for dependency in dependencies):
            released[service.id] = PutObject(without_dependency_wait(service))
    return [released.get(change.object.id, change) for change in changes]
