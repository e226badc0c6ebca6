"""Records which project paths deploys have found inside their repository, and which outside paths the user has accepted.

Paths are named as in the compose file, so the record holds for every checkout. The stack has it, and passes it on to its variables
when it is removed. cli/stack/checks/outside_paths.py is its only reader.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from common.model import Stack
from manager.stacks.revisions import find_stack
from manager.stacks.variables.variable_scope import find_variables_record
from manager.store.base import StoreView

MAX_CHECKED_PATHS = 1000  # per stack

CheckedPaths = dict[str, bool]  # True for an accepted outside path, False for one inside


def read_checked_paths(view: StoreView, name: str) -> CheckedPaths:
    record = find_variables_record(view, name)
    stack = find_stack(view, name)
    return _merge(record.checked_paths if record else {}, stack.checked_paths if stack else {})


def record_checked_paths(stack: Stack, paths: Mapping[str, bool]) -> Stack:
    return replace(stack, checked_paths=_merge(stack.checked_paths, paths))


def _merge(earlier: Mapping[str, bool], later: Mapping[str, bool]) -> CheckedPaths:
    """A path stays accepted although another checkout has it inside, as a directory instead of a link."""
    merged = {**earlier}
    for path, is_accepted in later.items():
        merged[path] = is_accepted or earlier.get(path, False)
    return dict([*merged.items()][-MAX_CHECKED_PATHS:])
