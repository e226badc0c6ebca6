"""Reads and changes the stored variables of a stack.

A preview inherits the variables of its group. Readers get the combined set, and only the preview's own variables are stored.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime

import msgspec
from msgspec.structs import replace

from common.compose.variables import (
    DOTENV,
    MAX_VARIABLES,
    check_env_file_name,
    check_stored_variables,
    check_variable,
    digest_value,
    find_variable_keys,
    is_variable_name,
    plain_key,
    project_variables,
    split_variable_key,
    variable_key,
    with_imported_file,
    with_plain_keys,
)
from common.errors import Conflict, InvalidArgument, NotFound, Unavailable, errors_of_field
from common.ids import random_object_id
from common.model import StackSpec, StackVariables
from common.model.variables import ExpressionHistory, StoredVariable, VariableScope, VariablesUpdate
from common.previews import PREVIEW_HOST_VARIABLE, preview_hostname
from common.text.suggest import did_you_mean
from manager.stacks.revisions import find_stack
from manager.stacks.variables.variable_references import check_expressions_size, without_variables
from manager.stacks.variables.variable_scope import find_scope_to_record
from manager.stacks.variables.variable_set import VariableSet, expand_values
from manager.state.previews.previews import find_group_of_stack, find_preview_group
from manager.state.vault import Vault
from manager.store.base import Change, DeleteObject, PutObject, StoreView


def find_stack_variables(view: StoreView, stack: str) -> StackVariables | None:
    """Return the stack's record, if any. Raises Conflict if another record's name differs only in case."""
    record = next(iter(view.find(StackVariables, "name", stack)), None)
    if record is not None and record.spec.name != stack:
        raise Conflict(f"stack {record.spec.name} has stored variables: stack names must differ by more than case")
    return record


def read_stored_variables(view: StoreView, stack: str, vault: Vault) -> dict[str, str]:
    if find_group_of_stack(view, stack):
        return {**read_variable_set(view, stack, vault).values}
    return _read_own_values(view, stack, vault)


def read_variable_set(view: StoreView, stack: str, vault: Vault) -> VariableSet:
    return _read_own_set(view, stack, vault).layer_over(read_inherited_variables(view, stack, vault))


def read_inherited_variables(view: StoreView, stack: str, vault: Vault) -> VariableSet:
    """Return what a preview inherits. A group gets a placeholder for the hostname, so that its env files can refer to it."""
    if group := find_group_of_stack(view, stack):
        host = VariableSet({PREVIEW_HOST_VARIABLE: preview_hostname(stack, group.spec.domain)})
        shared = _read_own_set(view, group.spec.name, vault)
        return shared.layer_over(host)
    if group := find_preview_group(view, stack):
        return VariableSet({PREVIEW_HOST_VARIABLE: f"NUMBER.{group.spec.domain}"})
    return VariableSet({})


def _read_own_values(view: StoreView, stack: str, vault: Vault) -> dict[str, str]:
    record = find_stack_variables(view, stack)
    return unseal_values(record, vault) if record else {}


def unseal_values(record: StackVariables, vault: Vault) -> dict[str, str]:
    return {each.key: vault.unseal(record.id, each.sealed).decode() for each in record.variables}


def _read_own_set(view: StoreView, stack: str, vault: Vault) -> VariableSet:
    histories = _read_histories(view, stack, vault)
    expressions = {key: history.current for key, history in histories.items() if history.current}
    record = find_stack_variables(view, stack)
    empty_files = tuple(record.empty_files) if record else ()
    return VariableSet(_read_own_values(view, stack, vault), expressions, empty_files)


def update_variables(stack: str, stored: VariableSet, update: VariablesUpdate) -> VariableSet:
    """Return the variables after the update. Raises InvalidArgument, NotFound."""
    removed = {}
    for name, key in find_variable_keys(stored.values, update.unset):
        if plain_key(key) in stored.inherited_keys:
            raise InvalidArgument(
                f"{stack} inherits {key}: give it another value with `shoal env set`, or unset it for the preview group"
            )
        if name in update.values:
            raise InvalidArgument(f"variable {name!r} cannot be both set and unset")
        if key not in stored.values:
            raise NotFound(f"stack {stack} has no stored variable {name!r}{did_you_mean(name, stored.values)}")
        removed[key] = stored.values[key]
    values = {key: value for key, value in stored.values.items() if key not in removed}
    expressions = without_variables(stored.expressions, with_plain_keys(removed))

    if update.file is None:
        named = [*find_variable_keys(stored.values, update.values, stored.empty_files)]
        _check_values(update.values)
        assigned = {key: name for name, key in named if not _follows_namesake(key, name, stored)}
        values |= {key: update.values[name] for key, name in assigned.items()}
    else:
        for name, value in update.values.items():
            check_variable(name, value)
        assigned = {variable_key(update.file, name): name for name in update.values}
        values = with_imported_file(values, update.file, update.values)
    check_stored_variables(values)  # bounds the work of the expansion

    for key, name in with_plain_keys(assigned).items():
        if key == PREVIEW_HOST_VARIABLE and key in stored.inherited_keys:
            raise InvalidArgument(
                f"{key} cannot be stored: it follows from the preview's number and the group's --domain"
            )
        expressions.pop(key, None)
        if name in update.expressions:
            expressions[key] = update.expressions[name]
    if update.expressions:
        check_expressions_size(expressions)
    expanded = expand_values(values, expressions, with_plain_keys(assigned))
    return stored._replace(
        values=expanded,
        expressions=expressions,
        empty_files=_add_empty_file(stored.empty_files, update),
        inherited_keys=stored.inherited_keys.difference(with_plain_keys(assigned)),
    )


def _check_values(values: Mapping[str, str]) -> None:
    """Attribute an invalid value to the field Set.NAME. An invalid name is not safe in a header."""
    for key, value in values.items():
        _, name = split_variable_key(key)
        with errors_of_field(f"Set.{name}" if is_variable_name(name) else "Set"):
            check_variable(name, value)


def _add_empty_file(files: Sequence[str], update: VariablesUpdate) -> Sequence[str]:
    if update.values or not update.file or update.file in files:
        return files
    check_env_file_name(update.file)
    if len(files) >= MAX_VARIABLES:
        raise InvalidArgument(f"a stack can store at most {MAX_VARIABLES} empty env files: use `required: false`")
    return (*files, update.file)


def store_variables(view: StoreView, stack: str, values: Mapping[str, str], vault: Vault, author: str) -> list[Change]:
    """Like store_variable_set(), for a rollback, which knows only values. Each gets back the expression and inputs that it had."""
    stored = read_variable_set(view, stack, vault)
    removed = {key: value for key, value in stored.values.items() if key not in values}
    restored = with_plain_keys({key: value for key, value in values.items() if value != stored.values.get(key)})

    expressions = {**stored.expressions}
    histories = _read_histories(view, stack, vault)
    pending = [*restored]
    while pending:
        key = pending.pop()
        history = histories.get(key)
        if history and history.former_digest == digest_value(stack, key, restored[key]):
            expressions.pop(key, None)
            if history.former:
                expressions[key] = history.former
            pending += history.former_inputs.keys() - restored.keys()
            restored = history.former_inputs | restored
    values = {key: restored.get(plain_key(key), value) for key, value in values.items()}
    expressions = without_variables(expressions, with_plain_keys(removed))

    others = {key: expression for key, expression in expressions.items() if key not in restored}
    variables = stored._replace(values=expand_values(values, others, restored), expressions=expressions)
    inherited = _find_inherited_after_restore(stored, restored, read_inherited_variables(view, stack, vault))
    return store_variable_set(view, stack, variables._replace(inherited_keys=inherited), vault, author)


def _find_inherited_after_restore(
    stored: VariableSet, restored: Mapping[str, str], base: VariableSet
) -> frozenset[str]:
    """A variable that returns to its group's value is inherited again. An inherited expression only follows its inputs."""
    shared = with_plain_keys(base.values)
    overridden = restored.keys() - stored.expressions.keys()
    reverted = {key for key, value in restored.items() if shared.get(key) == value}
    return (stored.inherited_keys - overridden) | reverted


