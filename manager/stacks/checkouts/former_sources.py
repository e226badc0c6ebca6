"""Keeps the sources of a stack's settings through `shoal down`, because its data can depend on a password from an edit or a shell.

They are encrypted, because a weak password could be guessed from its digest.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

import msgspec
from msgspec.structs import replace

from common.compose.service_names import cluster_service_name
from common.compose.variables import PROJECT_TEMPLATE
from common.errors import Unavailable
from common.model import Service
from common.one_off import ONE_OFF_LABEL
from common.volume_retention import VolumeScope, deletes_attached_volumes
from manager.stacks.checkouts.deployed_sources import describe_sources
from manager.stacks.paths.checked_paths import CheckedPaths, read_checked_paths
from manager.stacks.revisions import find_stack, unseal_templates
from manager.stacks.strict import is_stack_strict
from manager.stacks.variables.pending_record import can_create_record
from manager.stacks.variables.variable_scope import find_scope_to_record, find_variables_record, record_variable_scope
from manager.stacks.variables.variables import create_variables_record
from manager.state.vault import Vault
from manager.state.volumes.data_images import has_service_data
from manager.store.base import Change, DeleteObject, PutObject, StoreView

SourcesByObject = dict[str, dict[str, Any]]  # see describe_sources()


def find_former_sources(view: StoreView, name: str, vault: Vault) -> SourcesByObject:
    """Return the sources of the objects that have not been deployed since the stack's removal."""
    record = find_variables_record(view, name)
    if record is None or not record.sealed_sources:
        return {}
    try:
        former = msgspec.json.decode(vault.unseal(record.id, record.sealed_sources), type=SourcesByObject)
    except Unavailable:  # an older leader rotated the key without them
        return {}

    stack = find_stack(view, name)
    revisions = stack.revisions if stack else []
    if revisions and revisions[0].number > 1:
        return {}  # a pruned revision may have deployed any of them
    for revision in revisions:
        former.pop(PROJECT_TEMPLATE, None)
        for section, entries in revision.project.items():
            for key in entries:
                former.pop(f"{section}.{key}", None)
    return former


def record_stack_removal(
    view: StoreView, name: str, vault: Vault, *, removes_volumes: bool, scope: VolumeScope | None = None
) -> list[Change]:
    """Return the changes after which the sources, the checked paths and the variables' scope no longer depend on the stack's revisions."""
    sources = {} if removes_volumes and scope is None else _find_sources_to_keep(view, name, vault)
    if removes_volumes:
        sources = {owner: source for owner, source in sources.items() if _keeps_data(name, owner, scope)}

    forgets_paths = removes_volumes and not is_stack_strict(view, name)
    paths = {} if forgets_paths else read_checked_paths(view, name)
    return _record_sources(view, name, vault, sources, paths, unset=_list_unset_variables(view, name, vault))


def record_service_removal(view: StoreView, name: str, vault: Vault, removed: Collection[str]) -> list[Change]:
    """Do the same for the services with these full names. A stack is deleted with its last service, but only `down` keeps its edits."""
    services = (service for service in view.find(Service, "stack", name) if ONE_OFF_LABEL not in service.spec.labels)
    if any(not service.pending_delete and service.spec.name not in removed for service in services):
        return record_variable_scope(view, name, vault)

    sources = _without_files(_find_sources_to_keep(view, name, vault)) | find_former_sources(view, name, vault)
    return _record_sources(view, name, vault, sources, read_checked_paths(view, name))


def _record_sources(
    view: StoreView,
    name: str,
    vault: Vault,
    sources: SourcesByObject,
    paths: CheckedPaths,
    unset: list[str] | None = None,
) -> list[Change]:
    record = find_variables_record(view, name)
    if record is None:
        if not (sources or any(paths.values())) or not can_create_record(view, name):
            return []
        record = create_variables_record(view, name)

    sealed = vault.seal(record.id, msgspec.json.encode(sources)) if sources else b""
    updated = replace(
        record,
        sealed_sources=sealed,
        checked_paths=paths,
        scope=find_scope_to_record(view, record, vault),
        unset_at_removal=record.unset_at_removal if unset is None else unset,
    )
    if updated.is_empty:
        return [DeleteObject(updated)]
    return [] if updated == record else [PutObject(updated)]


def _list_unset_variables(view: StoreView, name: str, vault: Vault) -> list[str] | None:
    """The next deploy is allowed to leave these at their defaults again (cli/stack/checks/first_deploy_variables.py)."""
    stack = find_stack(view, name)
    if stack is None or not stack.revisions:
        return None
    templates = unseal_templates(stack, stack.current_revision, vault).values()
    return sorted({name for template in templates for name, value in template.values.items() if not value})


def _keeps_data(stack: str, owner: str, scope: VolumeScope | None) -> bool:
    section, _, key = owner.partition(".")
    return section == "services" and not deletes_attached_volumes(cluster_service_name(stack, key), scope)


def _find_sources_to_keep(view: StoreView, name: str, vault: Vault) -> SourcesByObject:
    """Return all sources if data may depend on an edit, and otherwise only the variables from a shell and the override files."""
    sources = find_former_sources(view, name, vault)
    had_edits = _has_edits(sources)
    stack = find_stack(view, name)
    has_data = any(has_service_data(view, service.spec) for service in view.find(Service, "stack", name))
    if stack and (has_data or sources or is_stack_strict(view, name)):
        for owner, template in unseal_templates(stack, stack.current_revision, vault).items():
            sources[owner] = describe_sources(template)
            del sources[owner]["Unstorable"]  # these are values

    if _has_edits(sources) and (has_data or had_edits):
        return sources
    return _without_files(sources)


def _without_files(sources: SourcesByObject) -> SourcesByObject:
    return {
        owner: {**entry, "Sources": [], "Stored": []}
        for owner, entry in sources.items()
        if entry.get("Supplied") or entry.get("OverrideFiles")
    }


def _has_edits(sources: SourcesByObject) -> bool:
    return any(source.get("Edits") for entry in sources.values() for source in entry["Sources"])
