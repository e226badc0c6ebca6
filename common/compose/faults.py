"""What is wrong with a compose file, and at which of its keys."""

from __future__ import annotations

import copy
import re
from collections.abc import Callable
from typing import Any, TypeVar

from common.errors import InvalidArgument

T = TypeVar("T")
MAX_ERRORS = 100  # faults that one entry tells at once
REMOVED_ITEM: Any = object()  # stands in a list where an entry was taken away, so that the others keep their places
_LIST_INDEX = re.compile(r"\[(\d+)\]")


class ComposeError(InvalidArgument):
    """`where` is the key's path, as "services.web.ports[0]"; `at` is a more exact one that the sentence need not name. `instead`: the path
    that was probably meant."""

    def __init__(self, where: str, sentence: str, at: str = "", instead: str = "") -> None:
        super().__init__(f"{where}: {sentence}" if where else sentence)
        self.where = at or where
        self.instead = instead


def collect_errors(
    entry: dict[str, Any], where: str, translate: Callable[[dict[str, Any]], T]
) -> tuple[T | None, list[ComposeError]]:
    """What `translate` makes of an entry of the file, or all that is wrong with it.

    After each fault it is asked again, without the key that the fault is at.
    """
    faults: list[ComposeError] = []
    while len(faults) < MAX_ERRORS:
        try:
            found = translate(entry)
        except ComposeError as fault:
            if any(_is_caused_by(fault, other) for other in faults):
                break
            faults.append(fault)
            entry = copy.deepcopy(entry, {id(REMOVED_ITEM): REMOVED_ITEM})
            if not _is_subpath(fault.where, where) or not _remove_at(entry, fault.where.removeprefix(where)):
                break
        else:
            return (None if faults else found), faults
    return None, faults


def _is_caused_by(fault: ComposeError, other: ComposeError) -> bool:
    """Whether there is this fault only because the place of the other one was taken away, or because that was misspelt."""
    return _is_subpath(other.where, fault.where) or fault.where == other.instead


def _is_subpath(path: str, outer: str) -> bool:
    return path == outer or path.startswith((f"{outer}.", f"{outer}["))


def _remove_at(value: Any, path: str) -> bool:
    """Take away what is at `path`, ".ports[0]" inside of `value`; False where nothing is."""
    found = first_path_segment(value, path)
    if found is None:
        return False
    key, length = found
    rest = path[length:]
    if rest and _remove_at(value[key], rest):
        return True
    if isinstance(value, list):
        value[key] = REMOVED_ITEM
    else:
        del value[key]
    return True


def first_path_segment(value: Any, path: str) -> tuple[Any, int] | None:
    """The key or number that the path begins with, and how long it is there. Keys may have dots themselves."""
    if isinstance(value, list):
        match = _LIST_INDEX.match(path)
        return (int(match[1]), match.end()) if match and int(match[1]) < len(value) else None
    if not isinstance(value, dict):
        return None
    rest = path.removeprefix(".")
    fitting = [key for key in value if rest == key or rest.startswith((f"{key}.", f"{key}["))]
    key = max(fitting, key=len, default=None)
    return None if key is None else (key, len(path) - len(rest) + len(key))
