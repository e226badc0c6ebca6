"""Turns a revision back into a project with `${NAME}` references and env files, so that an edit keeps its variables attached."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from msgspec.structs import replace

from common.compose.errors import ComposeError
from common.compose.spelling import with_current_key_names, with_current_names
from common.compose.values import as_key_value_map
from common.composefile.budget import ComposeExpansionBudget
from common.composefile.interpolate import escape_dollars, referenced_variables
from common.model import Revision
from common.model.stack import EnvFileTemplate, VariableTemplate
from common.protocol.editable_revision import EditableRevision
from manager.stacks.variables.variable_templates import (
    CheckoutRequired,
    carry_change,
    evaluate_setting,
    merge_env_files,
)


def describe_editable_revision(revision: Revision, templates: Mapping[str, VariableTemplate]) -> EditableRevision:
    project = escape_dollars(with_current_key_names(revision.project))  # the form of the templates
    defaults, overrides = _find_checkout_values(templates.values())
    budget = ComposeExpansionBudget()
    completed = {**templates}
    env_files = {}
    for where, template in templates.items():
        section, _, key = where.partition(".")
        definition = project.get(section, {}).get(key)
        if definition is None:
            continue

        # After a partial deploy, services can disagree about a value, which one file cannot express.
        values = template.values | defaults | template.stored | overrides
        fixed = _restore_references(definition, replace(template, values=values), where, budget)
        completed[where] = replace(template, fixed=fixed | template.fixed)
        if "env_file" in definition:
            env_files[key] = {file.name: file.local for file in template.files}
    return EditableRevision(
        project=with_current_names(project),
        defaults=defaults,
        overrides=overrides,
        env_files=env_files,
        templates=completed,
    )


def _find_checkout_values(templates: Collection[VariableTemplate]) -> tuple[dict[str, str], dict[str, str]]:
    defaults = {name: value for template in templates for name, value in template.defaults.items()}
    overrides = {}
    for template in templates:
        for name, value in template.values.items():
            if value is None:
                continue
            if name in template.fixed or template.stored.get(name, value) != value:
                overrides[name] = value
            elif name not in template.stored:
                defaults[name] = value
    return defaults, overrides


def _restore_references(
    definition: dict[str, Any], template: VariableTemplate, where: str, budget: ComposeExpansionBudget
) -> dict[str, str]:
    """Replace each setting of `definition` with its source, if that reproduces it. Return where the others use variables."""
    fixed: dict[str, str] = {}
    for key, setting in template.settings.items():
        place = f"{where}.{key}"
        try:
            evaluated = escape_dollars(evaluate_setting(template, where, key, budget))
            if key == "environment" and where.startswith("services."):
                fixed |= dict.fromkeys(_restore_environment(definition, template, evaluated), place)
            else:
                definition[key] = carry_change(definition.get(key), evaluated, setting, place)
        except (CheckoutRequired, ComposeError):
            fixed |= dict.fromkeys(referenced_variables(setting), place)
    return fixed


def _restore_environment(service: dict[str, Any], template: VariableTemplate, evaluated: dict[str, Any]) -> set[str]:
    """Restore `environment` and `env_file`. Return the variables of the entries that have to keep their deployed value."""
    inline = _unnamed_file_entries(template) | as_key_value_map(template.settings["environment"], "environment")
    from_files = merge_env_files(template)
    fixed = referenced_variables([*inline])  # a map cannot have references in its keys
    entries = {}
    for name, value in (service.pop("environment", None) or {}).items():
        if evaluated.get(name) != value:
            entries[name] = value
            fixed |= referenced_variables(inline.get(name)) or {name}
        elif name in inline or name not in from_files:
            entries[name] = inline.get(name, value)

    if entries:
        service["environment"] = entries
    if template.files:
        service["env_file"] = [*map(_env_file_entry, template.files)]
    return fixed


def _unnamed_file_entries(template: VariableTemplate) -> dict[str, str | None]:
    """Version 0.3.0 recorded no names of env files, so their variables become entries. One without a value gets the stored one."""
    values = merge_env_files(replace(template, files=[]))
    return {
        name: None if template.stored.get(name) == value else escape_dollars(value) for name, value in values.items()
    }


def _env_file_entry(file: EnvFileTemplate) -> object:
    is_missing = file.local is None and not file.stored
    return escape_dollars({"path": file.name, "required": False} if is_missing else file.name)
