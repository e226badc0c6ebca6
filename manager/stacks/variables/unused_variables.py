"""Finds the stored variables that reach no service."""

from __future__ import annotations

from common.compose.variables import DOTENV, UnusedVariables, plain_key, split_variable_key, variable_key
from common.model import Deployment
from manager.stacks.revisions import find_stack, unseal_templates
from manager.stacks.variables.variable_references import with_referenced_keys
from manager.stacks.variables.variable_scope import find_variable_scope, with_current_scope
from manager.stacks.variables.variable_set import VariableSet
from manager.stacks.variables.variable_templates import find_stored_values, with_stored_values
from manager.stacks.variables.variables import read_variable_set
from manager.state.vault import Vault
from manager.store.base import StoreView


def find_unused_variables(deployment: Deployment, variables: VariableSet) -> UnusedVariables:
    if not deployment.templates:  # `stack deploy` and version 0.2.0 record no uses
        return UnusedVariables()
    current = [with_stored_values(template, variables.values) for template in deployment.templates.values()]
    direct = {key for template in current for key in find_stored_values(template)}
    interpolated = {name for template in current for name in template.values}
    named_files = deployment.origin.files if deployment.origin else ()  # including those of --env-file
    direct.update(variable_key(file, name) for file in named_files for name in interpolated)
    used = with_referenced_keys(direct, variables.expressions) | variables.inherited_keys

    keys = [key for key in variables.values if plain_key(key) not in used and not _is_compose_setting(key)]
    files = [file for template in current for file in template.files if file.name != DOTENV]
    return UnusedVariables(sorted(keys), {file.name: file.imported for file in files})


def find_unused_in_stack(view: StoreView, name: str, vault: Vault) -> UnusedVariables:
    """Return the variables that another deploy of the current revision would not use."""
    stack = find_stack(view, name)
    if stack is None:
        return UnusedVariables()
    variables = read_variable_set(view, name, vault)
    deployed = Deployment(
        project={}, origin=stack.origin, templates=unseal_templates(stack, stack.current_revision, vault)
    )
    deployed = with_current_scope(deployed, find_variable_scope(view, name, vault), variables.values)
    return find_unused_variables(deployed, variables)


def describe_unused_at_first_deploy(view: StoreView, name: str, deployment: Deployment, vault: Vault) -> list[str]:
    """Return notes for the plan. Once a stack is deployed, `shoal env` reports each variable as it is stored."""
    stack = find_stack(view, name)
    if deployment.only or (stack and stack.revisions):
        return []
    return find_unused_variables(deployment, read_variable_set(view, name, vault)).describe()


def _is_compose_setting(key: str) -> bool:
    _, name = split_variable_key(key)
    return name.startswith("COMPOSE_")
