"""Carries a stack's current stored values into an earlier release, so that rolling back code restores no revoked credential."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from msgspec.structs import replace

from common.compose.errors import ComposeError
from common.compose.spelling import with_current_key_names, with_legacy_key_names
from common.compose.variables import COMMIT_VARIABLE, ENV_FILE_USE, UNTRACED_USE, split_variable_key
from common.composefile.budget import ComposeExpansionBudget
from common.model import Deployment
from common.model.stack import VariableTemplate
from manager.stacks.variables.variable_templates import (
    CheckoutRequired,
    TemplateChange,
    find_stored_values,
    find_used_values,
    with_stored_values,
)

# A variable in another place that needs the project's files, such as an image or a mount, is part of the release.
_ROTATABLE_PLACES = (".env_file", ".build", ENV_FILE_USE, UNTRACED_USE)
_SETTINGS_WITH_VALUES = ("environment", "command", "entrypoint", "healthcheck")


class Rotation(NamedTuple):
    key: str
    old: str
    new: str


def find_rotations(templates: Collection[VariableTemplate], values: Mapping[str, str]) -> list[Rotation]:
    """Return the variables that were deployed with other values than `values`, except those that select the release."""
    pinned = find_release_variables(templates)
    used = {pair for template in templates for pair in find_used_values(template).items()}
    return sorted(
        Rotation(key, old, values[key]) for key, old in used if key not in pinned and values.get(key, old) != old
    )


def describe_restored_values(names: Iterable[str]) -> str:
    return f"this restores the earlier values of {', '.join(names)}, which may have been revoked"


def find_release_variables(templates: Iterable[VariableTemplate]) -> set[str]:
    uses = (use for each in templates for use in each.fixed.items())
    return {COMMIT_VARIABLE, *(name for name, place in uses if not place.endswith(_ROTATABLE_PLACES))}


def with_rotated_values(target: Deployment, current: Deployment, values: Mapping[str, str]) -> Deployment:
    """Return an earlier deployment with these stored values. It keeps the variables that were removed since, which it may need."""
    pinned = find_release_variables(target.templates.values())
    values = {key: value for key, value in values.items() if key not in pinned}
    project = {section: {**entries} for section, entries in with_current_key_names(target.project).items()}
    contents = {**target.contents}
    templates = {}
    budget = ComposeExpansionBudget()
    for where, old in target.templates.items():
        new = templates[where] = with_stored_values(old, find_stored_values(old) | values)
        section, _, key = where.partition(".")
        if old == new or key not in project.get(section, ()):
            continue
        with suppress(
            CheckoutRequired, ComposeError
        ):  # the comparison below covers values that pass through other files
            change = TemplateChange(where, replace(old, fixed={}), new, budget)
            project[section][key] = change.update_definition(project[section][key])
            if where in contents:
                contents[where] = change.update_content(project[section][key], contents[where])

    rotations = find_rotations(target.templates.values(), values)
    for key in project["services"].keys() & current.project["services"].keys():
        supplied = find_supplied_names(current.templates.get(f"services.{key}"), values)
        project["services"][key] = _carry_settings(
            project["services"][key], current.project["services"][key], rotations, supplied
        )
    interpolated = {where for where, template in templates.items() if template.settings}
    for where in contents.keys() - interpolated:  # it came from a file, or from a release without templates
        if where.startswith("secrets.") and current.templates.get(where, VariableTemplate()).stored:
            contents[where] = current.contents.get(where, contents[where])

    if project == with_current_key_names(target.project):
        return replace(target, contents=contents, templates=templates)
    return replace(target, project=with_legacy_key_names(project), contents=contents, templates=templates)


def with_untracked_secrets(target: Deployment, current: Deployment) -> Deployment:
    """Return an earlier deployment with the current data of the secrets whose files are not in Git."""
    kept = {where: each for where, each in current.templates.items() if each.untracked and where in target.contents}
    contents = {where: data for where, data in current.contents.items() if where in kept}
    return replace(target, contents=target.contents | contents, templates=target.templates | kept)


def with_kept_values(target: Deployment, current: Deployment) -> Deployment:
    """Return what a service runs after manager/stacks/rollbacks/rotated_service.py has adapted its rollback from `current` to `target`."""
    known = {key for each in target.templates.values() for key in (*each.values, *find_used_values(each))}
    stored = (pair for each in current.templates.values() for pair in find_stored_values(each).items())
    values = {key: value for key, value in stored if key in known}
    return with_untracked_secrets(with_rotated_values(target, current, values), current)


def find_supplied_names(template: VariableTemplate | None, values: Mapping[str, str]) -> set[tuple[str, str]]:
    """Return the names and values of the stored variables that a service uses, if they are among `values`."""
    stored = find_stored_values(template) if template else {}
    return {(split_variable_key(key)[1], value) for key, value in stored.items() if values.get(key) == value}


def _carry_settings(
    old: dict[str, Any],
    current: Mapping[str, Any],
    rotations: Collection[Rotation],
    supplied: Collection[tuple[str, str]],
) -> dict[str, Any]:
    """Take over the settings of a service that differ only by rotated values, and the variables that the cluster now supplies."""
    carried = {**old}
    for key in old.keys() & _SETTINGS_WITH_VALUES:
        carried[key] = carry_rotations(old[key], current.get(key), rotations)
    if isinstance(old.get("environment"), dict) and isinstance(current.get("environment"), dict):
        for name, value in supplied:
            if name in old["environment"] and current["environment"].get(name) == value:
                carried["environment"][name] = value
    return carried


def carry_rotations(old: Any, current: Any, rotations: Collection[Rotation]) -> Any:
    """Replace old values in a setting wherever `current` confirms the result, because a value can also occur by chance."""
    if isinstance(old, dict) and isinstance(current, dict):
        return {key: carry_rotations(value, current.get(key), rotations) for key, value in old.items()}
    if isinstance(old, list) and isinstance(current, list):
        return [carry_rotations(item, current, rotations) for item in old]

    candidates = current if isinstance(current, list) else [current]
    if not isinstance(old, str) or old in candidates:
        return old
    for rotation in rotations:
        if rotation.old:
            old = _carry_rotation(old, [each for each in candidates if isinstance(each, str)], rotation)
    return old


def _carry_rotation(text: str, candidates: Collection[str], rotation: Rotation) -> str:
    """Replace each occurrence of the old value if a candidate has the new one between the same two characters."""
    framed = f"\0{text}\0"

    def choose(match: re.Match[str]) -> str:
        before = framed[match.start() - 1]
        after = framed[match.end()]
        is_whole = not before.isalnum() and not after.isalnum()
        is_confirmed = any(f"{before}{rotation.new}{after}" in f"\0{each}\0" for each in candidates)
        is_exact = text.replace(rotation.old, rotation.new) in candidates
        return rotation.new if is_exact or (is_whole and is_confirmed) else rotation.old

    return re.sub(re.escape(rotation.old), choose, framed)[1:-1]
