"""Deploys selected services of a stack with the networks, secrets and configs that they use, leaving the rest unchanged."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from msgspec.structs import replace

from common.compose.attachments import local_network_mode
from common.compose.names import StackContext
from common.errors import Conflict, InvalidArgument
from common.model import Deployment, Service, Stack
from manager.stacks.revisions import deployment_from_revision, find_stack
from manager.stacks.translate import PreparedDeployment
from manager.state.vault import Vault
from manager.store.base import View

_RESOURCE_SECTIONS = ("networks", "volumes", "secrets", "configs")  # project sections that services reference


def select_services(view: View, prepared: PreparedDeployment) -> PreparedDeployment:
    """Restrict `prepared` to the selected services and the resources that they use.

    Raises InvalidArgument for an unknown service, and Conflict if the stack exists but has no revision that records its other
    services.
    """
    name, wanted, found, specs, *_ = prepared
    if missing := [key for key in wanted.only if key not in wanted.project["services"]]:
        raise InvalidArgument(f"the project has no service {missing[0]}")
    if wanted.project["services"].keys() <= {*wanted.only}:
        return prepared
    stack = find_stack(view, name)
    if view.find(Service, "stack", name) and not (stack and stack.revisions):
        raise Conflict(f"stack {name} has no revisions: deploy it once without naming services, then name some")
    services = _select_keys(wanted.project["services"], wanted.only)
    used = {section: _referenced_names(services.values(), section) for section in _RESOURCE_SECTIONS}
    project = {section: _select_keys(wanted.project.get(section, {}), used[section]) for section in _RESOURCE_SECTIONS}
    wanted = replace(
        wanted,
        project={**project, "services": services},
        images=_select_keys(wanted.images, services),
        contents=_select_keys(wanted.contents, _content_keys(project)),
    )
    found = found._replace(
        networks=_select_keys(found.networks, used["networks"]),
        secrets=_select_keys(found.secrets, used["secrets"]),
        configs=_select_keys(found.configs, used["configs"]),
    )
    return prepared._replace(deployment=wanted, found=found, services=_select_keys(specs, services))


def keep_inactive_services(view: View, prepared: PreparedDeployment) -> PreparedDeployment:
    """Protect existing services from removal if they are still in the compose files but not in an active profile."""
    names = StackContext(prepared.name, {})
    inactive = {names.scoped_name(key) for key in prepared.deployment.inactive}
    there = {service.spec.name for service in view.find(Service, "stack", prepared.name)}
    return prepared._replace(spared={*prepared.spared, *(inactive & there)})


def merge_with_current_revision(view: View, stack: Stack, part: Deployment, vault: Vault) -> Deployment:
    """Merge a partial deployment with the rest of the current revision, to form the next revision."""
    before, names = (
        deployment_from_revision(stack, stack.current_revision, vault, part.by),
        StackContext(stack.spec.name, {}),
    )
    there = {service.spec.name for service in view.find(Service, "stack", stack.spec.name)}
    services = before.project.get("services", {}).items()
    new, left = part.project["services"], {*part.inactive}
    others = {
        key: one
        for key, one in services
        if key not in new and (part.only or key in left) and names.scoped_name(key) in there
    }
    project = {"services": {**others, **new}}
    for section in _RESOURCE_SECTIONS:
        kept = _select_keys(before.project.get(section, {}), _referenced_names(others.values(), section))
        project[section] = {**kept, **part.project.get(section, {})}
    return replace(
        part,
        project=project,
        images={**_select_keys(before.images, others), **part.images},
        contents=_select_keys({**before.contents, **part.contents}, _content_keys(project)),
    )


def _select_keys(given: Mapping[str, Any], names: Collection[str]) -> dict[str, Any]:
    return {name: value for name, value in given.items() if name in names}


def _content_keys(project: Mapping[str, Mapping[str, Any]]) -> set[str]:
    """Return the content keys of the project's secrets and configs, such as "secrets.NAME"."""
    return {f"{section}.{key}" for section in ("secrets", "configs") for key in project[section]}


def _referenced_names(services: Iterable[dict[str, Any]], section: str) -> set[str]:
    """Return the names that the services reference in a section of the project."""
    found = set()
    for service in services:
        default = ("default",) if section == "networks" and not local_network_mode(service) else ()
        for entry in service.get(section) or default:
            found.add(str(entry.get("source", "") if isinstance(entry, dict) else entry).partition(":")[0])
    return found