def with_restorable_values(
    view: StoreView, stack: str, restored: Mapping[str, str], since: datetime, vault: Vault
) -> dict[str, str]:
    """Limit a preview's rollback to its own variables if its group has changed `since`, because it would copy the former values."""
    group = find_group_of_stack(view, stack)
    if group is None:
        return {**restored}

    current = read_variable_set(view, stack, vault)
    record = find_stack_variables(view, group.spec.name)
    if record is None or record.updated_at > since:
        own = current.without_inherited().values
        restored = {key: value for key, value in restored.items() if key in own}
    inherited = {key: value for key, value in current.values.items() if plain_key(key) in current.inherited_keys}
    host = {key: value for key, value in inherited.items() if key == PREVIEW_HOST_VARIABLE}
    return {**inherited, **restored, **host}


def store_variable_set(view: StoreView, stack: str, variables: VariableSet, vault: Vault, author: str) -> list[Change]:
    """Return the changes after which the stack has exactly these variables. Raises InvalidArgument, Conflict."""
    variables = variables.without_inherited()
    stored = _read_own_set(view, stack, vault)
    if variables == stored:
        return []
    check_stored_variables(variables.values)
    record = find_stack_variables(view, stack) or create_variables_record(view, stack)
    if not (variables.values or variables.empty_files or record.sealed_sources or record.removed_services):
        return [_clear_record(record)]

    old = stored._replace(values=with_plain_keys(stored.values))
    new = variables._replace(values=with_plain_keys(variables.values))
    entries = {each.key: each for each in record.variables}
    for key, value in variables.values.items():
        name = plain_key(key)
        if value != stored.values.get(key) or variables.expressions.get(name) != stored.expressions.get(name):
            history = _build_history(stack, name, old, new)
            entries[key] = StoredVariable(
                name=name,
                file="" if name == key else DOTENV,
                sealed=vault.seal(record.id, value.encode()),
                sealed_expressions=vault.seal(record.id, msgspec.json.encode(history)) if history else b"",
                author=author,
                at=view.now,
            )
    scope = find_scope_to_record(view, record, vault)
    kept = [entries[key] for key in sorted(variables.values)]
    return [PutObject(replace(record, variables=kept, scope=scope, empty_files=[*variables.empty_files]))]


