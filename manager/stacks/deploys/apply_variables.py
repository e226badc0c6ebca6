"""Applies stored variables to a stack's live services, and records them in a revision with the same images and files."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from common.compose.service_names import cluster_service_name
from common.compose.spelling import with_current_key_names
from common.compose.variables import plain_key, split_variable_key
from common.composefile.budget import ComposeExpansionBudget
from common.errors import Conflict
from common.model import Deployment, Service, ServiceSpec, Stack
from common.model.stack import ROLLED_BACK
from common.model.variables import VariablesUpdate
from manager.stacks.deploys.live_specs import patch_live_specs
from manager.stacks.deploys.mounted_files import with_service_files
from manager.stacks.deploys.no_start import without_ending_holds, without_starting_services
from manager.stacks.deploys.partial_deploy import find_running_deployments, find_services_using, merge_deployments
from manager.stacks.deploys.planner import PlannedDeploy, plan_deploy
from manager.stacks.deploys.template_authors import authorize_new_values
from manager.stacks.history.serving import find_running_source
from manager.stacks.plans.plan import DeployPlan
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.revisions import find_stack
from manager.stacks.service_files import FileUse, FileVersion, list_file_versions, select_exceptions
from manager.stacks.variables.unused_variables import find_unused_variables
from manager.stacks.variables.variable_scope import find_variable_scope, with_current_scope
from manager.stacks.variables.variable_set import VariableSet
from manager.stacks.variables.variable_templates import (
    CheckoutRequired,
    TemplateChange,
    effective_values,
    find_differences,
    find_stored_values,
    find_used_values,
    with_stored_values,
)
from manager.stacks.variables.variables import (
    read_inherited_variables,
    read_stored_variables,
    read_variable_set,
    store_variable_set,
    update_variables,
)
from manager.state.lookup import summarize_names
from manager.state.previews.previews import find_preview_group
from manager.state.progress_lookup import find_running_revision, progress_in_revision
from manager.state.services.dependencies import find_stopped_dependency
from manager.state.vault import Vault
from manager.store.base import Change, PutObject, StoreView


class _Reevaluated(NamedTuple):
    """Holds a deployment with the stored values, the services that they affect, and the names of the variables that do."""

    deployment: Deployment
    services: list[str]
    names: list[str]


def find_unapplied_variables(view: StoreView, name: str, vault: Vault) -> set[str]:
    """Return the keys of the stored variables that a service uses with another value."""
    stack = find_stack(view, name)
    if stack is None or not stack.revisions:
        return set()
    try:
        running = _require_running_deployments(view, stack, vault)
    except CheckoutRequired:
        return set()

    stored = read_stored_variables(view, name, vault)
    scope = find_variable_scope(view, name, vault)
    running = [with_current_scope(deployment, scope, stored) for deployment in running]
    differing: set[str] = set()
    for template in (each for deployment in running for each in deployment.templates.values()):
        differing |= find_differences(
            find_used_values(template), find_used_values(with_stored_values(template, stored))
        )
    return {key for key in stored if plain_key(key) in differing}


def plan_apply_variables(
    view: StoreView, name: str, update: VariablesUpdate, vault: Vault, author: str
) -> PlannedDeploy:
    """Plan storing the update, and updating the services that any stored variable changes. Raises Conflict, InvalidArgument, NotFound."""
    if find_preview_group(view, name):
        raise Conflict(
            f"{name} is a preview group: store its variables without --apply, and run `shoal env apply -p {name}-NUMBER`"
        )
    before = read_variable_set(view, name, vault)
    variables = update_variables(name, before, update)
    storing = store_variable_set(view, name, variables, vault, author)
    variables = variables.without_inherited().layer_over(read_inherited_variables(view, name, vault))
    stack = find_stack(view, name)
    if stack is None or not stack.revisions:
        raise CheckoutRequired(f"stack {name} has no revision to apply variables to")

    deployment = Deployment(project={"services": {}}, author=author, keep_networks=True, origin=stack.origin)
    live_specs: dict[str, ServiceSpec] = {}
    files: dict[FileUse, FileVersion] = {}
    names: list[str] = []
    evaluations: list[tuple[Deployment, Deployment]] = []
    scope = find_variable_scope(view, name, vault)
    for running in _require_running_deployments(view, stack, vault):
        _check_named_env_files(stack, running, variables.values)
        changed = _reevaluate(with_current_scope(running, scope, variables.values), variables.values)
        evaluations.append((running, changed.deployment))
        deployment = merge_deployments(deployment, [changed.deployment])
        deployment = replace(deployment, only=sorted([*deployment.only, *changed.services]))
        live_specs |= patch_live_specs(view, name, replace(running, only=changed.services), changed.deployment)
        files |= list_file_versions(changed.deployment, changed.services)
        names = sorted({*names, *changed.names})

    notes = find_unused_variables(deployment, variables).describe()
    if not deployment.only:
        plan = DeployPlan(name=name, revision=stack.current_revision.number, changed=False, notes=notes)
        return PlannedDeploy(plan, storing)

    services = [each for key in deployment.only for each in view.find(Service, "name", cluster_service_name(name, key))]
    _check_definitions_recorded(stack, services)
    _check_dependencies_started(view, services)
    source = find_running_source(view, stack, deployment.only)
    notes += _describe_pending_variables(names, update, before, variables)
    prepared = prepare_deployment(name, replace(deployment, source=source, notes=notes))
    prepared = with_service_files(prepared, select_exceptions(deployment, files))
    note = f"variables {summarize_names(names)}"
    planned = plan_deploy(view, prepared, vault, note=note, keeps_release=True, live_specs=live_specs)
    for old, new in evaluations:
        authorize_new_values(view, name, old, new, planned.changes)
    planned = without_starting_services(view, planned, _is_stopped)
    planned = without_ending_holds(view, planned)
    return planned._replace(changes=[*record_variables(planned.changes, names), *storing])


def _describe_pending_variables(
    applied: Collection[str], update: VariablesUpdate, before: VariableSet, after: VariableSet
) -> list[str]:
    """Return a note about the applied variables that an earlier command has changed. `env apply` alone asks for all of them."""
    keys = {*update.values, *update.unset, *find_differences(before.values, after.values)}
    pending = {*applied} - {split_variable_key(key)[1] for key in keys}
    if not keys or not pending:
        return []
    return [f"This also deploys the pending changes of {', '.join(sorted(pending))}"]


def _check_named_env_files(stack: Stack, running: Deployment, stored: Mapping[str, str]) -> None:
    """Raise CheckoutRequired if a value would change in an `env_file`, but not where --env-file has supplied it from that file."""
    named = stack.origin.files if stack.origin else ()
    templates = running.templates.values()
    interpolated = {pair for each in templates for pair in with_stored_values(each, stored).values.items()}
    for template in templates:
        for key, value in find_stored_values(template).items():
            file, name = split_variable_key(key)
            if file in named and (name, value) in interpolated and stored.get(key) != value:
                raise CheckoutRequired(
                    f"${{{name}}} comes from --env-file {file}, so it has to change in that file too"
                )


def _check_definitions_recorded(stack: Stack, services: Collection[Service]) -> None:
    """Raise CheckoutRequired if a service's only definition is one that was rolled back, as after a failed rename."""
    for service in services:
        progress = progress_in_revision(find_running_revision(stack, service), service)
        if progress and progress.state == ROLLED_BACK and not progress.was_ready:
            raise CheckoutRequired(
                f"service {service.spec.name} was rolled back to a version that no revision has under this name"
            )


