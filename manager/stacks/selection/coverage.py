"""Decides which of a stack's services a command with compose files covers. Services are identified by compose key.

1. It covers the services that its files declare, in any profile.
2. It covers the *orphans*: the services that were deleted from its files, and that no other file is recorded to declare.
3. It leaves all *others* alone, including those without a record.
4. A command that stops services also leaves alone what the others *need*. A job that has ended needs nothing.

A command without files covers the whole stack.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import compose_service_key, project_service_key
from common.errors import InvalidArgument
from common.model import Service, Stack
from common.model.stack import CommandFiles
from common.service_selection import FOLLOWED_DIRECTORY, derive_project_id
from common.text.git_addresses import normalize_remote
from manager.stacks.revisions import find_stack
from manager.stacks.selection.file_sets import MAX_FILE_SETS_SIZE, split_file_sets
from manager.stacks.selection.sources import read_file_sets
from manager.stacks.services.renames import stack_services_by_id
from manager.state.lookup import summarize_names
from manager.state.stacks.ended_jobs import is_ended_job
from manager.state.vault import Vault
from manager.store.base import StoreView


class Selection(NamedTuple):
    """Lists the deployed services that the command's files do not declare. A one-off job counts as its service."""

    orphans: frozenset[str] = frozenset()
    others: frozenset[str] = frozenset()


def complete_command_files(stack: Stack | None, command: CommandFiles) -> CommandFiles:
    """Add the repository of a followed commit, whose checkout has no remote. Raises InvalidArgument if the facts are too large."""
    if len(msgspec.msgpack.encode(command)) > MAX_FILE_SETS_SIZE:
        limit = MAX_FILE_SETS_SIZE >> 10
        raise InvalidArgument(f"the names of the project, its files and their services exceed {limit} KiB in total")
    if stack is None or stack.follow is None or command.project.directory != FOLLOWED_DIRECTORY:
        return command
    if not command.project.path:
        return command  # 0.8.0 sends none
    repository = normalize_remote(stack.follow.url)
    project_id = derive_project_id(repository, command.project.path, command.services)
    return replace(command, project=replace(command.project, repository=repository, id=project_id))


def select_by_files(view: StoreView, name: str, command: CommandFiles, vault: Vault) -> Selection:
    stack = find_stack(view, name)
    command = complete_command_files(stack, command)
    declared = {key for keys in command.services.values() for key in keys}
    deployed = list_service_keys(view, name)
    declared_names = {key.lower() for key in declared}
    undeclared = frozenset(key for key in deployed if key.lower() not in declared_names)
    if not undeclared:
        return Selection()

    recorded, remaining = split_file_sets(read_file_sets(stack, vault), command)
    own = {key for keys in recorded.values() for key in keys}
    other_files = (file for each in remaining if not each.is_replaced for file in each.files.values())
    declared_elsewhere = {key for file in other_files for key in file.declared}
    orphans = (undeclared & own) - declared_elsewhere
    return Selection(orphans, undeclared - orphans)


def find_needed_services(view: StoreView, name: str, others: Collection[str]) -> frozenset[str]:
    """Return the covered services that the `others` depend on, directly or indirectly."""
    services = find_services_by_key(view, name)
    pending = [service for service in list_with_one_offs(view, name, others) if not is_ended_job(view, service)]
    needed: set[str] = set()
    while pending:
        keys = {dependency.service for dependency in pending.pop().spec.depends_on}
        added = (keys & services.keys()) - needed
        needed |= added
        pending += (services[key] for key in added)
    return frozenset(needed.difference(others))


def find_services_by_key(view: StoreView, name: str) -> Mapping[str, Service]:
    """Omit one-off jobs."""
    services = stack_services_by_id(view, name).values()
    return {compose_service_key(service.spec.name, service.spec.labels): service for service in services}


def list_service_keys(view: StoreView, name: str) -> set[str]:
    """Include the keys of which only a one-off job remains."""
    return {project_service_key(each.spec.name, each.spec.labels) for each in _list_services(view, name)}


def list_with_one_offs(view: StoreView, name: str, keys: Collection[str]) -> list[Service]:
    """Return the services with these keys, and their one-off jobs."""
    return [
        each for each in _list_services(view, name) if project_service_key(each.spec.name, each.spec.labels) in keys
    ]


def _list_services(view: StoreView, name: str) -> list[Service]:
    return [service for service in view.find(Service, "stack", name) if not service.pending_delete]


def find_kept_orphans(view: StoreView, name: str, excluded: Collection[str]) -> set[str]:
    """Return the services that stay on a development node, where they may belong to another branch, except for the `excluded`."""
    names = {key.lower() for key in excluded}
    services = find_services_by_key(view, name)
    keys = (key for key in services if key.lower() not in names)
    return {key for key in keys if runtime_policy(services[key].spec.labels).keeps_orphans}


def describe_kept_orphans(keys: Collection[str]) -> str:
    names = summarize_names(sorted(keys))
    return f"keeping services that are not in the compose file: {names}; use --remove-orphans to remove them"


def advise_removal(command: CommandFiles | None) -> str:
    """Return the end of the note about the others. After -f, they are usually the application, which the flag would remove."""
    if command is None or command.is_named or command.project.directory == FOLLOWED_DIRECTORY:
        return "; `shoal service rm` removes such a service"
    return "; --remove-orphans removes such services"
