"""Deploys selected services of a stack with the networks, secrets and configs that they use, leaving the rest unchanged."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from msgspec.structs import replace

from common.compose.images import build_input_keys
from common.compose.service_names import cluster_service_name
from common.compose.used_resources import find_used_resources
from common.compose.variables import PROJECT_TEMPLATE
from common.errors import Conflict, InvalidArgument
from common.model import Deployment, Service, Stack
from common.one_off import ONE_OFF_LABEL
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.revisions import deployment_from_revision, find_stack, read_service_files
from manager.stacks.separate_files import SeparateFiles
from manager.stacks.service_files import ServiceFiles, list_file_versions, split_by_files
from manager.stacks.variables.rotated_values import with_kept_values
from manager.state.progress_lookup import find_running_revision
from manager.state.vault import Vault
from manager.store.base import StoreView

_RESOURCE_SECTIONS = ("networks", "volumes", "secrets", "configs")  # project sections that services reference


def limit_to_selected_services(view: StoreView, prepared: PreparedDeployment) -> PreparedDeployment:
    """Restrict `prepared` to the selected services and the resources that they use.

    Raises InvalidArgument for an unknown service. Raises Conflict if the stack exists without a revision, because its other services
    are then not recorded.
    """
    name, deployment, *_ = prepared
    if missing := [key for key in deployment.only if key not in deployment.project["services"]]:
        raise InvalidArgument(f"service {missing[0]} is not defined in the project")
    if deployment.project["services"].keys() <= {*deployment.only}:
        return prepared
    stack = find_stack(view, name)
    has_services = any(ONE_OFF_LABEL not in service.spec.labels for service in view.find(Service, "stack", name))
    if has_services and not (stack and stack.revisions):
        raise Conflict(
            f"stack {name} has no revisions: deploy the whole stack once before deploying individual services"
        )
    return restrict_to_selected_services(prepared)


def restrict_to_selected_services(prepared: PreparedDeployment) -> PreparedDeployment:
    _, deployment, translated, specs, *_ = prepared
    services = _select_keys(deployment.project["services"], deployment.only)
    used = {section: find_used_resources(services.values(), section) for section in _RESOURCE_SECTIONS}
    project = {
        section: _select_keys(deployment.project.get(section, {}), used[section]) for section in _RESOURCE_SECTIONS
    }
    deployment = replace(
        deployment,
        project={**project, "services": services},
        images=_select_keys(deployment.images, services),
        contents=_select_keys(deployment.contents, _content_keys(project)),
        templates=_select_keys(
            deployment.templates, {PROJECT_TEMPLATE, *_object_keys({**project, "services": services})}
        ),
    )
    translated = translated._replace(
        networks=_select_keys(translated.networks, used["networks"]),
        secrets=_select_keys(translated.secrets, used["secrets"]),
        configs=_select_keys(translated.configs, used["configs"]),
    )
    return prepared._replace(deployment=deployment, translated=translated, services=_select_keys(specs, services))


def merge_with_running_services(
    view: StoreView, stack: Stack, partial: Deployment, staying: Collection[str], vault: Vault
) -> tuple[Deployment, ServiceFiles]:
    """Complete a partial deployment with the definitions that the other services actually run, to form the next revision.

    Also return the versions of the secrets and configs that those services have.
    """
    others = (
        key for key in stack.current_revision.project.get("services", {}) if key not in partial.project["services"]
    )
    keys = [key for key in others if partial.only or key in staying]
    running = find_running_deployments(view, stack, keys, vault)
    files = {use: version for each in running for use, version in list_file_versions(each, each.only).items()}
    return merge_deployments(partial, running), files


def find_running_deployments(view: StoreView, stack: Stack, keys: Iterable[str], vault: Vault) -> list[Deployment]:
    """Return the deployments that these services run, starting with the current revision's. A rolled back service runs an earlier one.

    Each lists its services in `only`, and has their versions of secrets and configs, and the templates of just the objects that they use.
    """
    sources: dict[int, set[str]] = {}  # the services to take from each revision
    for key in keys:
        for service in view.find(Service, "name", cluster_service_name(stack.spec.name, key)):
            sources.setdefault(find_running_revision(stack, service).number, set()).add(key)

    current = deployment_from_revision(stack, stack.current_revision, vault, "")
    rotated = {key for key, progress in stack.current_revision.progress.items() if progress.kept_values}
    current_files = read_service_files(stack, stack.current_revision, vault)
    running = _split_services(current, sources.get(stack.current_revision.number, ()), current_files)
    for revision in reversed(stack.revisions[:-1]):
        if members := sources.get(revision.number):
            source = deployment_from_revision(stack, revision, vault, "")
            files = read_service_files(stack, revision, vault)
            if members & rotated:
                separate = SeparateFiles(source, files, current, current_files)
                kept, kept_files = separate.join(with_kept_values(separate.target, separate.current))
                running += _split_services(kept, members & rotated, kept_files)
            if members - rotated:
                running += _split_services(source, members - rotated, files)
    return [running[0], *(each for each in running[1:] if each.only)]


def _split_services(source: Deployment, keys: Collection[str], files: ServiceFiles) -> list[Deployment]:
    parts = []
    for part in split_by_files(source, keys, files):
        used = _add_services(Deployment(project={"services": {}}), part, part.only)
        parts.append(replace(part, templates=used.templates))
    return parts


def merge_deployments(partial: Deployment, sources: Iterable[Deployment]) -> Deployment:
    """Add the services in each source's `only`. If several define an object, the first wins."""
    for source in sources:
        partial = _add_services(partial, source, {*source.only})
    return partial


def _add_services(partial: Deployment, source: Deployment, keys: Collection[str]) -> Deployment:
    others = _select_keys(source.project.get("services", {}), keys)
    project = {"services": {**others, **partial.project["services"]}}
    for section in _RESOURCE_SECTIONS:
        retained = _select_keys(source.project.get(section, {}), find_used_resources(others.values(), section))
        project[section] = {**retained, **partial.project.get(section, {})}
    added = _object_keys(project) - _object_keys(partial.project)
    return replace(
        partial,
        templates={**_select_keys(source.templates, {PROJECT_TEMPLATE, *added}), **partial.templates},
        project=project,
        images={**_select_keys(source.images, others), **partial.images},
        build_inputs={**_select_keys(source.build_inputs, build_input_keys(others)), **partial.build_inputs},
        contents=_select_keys({**_select_keys(source.contents, added), **partial.contents}, _content_keys(project)),
    )


def _select_keys(mapping: Mapping[str, Any], names: Collection[str]) -> dict[str, Any]:
    return {name: value for name, value in mapping.items() if name in names}


def _content_keys(project: Mapping[str, Mapping[str, Any]]) -> set[str]:
    """Return the content keys of the project's secrets and configs, such as "secrets.NAME"."""
    return {f"{section}.{key}" for section in ("secrets", "configs") for key in project[section]}


def _object_keys(project: Mapping[str, Mapping[str, Any]]) -> set[str]:
    return {f"{section}.{key}" for section, entries in project.items() for key in entries}


def find_services_using(project: Mapping[str, Mapping[str, Any]], section: str, name: str) -> set[str]:
    return {key for key, service in project["services"].items() if name in find_used_resources([service], section)}
