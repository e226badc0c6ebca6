"""Reads each of a project's files once. A project is loaded in several passes, and a file can be a pipe."""

from __future__ import annotations

import os
import sys

from common.composefile.document import YamlDocument, parse_yaml_documents
from common.errors import InvalidArgument
from common.fs.textfiles import MAX_USER_FILE_SIZE, decode_text, read_text


class ProjectFileReader:
    """Caches files by path, where "-" is standard input. Its methods raise InvalidArgument."""

    def __init__(self) -> None:
        self._texts: dict[str, str] = {}
        self._documents: dict[str, list[YamlDocument]] = {}

    def has_value_file(self, path: str) -> bool:
        """Return whether an env file or a secret's file is available."""
        return os.path.exists(path)

    def read_secret_file(self, path: str) -> bytes:
        """Raises OSError too."""
        return read_limited_bytes(path)

    def read_text(self, path: str) -> str:
        if path not in self._texts:
            self._texts[path] = _read(path)
        return self._texts[path]

    def read_documents(self, *paths: str) -> list[YamlDocument]:
        for path in paths:
            if path not in self._documents:
                self._documents[path] = parse_yaml_documents(self.read_text(path), path)
        return [document for path in paths for document in self._documents[path]]


def read_limited_bytes(path: str) -> bytes:
    """Read enough of a file to tell whether it exceeds the size limit. Raises OSError."""
    with open(path, "rb") as file:
        return file.read(MAX_USER_FILE_SIZE + 1)


def _read(path: str) -> str:
    try:
        return decode_text(sys.stdin.buffer.read(MAX_USER_FILE_SIZE + 1)) if path == "-" else read_text(path)
    except OSError as error:
        raise InvalidArgument(f"cannot read {path}: {error.strerror or error}") from None
    except ValueError as error:
        raise InvalidArgument(f"cannot read {path}: {error}") from None
