"""Reads and changes the stored variables of a stack."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from common.compose.variables import (
    DOTENV,
    check_stored_variables,
    check_variable,
    find_variable_keys,
    is_project_key,
    plain_key,
    project_variables,
    variable_key,
    with_imported_file,
)
from common.errors import Conflict, InvalidArgument, NotFound
from common.ids import random_object_id
from common.model import StackSpec, StackVariables
from common.model.feature_gates import ENV_FILES, STACK_VARIABLES
from common.model.variables import StoredVariable, VariablesUpdate
from common.text.suggest import did_you_mean
from manager.stacks.revisions import find_stack
from manager.state.vault import Vault
from manager.store.base import Change, DeleteObject, PutObject, StoreView
from manager.validation.version_skew import check_managers_support, find_outdated_manager


def find_stack_variables(view: StoreView, stack: str) -> StackVariables | None:
    """Return the stack's record, if any. Raises Conflict if another record's name differs only in case."""
    record = next(iter(view.find(StackVariables, "name", stack)), None)
    if record is not None and record.spec.name != stack:
        raise Conflict(f"stack {record.spec.name} has stored variables: stack names must differ by more than case")
    return record


def read_stored_variables(view: StoreView, stack: str, vault: Vault) -> dict[str, str]:
    record = find_stack_variables(view, stack)
    if record is None:
        return {}
    return {
        variable_key(each.file, each.name): vault.unseal(record.id, each.sealed).decode() for each in record.variables
    }


def update_variables(stack: str, stored: Mapping[str, str], update: VariablesUpdate) -> dict[str, str]:
    """Return the variables after the update. Raises InvalidArgument, NotFound."""
    updated = {**stored}
    for name, key in find_variable_keys(stored, update.unset):
        if name in update.values:
            raise InvalidArgument(f"variable {name!r} cannot be both set and unset")
        if key not in stored:
            raise NotFound(f"stack {stack} has no stored variable {name!r}{did_you_mean(name, stored)}")
        updated.pop(key, None)

    if update.file is not None:
        for name, value in update.values.items():
            check_variable(name, value)
        return with_imported_file(updated, update.file, update.values)
    return updated | {key: update.values[name] for name, key in find_variable_keys(stored, update.values)}


def store_variables(view: StoreView, stack: str, values: Mapping[str, str], vault: Vault, author: str) -> list[Change]:
    """Return the changes after which the stack has exactly these variables. Raises InvalidArgument, Conflict."""
    if not all(map(is_project_key, values)):
        check_managers_support(view, ENV_FILES, "importing the env files of services")
    elif find_outdated_manager(view, ENV_FILES):
        values = project_variables(values)

    stored = read_stored_variables(view, stack, vault)
    if values == stored:
        return []
    check_stored_variables(values)
    record = find_stack_variables(view, stack)
    if record is None:
        check_managers_support(view, STACK_VARIABLES, "stored variables")
        find_stack(view, stack)  # rejects a name that differs from a stack's only in case
        record = StackVariables(id=random_object_id(), spec=StackSpec(name=stack))
    if not values:
        return [DeleteObject(record)]

    variables = {variable_key(each.file, each.name): each for each in record.variables}
    for key, value in values.items():
        if value != stored.get(key):
            name = plain_key(key)
            file = "" if name == key else DOTENV
            sealed = vault.seal(record.id, value.encode())
            variables[key] = StoredVariable(name=name, file=file, sealed=sealed, author=author, at=view.now)
    return [PutObject(replace(record, variables=[variables[key] for key in sorted(values)]))]
