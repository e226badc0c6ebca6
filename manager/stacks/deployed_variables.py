"""Describes a stack's variables for a client that is about to load its project."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping

from common.compose.variables import StoredVariables, digest_value, project_variables, variable_key
from common.model import Revision
from common.model.feature_gates import ENV_FILES
from common.model.stack import VariableTemplate
from manager.stacks.deployed_sources import describe_sources
from manager.stacks.revisions import find_stack, unseal_templates
from manager.stacks.variables import read_stored_variables
from manager.state.vault import Vault
from manager.store.base import StoreView
from manager.validation.version_skew import find_outdated_manager


def describe_stored_variables(view: StoreView, name: str, vault: Vault) -> StoredVariables:
    stored = StoredVariables(read_stored_variables(view, name, vault))
    if stack := find_stack(view, name):
        templates = unseal_templates(stack, stack.current_revision, vault)
        inherited = _find_inherited_names(stack.current_revision, templates, project_variables(stored.values))
        stored = StoredVariables(stored.values, inherited, _digest_local_values(name, templates.values()))
        stored = stored._replace(deployed={key: describe_sources(template) for key, template in templates.items()})
    return stored._replace(inherited=None) if find_outdated_manager(view, ENV_FILES) else stored


def _find_inherited_names(
    revision: Revision, templates: Mapping[str, VariableTemplate], shared: Mapping[str, str]
) -> dict[str, list[str]]:
    """Version 0.3.0 did not record the file of an import, so its services keep the stored variables that they already have."""
    inherited = {}
    for key, service in revision.project.get("services", {}).items():
        names = templates.get(f"services.{key}", VariableTemplate()).inherited
        if names is None:
            names = service.get("environment") or []
        inherited[key] = [name for name in names if name in shared]
    return inherited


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
