"""Passes the records of a stack's deploys on to its variables, because what ran before `shoal down` still counts as deployed."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from common.model import StackVariables
from manager.stacks.checkouts.project_deploys import find_deploys_to_keep
from manager.stacks.checkouts.unfetched_files import read_unfetched_files
from manager.stacks.paths.checked_paths import read_checked_paths
from manager.stacks.selection.coverage import find_services_by_key
from manager.stacks.variables.pending_record import with_updated_record
from manager.store.base import Change, StoreView


def with_former_deploys(
    view: StoreView, stack: str, changes: Sequence[Change], removed: Collection[str], *, removes_volumes: bool
) -> Sequence[Change]:
    """Add the records to `changes`, which affect only the stack's variables, if no service stays. `removed` has full names."""
    if any(service.spec.name not in removed for service in find_services_by_key(view, stack).values()):
        return changes
    deploys = [] if removes_volumes else find_deploys_to_keep(view, stack)
    unfetched = {} if removes_volumes else read_unfetched_files(view, stack)

    def update(record: StackVariables) -> StackVariables:
        updated = replace(record, former_deploys=deploys, unfetched_files=unfetched)
        if deploys:  # without this record, the volume of a path would prove that its upload was accepted
            updated = replace(updated, checked_paths=read_checked_paths(view, stack))
        return updated

    return with_updated_record(view, stack, changes, update)