def _clear_record(record: StackVariables) -> Change:
    cleared = replace(
        record, variables=[], empty_files=[], scope=VariableScope(), unapproved_user=None, unset_at_removal=[]
    )
    return DeleteObject(record) if cleared.is_empty else PutObject(cleared)


def _follows_namesake(key: str, name: str, stored: VariableSet) -> bool:
    """Return whether a file passes a project variable on, as in KEY=${KEY}. Setting KEY keeps that reference."""
    expression = stored.expressions.get(plain_key(key))
    return (
        expression is not None and name in expression.references.values() and name in project_variables(stored.values)
    )


def create_variables_record(view: StoreView, stack: str) -> StackVariables:
    find_stack(view, stack)  # rejects a name that differs from a stack's only in case
    return StackVariables(id=random_object_id(), spec=StackSpec(name=stack), scope=VariableScope())


def _read_histories(view: StoreView, stack: str, vault: Vault) -> dict[str, ExpressionHistory]:
    record = find_stack_variables(view, stack)
    if record is None:
        return {}
    histories = {}
    for variable in record.variables:
        if variable.sealed_expressions:
            with suppress(Unavailable):  # an older leader rotated the key without them
                encoded = vault.unseal(record.id, variable.sealed_expressions)
                histories[plain_key(variable.key)] = msgspec.json.decode(encoded, type=ExpressionHistory)
    return histories


def _build_history(stack: str, key: str, old: VariableSet, new: VariableSet) -> ExpressionHistory | None:
    """All keys are plain. Only inputs that are part of the former value are kept, which bounds their size."""
    former = old.expressions.get(key)
    current = new.expressions.get(key)
    if not former and not current:
        return None
    if key not in old.values or old.values[key] == new.values[key]:
        return ExpressionHistory(current=current)

    referenced = former.references.values() if former else ()
    inputs = {each: old.values[each] for each in referenced if each in old.values}
    return ExpressionHistory(
        current=current,
        former=former,
        former_digest=digest_value(stack, key, old.values[key]),
        former_inputs={
            each: value for each, value in inputs.items() if value != new.values.get(each) and value in old.values[key]
        },
    )
