"""Finds the variables that a first deploy would leave at their defaults, although an imported env file has a value for them."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack
from common.compose.errors import ComposeError
from common.compose.import_choice import IMPORT_PROJECT
from common.compose.variables import is_project_key, split_variable_key
from common.composefile.interpolate import interpolate, referenced_variables
from common.composefile.load import MergedComposeFiles


def check_defaulted_variables(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    """An import from Compose is exempt, because it is compared with the running containers. So is a default that ran before `down`."""
    compose = checkout.project.compose
    imported = {key: value for key, value in compose.variables.stored.values.items() if not is_project_key(key)}
    if stack.revision or not imported or checkout.project.import_choice == IMPORT_PROJECT:
        return []

    settings = _index_settings(compose)
    names_by_file = defaultdict(list)
    for key, value in imported.items():
        file, name = split_variable_key(key)
        if name in compose.variables.stored.unset_at_removal:
            continue
        if name in settings and _is_unset(compose, name) and _would_change(compose, settings[name], name, value):
            names_by_file[file].append(name)
    return [_build_finding(checkout.project.name, file, names) for file, names in names_by_file.items()]


def _index_settings(compose: MergedComposeFiles) -> dict[str, list[Any]]:
    """Return the uninterpolated settings of the active objects, by the variables that they refer to."""
    source = compose.uninterpolated
    settings = [source.extension]
    for section, entries in compose.sections.items():
        for name in entries:
            entry = source.sections[section].get(name, {})
            settings.extend(value for key, value in entry.items() if key != "develop")  # which is not deployed

    index = defaultdict(list)
    for setting in settings:
        for name in referenced_variables(setting):
            index[name].append(setting)
    return index


def _is_unset(compose: MergedComposeFiles, name: str) -> bool:
    sources = (compose.env, *compose.variables.included.values())
    return name not in compose.variables.layers.stored and not any(source.get(name) for source in sources)


def _would_change(compose: MergedComposeFiles, settings: list[Any], name: str, value: str) -> bool:
    try:
        return bool(interpolate(settings, compose.env) != interpolate(settings, {**compose.env, name: value}))
    except ComposeError:  # a setting also requires a variable of an included project
        return True


def _build_finding(stack: str, file: str, names: list[str]) -> Finding:
    references = ", ".join(f"${{{name}}}" for name in names)
    reason = (
        f"{references} would be empty or get a default, although the imported {file} has another value: "
        "an env_file sets no variables in compose files."
    )
    remedy = f"Store the value for them too, as in `shoal env set .env:{names[0]} -p {stack}`."
    return Finding(f"{reason}\n{remedy}", Severity.STOP, remedy=remedy)
