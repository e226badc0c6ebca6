"""Reports errors in a compose file together with the path of the offending key."""

from __future__ import annotations

import copy
import re
from collections.abc import Callable
from typing import Any, TypeVar

from common.errors import InvalidArgument

T = TypeVar("T")
MAX_ERRORS = 100  # reported per entry
REMOVED_ITEM: Any = object()  # placeholder for a removed list item, so that the others keep their indexes
_LIST_INDEX = re.compile(r"\[(\d+)\]")


class ComposeError(InvalidArgument):
    """Reports an invalid value in a compose file.

    `where` is the key's path, such as `services.web.ports[0]`. `at` is a more precise path that is left out of the message.
    `instead` is the path that the user probably intended.
    """

    def __init__(self, where: str, message: str, at: str = "", instead: str = "", code: str = "") -> None:
        super().__init__(f"{where}: {message}" if where else message, code=code)
        self.where = at or where
        self.instead = instead


def translate_collecting_errors(
    entry: dict[str, Any], where: str, translate: Callable[[dict[str, Any]], T]
) -> tuple[T | None, list[ComposeError]]:
    """Translate an entry and return the result, or None and all of its errors.

    After each error, the offending key is removed and `translate` runs again.
    """
    errors: list[ComposeError] = []
    while len(errors) < MAX_ERRORS:
        try:
            result = translate(entry)
        except ComposeError as error:
            if any(_is_caused_by(error, other) for other in errors):
                break
            errors.append(error)
            entry = copy.deepcopy(entry, {id(REMOVED_ITEM): REMOVED_ITEM})
            if not is_subpath(error.where, where) or not _remove_at(entry, error.where.removeprefix(where)):
                break
        else:
            return (None if errors else result), errors
    return None, errors


def _is_caused_by(error: ComposeError, other: ComposeError) -> bool:
    """Return whether `error` occurs only because the key of `other` was removed or misspelled."""
    return is_subpath(other.where, error.where) or error.where == other.instead


def is_subpath(path: str, outer: str) -> bool:
    return path == outer or path.startswith((f"{outer}.", f"{outer}["))


def _remove_at(value: Any, path: str) -> bool:
    """Remove the value at a relative path such as `.ports[0]`. Return False if it does not exist."""
    segment = first_path_segment(value, path)
    if segment is None:
        return False
    key, length = segment
    rest = path[length:]
    if rest and _remove_at(value[key], rest):
        return True
    if isinstance(value, list):
        value[key] = REMOVED_ITEM
    else:
        del value[key]
    return True


def first_path_segment(value: Any, path: str) -> tuple[Any, int] | None:
    """Return the first key or index of `path` and the number of characters it spans. Keys may contain dots."""
    if isinstance(value, list):
        match = _LIST_INDEX.match(path)
        return (int(match[1]), match.end()) if match and int(match[1]) < len(value) else None
    if not isinstance(value, dict):
        return None
    rest = path.removeprefix(".")
    matching = [key for key in value if rest == key or rest.startswith((f"{key}.", f"{key}["))]
    key = max(matching, key=len, default=None)
    return None if key is None else (key, len(path) - len(rest) + len(key))
