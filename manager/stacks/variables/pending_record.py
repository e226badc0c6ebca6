"""Combines the updates that one removal makes to a stack's variables record into a single change."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from common.model import StackVariables
from manager.stacks.variables.variable_scope import find_variables_record
from manager.stacks.variables.variables import create_variables_record
from manager.store.base import Change, DeleteObject, PutObject, StoreView


def can_create_record(view: StoreView, name: str) -> bool:
    """A name that differs only in case must not fail the removal."""
    return not view.find(StackVariables, "name", name)


def with_updated_record(
    view: StoreView, stack: str, changes: Sequence[Change], update: Callable[[StackVariables], StackVariables]
) -> Sequence[Change]:
    """Apply `update` after `changes`, which affect only the stack's variables. An empty record is deleted, or never created."""
    pending = (change.object for change in changes if isinstance(change.object, StackVariables))
    record = next(pending, find_variables_record(view, stack))
    if record is None:
        if not can_create_record(view, stack):
            return changes
        created = update(create_variables_record(view, stack))
        return changes if created.is_empty else [PutObject(created)]

    updated = update(record)
    if updated == record:
        return changes
    return [DeleteObject(updated) if updated.is_empty else PutObject(updated)]
