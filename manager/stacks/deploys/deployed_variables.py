"""Describes a stack's variables for a client that is about to load its project."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator

from common.compose.variables import StoredVariables, digest_value, project_variables, split_variable_key, variable_key
from common.errors import Conflict
from common.model import Deployment
from common.model.stack import VariableTemplate
from manager.stacks.checkouts.deployed_sources import describe_sources
from manager.stacks.checkouts.former_sources import find_former_sources
from manager.stacks.deploys.stale_deploy import identify_revision
from manager.stacks.paths.checked_paths import read_checked_paths
from manager.stacks.revisions import find_stack, unseal_templates
from manager.stacks.strict import is_stack_strict
from manager.stacks.variables.variable_scope import find_variable_scope, find_variables_record, list_inherited_names
from manager.stacks.variables.variables import read_stored_variables, read_variable_set
from manager.state.previews.previews import find_group_of_stack, find_preview, find_preview_group
from manager.state.vault import Vault
from manager.store.base import StoreView


def describe_stored_variables(view: StoreView, name: str, vault: Vault) -> StoredVariables:
    variables = read_variable_set(view, name, vault)
    scope = find_variable_scope(view, name, vault)
    services = [*scope.withheld, *scope.excluded]
    templates = {}
    if stack := find_stack(view, name):
        services += stack.current_revision.project.get("services", {})
        templates = unseal_templates(stack, stack.current_revision, vault)

    record = find_variables_record(view, name)
    shared = project_variables(variables.values)
    inherited = {service: list_inherited_names(scope, service, shared) for service in services}
    references = {key: [*expression.references.values()] for key, expression in variables.expressions.items()}
    group = find_group_of_stack(view, name)
    preview = find_preview(view, name)
    return StoredVariables(
        variables.values,
        inherited=inherited,
        local_digests=_digest_local_values(name, templates.values()),
        deployed={key: describe_sources(template) for key, template in templates.items()},
        former=find_former_sources(view, name, vault),
        unset_at_removal=record.unset_at_removal if record else (),
        shared_with=[*scope.withheld] if scope.is_shared else None,
        references=references,
        empty_files=variables.empty_files,
        revision_id=identify_revision(stack),
        preview_group=group.spec.name if group else "",
        is_preview_group=find_preview_group(view, name) is not None,
        is_preview_removing=preview is not None and preview.pending_delete,
        is_strict=is_stack_strict(view, name),
        checked_paths=read_checked_paths(view, name),
    )


def check_client_read_env_files(view: StoreView, name: str, deployment: Deployment, vault: Vault) -> None:
    """Raise Conflict if a client of 0.3.0, which reads only the project variables, would deploy without a file's values."""
    services = (template for where, template in deployment.templates.items() if where.startswith("services."))
    if all(template.inherited is not None for template in services):
        return

    stored = read_stored_variables(view, name, vault)
    shared = project_variables(stored)
    for key, value in stored.items():
        file, variable = split_variable_key(key)
        if shared.get(variable) != value:
            raise Conflict(
                f"stack {name} has separate variables for {file}, which this client would ignore: upgrade the client"
            )


def _digest_local_values(stack: str, templates: Iterable[VariableTemplate]) -> dict[str, list[str]]:
    digests = defaultdict(list)
    for key, value in sorted({pair for template in templates for pair in _find_local_values(template)}):
        digests[key].append(digest_value(stack, key, value))
    return digests


def _find_local_values(template: VariableTemplate) -> Iterator[tuple[str, str]]:
    for name, value in template.values.items():
        if value is not None and value != template.stored.get(name):
            yield name, value
    for file in template.files:
        for name, value in (file.local or {}).items():
            if name not in file.stored:
                yield variable_key(file.name, name), value
