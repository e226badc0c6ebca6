"""Finds the values from a shell or an uncommitted env file that would change a stack."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cli.compose.find import ComposeProject
from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.settings import Setting
from cli.stack.checks.finding import Finding, Severity
from cli.stack.checks.guard.last_deploy import LastDeploy
from cli.stack.deployed.stack import DeployedStack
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


def check_local_values(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    project = checkout.project
    last = LastDeploy(checkout, stack)
    if not (project.compose.variables.stored.values or last.is_other_directory):
        return []

    def keeps_setting(path: Sequence[str]) -> bool:
        return bool(stack.summary.get("Origin")) and last.changes.keeps(Setting.from_path(path))

    names_by_file = defaultdict(set)
    for local in (*_find_interpolated_values(project), *_find_env_file_values(project)):
        if _is_selected(project, local) and not _is_deployed(project, local) and not keeps_setting(local.setting):
            _, name = split_variable_key(local.key)
            names_by_file[local.file].add(f"{name} (not set here)" if local.value is None else name)

    lines = [
        f"  {project.files.relative_name(file) if file else 'shell'}: {', '.join(sorted(names))}"
        for file, names in sorted(names_by_file.items())
        if not _is_committed(checkout, file)
    ]
    if not lines:
        return []
    reason = "has stored variables" if project.compose.variables.stored.values else "was deployed from another checkout"
    heading = f"Stack {project.name} {reason}, but these local values would change it:"
    remedy = "Store the stack's values with `shoal env set` or `shoal env import`, and remove the others."
    return [Finding("\n".join([heading, *lines, remedy]), Severity.NOTE, remedy=remedy)]


def _is_committed(checkout: Checkout, file: str) -> bool:
    return os.path.isfile(file) and (checkout.project.is_followed or checkout.files.at(file).is_committed)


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
