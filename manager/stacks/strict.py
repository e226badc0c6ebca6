"""Reads and changes a stack's strict setting, which is stored with its variables.

Every stack is strict, except for previews. Turning that off stores a --yes for its deploys (cli/stack/confirm/confirmation.py).
"""

from __future__ import annotations

from msgspec.structs import replace

from common.errors import Conflict
from manager.stacks.variables.variable_scope import find_variables_record
from manager.stacks.variables.variables import create_variables_record, find_stack_variables
from manager.state.previews.previews import find_group_of_stack, find_preview_group
from manager.store.base import Change, DeleteObject, PutObject, StoreView


def is_stack_strict(view: StoreView, name: str) -> bool:
    record = find_variables_record(view, name)
    return not (record and record.is_lenient) and not _is_preview_or_group(view, name)


def set_stack_strict(view: StoreView, name: str, *, is_strict: bool) -> list[Change]:
    """Return the changes after which the stack, which need not be deployed, has this setting. Raises Conflict."""
    if is_strict and _is_preview_or_group(view, name):
        raise Conflict(f"{name} cannot be strict, because previews and their groups do not support that")
    if is_strict == is_stack_strict(view, name):
        return []

    record = find_stack_variables(view, name) or create_variables_record(view, name)
    record = replace(record, is_lenient=not is_strict, is_strict=is_strict)
    return [DeleteObject(record) if record.is_empty else PutObject(record)]


def _is_preview_or_group(view: StoreView, name: str) -> bool:
    return bool(find_preview_group(view, name) or find_group_of_stack(view, name))
