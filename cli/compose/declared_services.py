"""Lists the services of a compose file that the command does not read, without needing its variables or its other files."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

from common.composefile.load import read_service_names
from common.composefile.reader import ProjectFileReader
from common.errors import InvalidArgument


class DeclaredServices:
    """Reads each file once."""

    def __init__(self) -> None:
        self._reader = ProjectFileReader()

    def may_declare(self, path: str, key: str) -> bool:
        """Return whether the file, or one that it includes, declares the service. A file that cannot be read may do so."""
        visited = set()
        pending = [path]
        while pending:
            current = os.path.realpath(pending.pop())
            if current in visited:
                continue
            visited.add(current)
            if not os.path.isfile(current):  # the path of an `include` can have variables
                return True
            try:
                if key in read_service_names(self._reader, [current]):
                    return True
            except InvalidArgument:
                return True
            pending += self._list_included_paths(current)
        return False

    def _list_included_paths(self, path: str) -> Iterator[str]:
        for document in self._reader.read_documents(path):
            for entry in _as_list(document.content.get("include")):
                names = entry.get("path") if isinstance(entry, dict) else entry
                for name in _as_list(names):
                    yield os.path.join(os.path.dirname(path), str(name))


def _as_list(value: Any) -> list[Any]:
    if value is None:
        return []
    return value if isinstance(value, list) else [value]
