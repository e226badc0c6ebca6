"""Records the Git LFS pointers and empty submodules that a stack was deployed with. Only cli/stack/checks/unfetched.py interprets them.

The stack has the record, and passes it on to its variables when it is removed.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from common.model import Stack
from manager.stacks.revisions import find_stack
from manager.stacks.variables.variable_scope import find_variables_record
from manager.store.base import StoreView

MAX_UNFETCHED_FILES_SIZE = 64 << 10  # bytes per stack

UnfetchedFiles = dict[str, list[str]]  # digests of names, by build or project path


def read_unfetched_files(view: StoreView, name: str) -> UnfetchedFiles:
    stack = find_stack(view, name)
    if stack and stack.revisions:
        return stack.unfetched_files
    record = find_variables_record(view, name)
    return record.unfetched_files if record else {}


def record_unfetched_files(view: StoreView, revised: Stack, examined: UnfetchedFiles) -> Stack:
    """Replace the entries that a deploy has `examined`. At the limit, drop the oldest, whose files then pass the check once."""
    earlier = read_unfetched_files(view, revised.spec.name)
    entries = [(key, digests) for key, digests in earlier.items() if key not in examined]
    entries += examined.items()

    kept = {}
    size = 0
    for key, digests in reversed(entries):
        size += len(msgspec.msgpack.encode((key, digests)))
        if size > MAX_UNFETCHED_FILES_SIZE:
            break
        kept[key] = digests
    return replace(revised, unfetched_files=dict(reversed(kept.items())))
