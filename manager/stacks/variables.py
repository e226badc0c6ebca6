"""Reads and changes the stored variables of a stack."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from common.compose.variables import check_stored_variables
from common.errors import Conflict, InvalidArgument, NotFound
from common.ids import random_object_id
from common.model import StackSpec, StackVariables
from common.model.feature_gates import STACK_VARIABLES
from common.model.variables import StoredVariable, VariablesUpdate
from common.text.suggest import did_you_mean
from manager.stacks.revisions import find_stack
from manager.state.vault import Vault
from manager.store.base import Change, DeleteObject, PutObject, StoreView
from manager.validation.version_skew import check_managers_support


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
    return {variable.name: vault.unseal(record.id, variable.sealed).decode() for variable in record.variables}


def update_variables(stack: str, stored: Mapping[str, str], update: VariablesUpdate) -> dict[str, str]:
    """Return the variables after the update. Raises InvalidArgument, NotFound."""
    for name in update.unset:
        if name in update.values:
            raise InvalidArgument(f"variable {name!r} cannot be both set and unset")
        if name not in stored:
            raise NotFound(f"stack {stack} has no stored variable {name!r}{did_you_mean(name, stored)}")
    kept = {name: value for name, value in stored.items() if name not in update.unset}
    return kept | update.values


def store_variables(view: StoreView, stack: str, values: Mapping[str, str], vault: Vault, author: str) -> list[Change]:
    """Return the changes after which the stack has exactly these variables. Raises InvalidArgument, Conflict."""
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

    variables = {variable.name: variable for variable in record.variables}
    for name, value in values.items():
        if value != stored.get(name):
            sealed = vault.seal(record.id, value.encode())
            variables[name] = StoredVariable(name=name, sealed=sealed, author=author, at=view.now)
    return [PutObject(replace(record, variables=[variables[name] for name in sorted(values)]))]
