"""Records which services the profiles of the last deploy enabled, for commands that name a stack instead of its files.

A deploy that names services enables no profile for later commands: `up restore` asks for one run. For the same reason,
it enables only the servers of named files, with their dependencies, unless those files are the stack's first.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.service_names import cluster_service_name
from common.model import Deployment, Service, Stack
from manager.state.services.policy import is_exposed
from manager.state.tasks.slots import is_job, restart_policy
from manager.store.base import StoreView


def record_enabled_services(
    planned: StoreView, before: Stack, revised: Stack, deployment: Deployment, *, is_from_files: bool
) -> Stack:
    """`deployment` has the whole project, even if it selects only some services."""
    deployed = revised.current_revision.project.get("services", {}).keys()
    declared = deployment.project.get("services", {}).keys()
    previous = set(before.enabled_services or ())
    of_other_project = previous.intersection(deployment.other_services)
    names_services = not set(deployment.only).issubset(deployment.dependencies)

    if not is_from_files:
        if before.enabled_services is None:
            return revised
        added = deployed - before.current_revision.project.get("services", {}).keys()
        enabled = previous | added.difference(before.ended_jobs)
    elif names_services:
        enabled = of_other_project.union(previous & declared, _find_always_enabled(planned, before, deployment))
    else:
        enabled = of_other_project.union(declared)
    return replace(revised, enabled_services=sorted(enabled & deployed))


def _find_always_enabled(planned: StoreView, before: Stack, deployment: Deployment) -> set[str]:
    """Return the services without profiles that a deploy which names services enables for later commands."""
    keys = set(deployment.always_enabled)
    if not before.revisions or deployment.origin is None or not deployment.origin.named:
        return keys

    names = {key: cluster_service_name(before.spec.name, key) for key in keys}
    services = {key: service for key in keys for service in planned.find(Service, "name", names[key])}
    enabled = set()
    pending = [key for key, service in services.items() if _is_server(service)]
    while pending:
        key = pending.pop()
        if key in services and key not in enabled:
            enabled.add(key)
            pending += (dependency.service for dependency in services[key].spec.depends_on)

    if before.enabled_services is None:  # the earlier deploys recorded no profiles
        enabled |= keys.intersection(before.current_revision.project.get("services", {})).difference(deployment.only)
    return enabled


def _is_server(service: Service) -> bool:
    restarts = restart_policy(service).condition == "any" and not is_job(service)
    return restarts or service.spec.schedule is not None or is_exposed(service.spec)
