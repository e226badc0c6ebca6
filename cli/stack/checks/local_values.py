"""Finds the values from a shell or an uncommitted env file that would change a stack."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from cli.compose.find import ComposeProject
from cli.stack.checkout.source import is_committed_file
from cli.stack.confirm.differences import CheckoutDifference
from common.compose.variables import (
    COMMIT_VARIABLE,
    LOCAL_ONLY_VARIABLES,
    SELECTION_VARIABLES,
    digest_value,
    split_variable_key,
    variable_key,
)
from common.composefile.env_files import read_env_files
from common.composefile.variable_uses import VariableUse, find_variable_uses


class _LocalValue(NamedTuple):
    """Describes one use of a variable that the cluster does not supply. `file` is "" for the shell, and `value` is None if unset."""

    key: str
    value: str | None
    file: str
    setting: Sequence[str]


def find_local_value_differences(
    project: ComposeProject, keeps_setting: Callable[[Sequence[str]], bool]
) -> list[CheckoutDifference]:
    """`keeps_setting` returns whether the deploy leaves the setting at a path as it is. Raises ComposeError."""
    names_by_file = defaultdict(set)
    for local in (*_find_interpolated_values(project), *_find_env_file_values(project)):
        if _is_selected(project, local) and not _is_deployed(project, local) and not keeps_setting(local.setting):
            _, name = split_variable_key(local.key)
            names_by_file[local.file].add(f"{name} (not set here)" if local.value is None else name)

    lines = [
        f"  {project.files.relative_name(file) if file else 'shell'}: {', '.join(sorted(names))}"
        for file, names in sorted(names_by_file.items())
        if not _is_committed(project, file)
    ]
    if not lines:
        return []
    reason = "has stored variables" if project.compose.variables.stored.values else "was deployed from another checkout"
    heading = f"Stack {project.name} {reason}, but these local values would change it:"
    remedy = "Store the stack's values with `shoal env set` or `shoal env import`, and remove the others."
    return [CheckoutDifference("\n".join([heading, *lines, remedy]))]


def _is_committed(project: ComposeProject, file: str) -> bool:
    return os.path.isfile(file) and (project.is_followed or is_committed_file(file))


def _is_selected(project: ComposeProject, local: _LocalValue) -> bool:
    return not project.only or local.setting[0] != "services" or local.setting[1] in project.only


def _is_deployed(project: ComposeProject, local: _LocalValue) -> bool:
    deployed = project.compose.variables.stored.local_digests.get(local.key, ())
    if local.value is None:
        return not deployed
    return digest_value(project.name, local.key, local.value) in deployed


def _find_interpolated_values(project: ComposeProject) -> Iterator[_LocalValue]:
    variables = project.compose.variables
    layers = variables.layers
    files = {name: path for path, names in variables.files.items() for name in names}
    last_file = next(reversed([*variables.files]), "")  # `files` lacks the names with empty values
    for use in (*find_variable_uses(project.compose), VariableUse(("selection",), {*SELECTION_VARIABLES})):
        for name in use.names - {COMMIT_VARIABLE, *LOCAL_ONLY_VARIABLES}:
            value = project.compose.env.get(name)
            included = [path for path, values in variables.included.items() if name in values]
            if value is None and included:
                yield from (_LocalValue(name, variables.included[path][name], path, use.path) for path in included)
            elif value is None or (name in layers.shell and value != layers.stored.get(name)):
                yield _LocalValue(name, value, "", use.path)
            elif value != layers.stored.get(name):
                yield _LocalValue(name, value, files.get(name, last_file), use.path)


def _find_env_file_values(project: ComposeProject) -> Iterator[_LocalValue]:
    deployed = [*map(split_variable_key, project.compose.variables.stored.local_digests)]
    for service in project.compose["services"]:
        for file, values in read_env_files(service, project.compose):
            names = {*values, *(name for source, name in deployed if source == file.name)}
            for name in names - {*file.stored, *LOCAL_ONLY_VARIABLES}:
                setting = ("services", service, "environment", name)
                yield _LocalValue(variable_key(file.name, name), values.get(name), file.path, setting)
