"""Finds the settings of a loaded project that depend on variables."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from common.compose.errors import ComposeError
from common.compose.names import EXTENSION_KEY
from common.compose.values import as_key_value_map
from common.compose.variables import UNTRACED_USE
from common.composefile.dotenv import find_dotenv_references, find_required_inputs
from common.composefile.env_files import find_env_files
from common.composefile.interpolate import referenced_variables, required_variables
from common.composefile.load import MergedComposeFiles
from common.errors import InvalidArgument


class VariableUse(NamedTuple):
    """Names the variables of one setting. `path` is like ("services", "web", "ports"), or shorter for the project as a whole.

    `required` are those that it is known to refer to without a default. `value` is the setting before interpolation, if it is known.
    """

    path: tuple[str, ...]
    names: set[str]
    required: Collection[str] = ()
    value: Any = None


def find_variable_uses(compose: MergedComposeFiles) -> list[VariableUse]:
    """Return the uses outside inactive services. Each entry of a service's `environment` counts as a setting."""
    source = compose.uninterpolated
    uses = [_use_in_value((EXTENSION_KEY,), source.extension)]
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
                    text = compose.reader.read_text(file.path)
                    path = ("services", name, "env_file")
                    required = set[str]().union(*find_required_inputs(text).values())
                    uses.append(VariableUse(path, find_dotenv_references(text), required))
    return [use for use in uses if use.names]


def _uses_in_setting(path: tuple[str, str, str], value: Any) -> Iterator[VariableUse]:
    match path, value:
        case ("services", _, "environment"), _:
            for name, text in as_key_value_map(value, "").items():
                is_inherited = text is None and not referenced_variables(name)
                yield _use_in_value((*path, name), [name, text], [name] if is_inherited else [])
        case ("services", _, "build"), {"args": arguments}:
            inherited = [name for name, text in as_key_value_map(arguments, "").items() if text is None]
            yield _use_in_value(path, value, inherited)
        case ("services", _, "develop"), _:
            pass  # it is not deployed
        case (_, _, "environment"), str():  # the source of a secret or config
            yield _use_in_value(path, value, [] if referenced_variables(value) else [value])
        case _:
            yield _use_in_value(path, value)


def _use_in_value(path: tuple[str, ...], value: Any, inherited: Collection[str] = ()) -> VariableUse:
    """`inherited` are the variables that the setting names without a `$`."""
    names = referenced_variables(value).union(inherited)
    required = required_variables(value).union(inherited) if names else ()
    return VariableUse(path, names, required, value)
