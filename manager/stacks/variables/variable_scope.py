"""Decides which services get a stack's project variables in place of a missing env file.

Version 0.3.0 imported every file into the project variables, and its clients supply them for every missing file. Only a revision shows
that a stack relies on this, so the scope is recorded with the variables before they change and before that evidence is lost.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from common.compose.variables import DOTENV, project_variables, split_variable_key
from common.model import Deployment, Stack, StackVariables
from common.model.stack import VariableTemplate
from common.model.variables import VariableScope
from manager.stacks.revisions import find_stack, unseal_templates
from manager.state.vault import Vault
from manager.store.base import Change, PutObject, StoreView


def find_variable_scope(view: StoreView, name: str, vault: Vault) -> VariableScope:
    record = find_variables_record(view, name)
    if record is None:
        return VariableScope()
    # Without a revision, variables that belong to no file can be the only copy of one.
    has_files = any(split_variable_key(variable.key)[0] for variable in record.variables)
    return find_scope_to_record(view, record, vault) or VariableScope(is_shared=not has_files)


def find_scope_to_record(view: StoreView, record: StackVariables, vault: Vault) -> VariableScope | None:
    """Return None for the variables of an earlier release while their stack is not deployed."""
    if not record.variables:
        return VariableScope()
    stack = find_stack(view, record.spec.name)
    if stack is None or not stack.revisions:
        return record.scope
    return _read_deployed_scope(stack, record, vault)


def record_variable_scope(view: StoreView, name: str, vault: Vault) -> list[Change]:
    """Return the changes after which the scope no longer depends on the stack's revisions."""
    record = find_variables_record(view, name)
    if record is None:
        return []
    scope = find_scope_to_record(view, record, vault)
    return [] if scope == record.scope else [PutObject(replace(record, scope=scope))]


def record_shared_scope(view: StoreView, name: str, vault: Vault) -> list[Change]:
    """Like record_variable_scope(), for a deploy without a checkout, whose revision may name no env files."""
    is_shared = find_variable_scope(view, name, vault).is_shared
    return record_variable_scope(view, name, vault) if is_shared else []


def list_inherited_names(scope: VariableScope, service: str, shared: Collection[str]) -> list[str]:
    """Return those of the project variables that the service gets in place of a missing env file."""
    if service not in scope.withheld:
        return []
    return sorted({*shared} - {*scope.withheld[service]})


def with_current_scope(deployment: Deployment, scope: VariableScope, stored: Mapping[str, str]) -> Deployment:
    """Return the deployment with templates that also admit the variables that were added since."""
    shared = project_variables(stored)
    templates = {**deployment.templates}
    for where, template in deployment.templates.items():
        if template.inherited:
            names = list_inherited_names(scope, where.removeprefix("services."), shared)
            templates[where] = replace(template, inherited=sorted({*template.inherited, *names} & shared.keys()))
    return replace(deployment, templates=templates)


def find_variables_record(view: StoreView, name: str) -> StackVariables | None:
    return next((record for record in view.find(StackVariables, "name", name) if record.spec.name == name), None)


def _read_deployed_scope(stack: Stack, record: StackVariables, vault: Vault) -> VariableScope:
    """Add the services that the recorded scope lacks, so that each keeps exactly the variables that it has."""
    shared = {*project_variables({variable.key: "" for variable in record.variables})}
    templates = unseal_templates(stack, stack.current_revision, vault)
    if record.scope and not templates:  # `stack deploy` ignores stored variables
        return record.scope

    recorded = record.scope or VariableScope()
    withheld = {**recorded.withheld}
    excluded = [*recorded.excluded]
    for key in stack.current_revision.project.get("services", {}):
        if key in withheld or key in excluded:
            continue
        template = templates.get(f"services.{key}", VariableTemplate())
        supplied = shared.intersection(_list_supplied_names(stack, key, template, shared))
        if supplied:
            withheld[key] = sorted(shared - supplied)
        else:
            excluded.append(key)
    return VariableScope(is_shared=True, withheld=withheld, excluded=excluded) if withheld else VariableScope()


def _list_supplied_names(
    stack: Stack, service: str, template: VariableTemplate, shared: Collection[str]
) -> Collection[str]:
    if template.inherited is not None:
        return template.inherited
    if None in template.env_files:
        return shared

    read_files = stack.origin.env_files if stack.origin else None
    if read_files is not None and read_files.keys() <= {DOTENV}:
        return ()
    return stack.current_revision.project["services"][service].get("environment") or ()