def _check_dependencies_started(view: StoreView, services: Collection[Service]) -> None:
    """Raise Conflict if an update would wait forever. Unlike a deploy, applying variables starts no stopped service."""
    for service in services:
        if not service.stopped and (stopped := find_stopped_dependency(view, service)):
            raise Conflict(
                f"service {service.spec.name} depends on {stopped.spec.name}, which is stopped: "
                f"run `shoal start {stopped.spec.name}`, then apply the variables again"
            )


def _require_running_deployments(view: StoreView, stack: Stack, vault: Vault) -> list[Deployment]:
    running = find_running_deployments(view, stack, stack.current_revision.project["services"], vault)
    for deployment in running:
        for key in deployment.only:
            if f"services.{key}" not in deployment.templates:
                raise CheckoutRequired(f"service {key} was deployed by `stack deploy` or an earlier release")
    return running


def _reevaluate(running: Deployment, stored: Mapping[str, str]) -> _Reevaluated:
    project = {section: {**entries} for section, entries in with_current_key_names(running.project).items()}
    contents = {**running.contents}
    templates = {where: with_stored_values(template, stored) for where, template in running.templates.items()}
    budget = ComposeExpansionBudget()
    services: set[str] = set()
    names: set[str] = set()
    for where, old in running.templates.items():
        new = templates[where]
        change = TemplateChange(where, old, new, budget)
        section, _, key = where.partition(".")
        if old == new or section not in project:
            continue

        deployed = project[section][key]
        project[section][key] = change.update_definition(deployed)
        if where in contents:
            contents[where] = change.update_content(project[section][key], contents[where])
        if project[section][key] != deployed or contents.get(where) != running.contents.get(where):
            services |= {key} if section == "services" else find_services_using(project, section, key)
            names |= find_differences(effective_values(old), effective_values(new))
    deployment = replace(running, project=project, contents=contents, templates=templates)
    return _Reevaluated(deployment, sorted(services & {*running.only}), sorted(names))


def _is_stopped(view: StoreView, service_id: str) -> bool:
    service = view.get(Service, service_id)
    return service is not None and service.stopped


def record_variables(changes: Collection[Change], names: list[str]) -> list[Change]:
    recorded: list[Change] = []
    for change in changes:
        if isinstance(stack := change.object, Stack):
            revision = replace(stack.current_revision, variables=names)
            recorded.append(PutObject(replace(stack, revisions=[*stack.revisions[:-1], revision])))
        else:
            recorded.append(change)
    return recorded
