"""Finds the variables that would get one value from an --env-file, and another from the imported copy of the same file."""

from __future__ import annotations

import shlex

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.settings import Setting
from cli.stack.checks.finding import Finding, Severity
from cli.stack.checks.guard.last_deploy import LastDeploy
from cli.stack.checks.guard.stored_values import find_overridden_stored_values
from cli.stack.deployed.stack import DeployedStack
from common.composefile.env_files import find_env_files
from common.composefile.project_variables import env_file_name
from common.composefile.variable_uses import find_variable_uses


def check_split_variables(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    """A database would otherwise get another password than its clients. Raises ComposeError."""
    compose = checkout.project.compose
    layers = compose.variables.layers
    if not layers.env_files:
        return []

    used = {name for use in find_variable_uses(compose) for name in use.names} - layers.shell.keys()
    last = LastDeploy(checkout, stack)
    used -= {change.variable for change in find_overridden_stored_values(checkout, last)}  # which the guard reports
    suppliers: dict[str, str] = {}
    for path, provided in compose.variables.files.items():
        suppliers |= dict.fromkeys(used.intersection(provided), env_file_name(path, compose.directory))
    files = (file for service in compose["services"] for file in find_env_files(service, compose))
    imported = {file.name: file.stored for file in files if file.is_imported}

    findings = []
    for file, stored in imported.items():
        names = [name for name in stored if suppliers.get(name) == file and layers.env_files[name] != stored[name]]
        names = [name for name in names if not _is_deployed(checkout, last, file, name)]
        if names:
            findings.append(_build_finding(checkout.project.name, file, names))
    return findings


def _is_deployed(checkout: Checkout, last: LastDeploy, file: str, name: str) -> bool:
    """Return whether the stack already runs with both values."""
    compose = checkout.project.compose
    readers = (key for key in compose["services"] if any(each.name == file for each in find_env_files(key, compose)))
    settings = (Setting(f"services.{key}", f"environment.{name}") for key in readers)
    return last.has_value(name) and all(map(last.changes.keeps, settings))


def _build_finding(stack: str, file: str, names: list[str]) -> Finding:
    reason = f"{', '.join(names)} would have two values: compose files read the local {file}, and env_file reads the imported one."
    remedy = (
        f"Update the file from `shoal env ls -p {stack} --show-values`, "
        f"or store its values with `shoal env import -p {stack} {shlex.quote(file)}`."
    )
    return Finding(f"{reason}\n{remedy}", Severity.STOP, remedy=remedy)
