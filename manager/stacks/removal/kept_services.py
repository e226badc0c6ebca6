"""Finds the services that the removal of a stack leaves."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from common.compose.service_names import cluster_service_name, compose_service_key
from common.model.stack import CommandFiles
from common.service_selection import describe_needed_services, describe_other_services
from manager.stacks.removal.request import StackRemovalRequest
from manager.stacks.revisions import find_stack
from manager.stacks.selection.coverage import (
    advise_removal,
    describe_kept_orphans,
    find_kept_orphans,
    find_needed_services,
    list_with_one_offs,
    select_by_files,
)
from manager.state.vault import Vault
from manager.store.base import StoreView


class KeptServices(NamedTuple):
    """Holds compose keys, as manager/stacks/selection/coverage.py classifies them. Orphans stay only on a development node."""

    others: set[str]
    needed: set[str]
    orphans: set[str]

    @property
    def keys(self) -> set[str]:
        return self.others | self.needed | self.orphans

    def describe(self, command: CommandFiles | None) -> Iterator[str]:
        if self.orphans:
            yield describe_kept_orphans(self.orphans)
        if self.others:
            yield describe_other_services(self.others) + advise_removal(command)
        if self.needed:
            yield describe_needed_services(self.needed)


def with_selection(view: StoreView, stack: str, request: StackRemovalRequest, vault: Vault) -> StackRemovalRequest:
    """Return the request with the services that its files cover. The others protect their volumes even from --remove-orphans."""
    if request.files is None:
        return request
    selection = select_by_files(view, stack, request.files, vault)
    declared = sorted({key for keys in request.files.services.values() for key in keys})
    if scope := request.volume_scope:
        others = sorted(cluster_service_name(stack, key) for key in selection.others)
        request = replace(request, volume_scope=replace(scope, other_services=others))

    if request.remove_orphans:
        enabled = request.selected_services or []
        inactive = sorted(set(declared).difference(enabled))
        return replace(request, selected_services=[*enabled, *selection.orphans], inactive_services=inactive)
    if scope and find_kept_orphans(view, stack, [*declared, *selection.others]):
        request = replace(request, declared_volumes=scope.volumes)
    return replace(request, other_services=sorted(selection.others), project_services=declared)


def find_kept_services(view: StoreView, stack: str, request: StackRemovalRequest) -> KeptServices:
    keys = {*request.other_services, *_list_from_other_directories(view, stack, request)}
    others = {compose_service_key(each.spec.name, each.spec.labels) for each in list_with_one_offs(view, stack, keys)}
    needed = set(find_needed_services(view, stack, keys) if request.files else ())

    orphans: set[str] = set()
    if request.project_services is not None:
        orphans = find_kept_orphans(view, stack, [*request.project_services, *others, *needed])
    return KeptServices(others, needed, orphans)


def _list_from_other_directories(view: StoreView, name: str, request: StackRemovalRequest) -> list[str]:
    stack = find_stack(view, name)
    if stack is None or not request.directory:
        return []
    foreign = (key for key, directory in stack.directories.items() if directory != request.directory)
    return [key for key in foreign if key not in request.declared]
