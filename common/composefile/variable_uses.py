"""Finds the settings of a loaded project that depend on variables."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from common.compose.errors import ComposeError
from common.compose.names import EXTENSION_KEY
from common.compose.values import as_key_value_map
from common.compose.variables import UNTRACED_USE
from common.composefile.dotenv import find_dotenv_references
from common.composefile.env_files import find_env_files
from common.composefile.interpolate import referenced_variables
from common.composefile.load import MergedComposeFiles
from common.errors import InvalidArgument


class VariableUse(NamedTuple):
    """Names the variables of one setting. `path` is like ("services", "web", "ports"), or shorter for the project as a whole."""

    path: tuple[str, ...]
    names: set[str]


def find_variable_uses(compose: MergedComposeFiles) -> list[VariableUse]:
    """Return the uses outside inactive services. Each entry of a service's `environment` counts as a setting."""
    source = compose.uninterpolated
    uses = [VariableUse((EXTENSION_KEY,), referenced_variables(source.extension))]
    if source.untraced_variables:
        uses.append(VariableUse((UNTRACED_USE,), source.untraced_variables))
    for section, entries in compose.sections.items():
        for name in entries:
            for key, value in source.sections[section].get(name, {}).items():
                with suppress(ComposeError):  # normalization reports it
                    uses.extend(_uses_in_setting((section, name, key), value))
    for name in compose["services"]:
        for file in find_env_files(name, compose):
            if file.is_read:
                with suppress(InvalidArgument):
                    names = find_dotenv_references(compose.reader.read_text(file.path))
                    uses.append(VariableUse(("services", name, "env_file"), names))
    return [use for use in uses if use.names]


def _uses_in_setting(path: tuple[str, str, str], value: Any) -> Iterator[VariableUse]:
    names = referenced_variables(value)
    match path, value:
        case ("services", _, "environment"), _:
            for name, text in as_key_value_map(value, "").items():
                inherited = {name} if text is None else set()
                yield VariableUse((*path, name), referenced_variables([name, text]) or inherited)
        case ("services", _, "build"), {"args": arguments}:
            inherited = {name for name, text in as_key_value_map(arguments, "").items() if text is None}
            yield VariableUse(path, names | inherited)
        case ("services", _, "develop"), _:
            pass  # it is not deployed
        case (_, _, "environment"), str():  # the source of a secret or config
            yield VariableUse(path, names or {value})
        case _:
            yield VariableUse(path, names)
