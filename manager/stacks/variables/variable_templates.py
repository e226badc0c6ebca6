"""Re-evaluates the settings of a deployed object with other variables. common/composefile/templates.py records the templates.

A setting changes only if its template reproduces the deployed value from the old variables. Anything else needs the project's files.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from msgspec.structs import replace

from common.compose.errors import ComposeError
from common.compose.values import as_key_value_map, as_labels, as_str
from common.compose.variables import (
    DOTENV,
    LOCAL_ONLY_VARIABLES,
    plain_key,
    project_variables,
    supply_env_file,
    variable_key,
    variables_of_file,
)
from common.composefile.budget import ComposeExpansionBudget
from common.composefile.commands import normalize_command
from common.composefile.interpolate import interpolate, referenced_variables
from common.errors import Conflict
from common.model.stack import EnvFileTemplate, VariableTemplate
from common.reasons import ErrorCode

_ABSENT = object()


class CheckoutRequired(Conflict):
    def __init__(self, reason: str) -> None:
        super().__init__(
            f"{reason}: store the variables without --apply, and deploy the project with `shoal up` or `shoal stack sync`",
            code=ErrorCode.CHECKOUT_REQUIRED,
        )


def find_differences(old: Mapping[str, str | None], new: Mapping[str, str | None]) -> set[str]:
    return {name for name in {*old, *new} if old.get(name) != new.get(name)}


def find_stored_values(template: VariableTemplate) -> dict[str, str]:
    """Return the stored values that the object was deployed with. Project variables have plain keys."""
    values = {**template.stored}
    for file in template.files:
        values |= {_stored_value_key(file, name): value for name, value in file.stored.items()}
    return values


def find_used_values(template: VariableTemplate) -> dict[str, str]:
    """Like find_stored_values(), but with the values from a checkout or a shell."""
    values = {name: value for file in template.env_files for name, value in (file or {}).items()}
    for file in template.files:
        values |= {plain_key(variable_key(file.name, name)): value for name, value in (file.local or {}).items()}
    interpolated = {name: value for name, value in template.values.items() if value is not None}
    return values | find_stored_values(template) | interpolated


def _stored_value_key(file: EnvFileTemplate, name: str) -> str:
    return variable_key(file.name, name) if file.imported and file.name != DOTENV else name


def effective_values(template: VariableTemplate) -> dict[str, str | None]:
    return {**merge_env_files(template), **template.values}


def with_stored_values(template: VariableTemplate, stored: Mapping[str, str]) -> VariableTemplate:
    """Return the template with these stored variables. One that was set since the deploy also replaces a value from its shell."""
    shared = project_variables(stored)
    used = {name: value for name, value in shared.items() if name in template.values or template.env_files}
    values = {**template.values}
    for name in find_differences(template.stored, used) & values.keys():
        if name in used:
            values[name] = used[name]
        elif values[name] == template.stored[name]:
            values[name] = template.defaults.get(name)
    files = [_with_stored_file(file, stored, template.inherited or ()) for file in template.files]
    return replace(template, values=values, stored=used, files=files)


def _with_stored_file(file: EnvFileTemplate, stored: Mapping[str, str], inherited: Collection[str]) -> EnvFileTemplate:
    is_imported = bool(variables_of_file(stored, file.name))
    supplied = supply_env_file(stored, file.name, inherited if file.local is None else ())
    local = file.local
    if is_imported:
        local = {name: value for name, value in (local or {}).items() if name in LOCAL_ONLY_VARIABLES} or None
    return replace(file, local=local, stored=supplied, imported=is_imported)


class TemplateChange:
    """Moves the object at `where`, such as "services.web", from one template to another. Raises CheckoutRequired, ComposeError."""

    def __init__(
        self, where: str, old: VariableTemplate, new: VariableTemplate, budget: ComposeExpansionBudget
    ) -> None:
        self._where = where
        self._old = old
        self._new = new
        self._budget = budget
        self._changed = find_differences(old.values, new.values)
        if fixed := self._changed & old.fixed.keys():
            raise CheckoutRequired(f"{min(fixed)} is used in {old.fixed[min(fixed)]}, which needs the project's files")

    def update_definition(self, deployed: dict[str, Any]) -> dict[str, Any]:
        updated = {**deployed}
        for key, source in self._old.settings.items():
            if key == "environment" or self._changed & referenced_variables(source):
                where = f"{self._where}.{key}"
                try:
                    old = evaluate_setting(self._old, self._where, key, self._budget)
                except ComposeError:  # an included project has its own variables
                    raise CheckoutRequired(f"{where} needs the project's files") from None
                new = evaluate_setting(self._new, self._where, key, self._budget)
                updated[key] = carry_change(deployed.get(key), old, new, where)
        return updated

    def update_content(self, definition: Mapping[str, Any], deployed: bytes) -> bytes:
        """Return the data of a secret or config, given its updated definition."""
        if not self._changed:
            return deployed
        if definition.get("content") is not None:
            return as_str(definition["content"], self._where).encode()
        name = as_str(definition.get("environment"), self._where)
        value = self._new.values.get(name)
        if value is None:
            raise ComposeError(self._where, f"the variable {name} is not set")
        return value.encode()


def evaluate_setting(template: VariableTemplate, owner: str, key: str, budget: ComposeExpansionBudget) -> Any:
    where = f"{owner}.{key}"
    env = {name: value for name, value in template.values.items() if value is not None}
    value = interpolate(template.settings[key], env, where, budget=budget)
    if key in ("command", "entrypoint") and isinstance(value, str):
        return normalize_command(value, where, compose_mode=True)
    if key != "environment" or not where.startswith("services."):
        return value

    inline = as_key_value_map(value, where)
    inherited = {name: env.get(name) for name, text in inline.items() if text is None}
    environment = {**merge_env_files(template), **inline, **inherited}
    budget.add_characters(sum(len(text or "") for text in environment.values()), where)
    return environment


def merge_env_files(template: VariableTemplate) -> dict[str, str]:
    merged: dict[str, str] = {}
    for values in template.env_files:
        merged |= template.stored if values is None else values
    for file in template.files:
        merged |= (file.local or {}) | file.stored
    return merged


def carry_change(deployed: Any, old: Any, new: Any, where: str) -> Any:
    """Return `deployed` with the difference between `old` and `new`, keeping what normalization has added."""
    if old == new:
        return deployed
    if deployed == old:
        return new
    if where.endswith(".labels") and isinstance(deployed, dict):
        old = as_labels(old, where)
        new = as_labels(new, where)
    if not all(isinstance(each, dict) for each in (deployed, old, new)):
        raise CheckoutRequired(f"{where} also depends on another file or a flag")

    merged = {}
    for key in {**deployed, **old, **new}:
        value = carry_change(deployed.get(key, _ABSENT), old.get(key, _ABSENT), new.get(key, _ABSENT), f"{where}.{key}")
        if value is not _ABSENT:
            merged[key] = value
    return merged
