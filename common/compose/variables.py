"""Ranks the sources of a project's variables, and validates the variables that the cluster stores for a stack."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping
from typing import NamedTuple

from common.compose.ciphertext import has_ciphertext
from common.errors import InvalidArgument

MAX_VARIABLES = 500  # per stack
MAX_NAME_LENGTH = 128
MAX_VALUE_SIZE = 64 << 10  # bytes; Linux cannot start a process with a variable of 128 KiB
MAX_TOTAL_SIZE = 256 << 10  # bytes per stack
# A client reads these before it knows the stack.
LOCAL_ONLY_VARIABLES = ("COMPOSE_PROJECT_NAME", "COMPOSE_ENV_FILES", "COMPOSE_DISABLE_ENV_FILE")
SELECTION_VARIABLES = ("COMPOSE_FILE", "COMPOSE_PROFILES")
PROJECT_TEMPLATE = "project"  # the key of the VariableTemplate for uses outside any one object
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]*")


class VariableLayers(NamedTuple):
    """Holds a project's variables by source, from the lowest rank to the highest. `env_files` come from --env-file."""

    dotenv: Mapping[str, str] = {}
    stored: Mapping[str, str] = {}
    env_files: Mapping[str, str] = {}
    shell: Mapping[str, str] = {}

    def merge(self) -> dict[str, str]:
        return {name: value for layer in self for name, value in layer.items()}

    def source_of(self, name: str) -> str:
        """Return the source of the variable's value, or "" if it is not set."""
        sources = zip((".env", "cluster", "--env-file", "shell"), self, strict=True)
        return next((source for source, layer in reversed([*sources]) if name in layer), "")


def stored_compose_files(stored: Mapping[str, str]) -> list[str]:
    """Return the files in a stored COMPOSE_FILE. Its default separator is a colon on every platform."""
    files = stored.get("COMPOSE_FILE")
    return files.split(stored.get("COMPOSE_PATH_SEPARATOR") or ":") if files else []


def check_variable(name: str, value: str) -> None:
    """Raise InvalidArgument if the variable cannot be stored. The message never contains the value."""
    if not _NAME.fullmatch(name) or len(name) > MAX_NAME_LENGTH:
        raise InvalidArgument(
            f"invalid variable name {name[:MAX_NAME_LENGTH]!r}: use up to {MAX_NAME_LENGTH} letters, digits, _, . and -, "
            "starting with a letter or _"
        )
    if name in LOCAL_ONLY_VARIABLES:
        raise InvalidArgument(f"{name} cannot be stored, because it is needed to find the stack: set it in the shell")
    if re.search("[\0\ud800-\udfff]", value):
        raise InvalidArgument(f"the value of {name} is not text: encode it with base64, or use a secret")
    if len(value.encode()) > MAX_VALUE_SIZE:
        raise InvalidArgument(f"the value of {name} exceeds {MAX_VALUE_SIZE >> 10} KiB: use a secret or a config")
    if has_ciphertext(value):
        raise InvalidArgument(f"the value of {name} is encrypted with sops: decrypt it with `sops decrypt`")


def check_stored_variables(stored: Mapping[str, str]) -> None:
    """Raise InvalidArgument unless a stack can store exactly these variables."""
    if len(stored) > MAX_VARIABLES:
        raise InvalidArgument(f"a stack can store at most {MAX_VARIABLES} variables: remove those that are unused")
    for name, value in stored.items():
        check_variable(name, value)
    if sum(len(value.encode()) for value in stored.values()) > MAX_TOTAL_SIZE:
        raise InvalidArgument(
            f"a stack's variables are limited to {MAX_TOTAL_SIZE >> 10} KiB in total: use secrets or configs for large values"
        )
    for path in stored_compose_files(stored):
        if posixpath.normpath(path).split("/")[0] in ("", ".", "..", "-") or re.search(r"[\\:;]", path):
            raise InvalidArgument(
                "a stored COMPOSE_FILE must list relative paths inside the project, as in compose.yaml:deploy/production.yaml"
            )
