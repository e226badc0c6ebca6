"""Lists which services the profiles of the last deploy enabled, for commands that name a stack instead of its files.

A deploy that names services enables no profile for later commands: `up restore` asks for one run. For the same reason,
it enables only the servers of named files, with their dependencies, unless those files are the stack's first.
"""

from __future__ import annotations

from collections.abc import Collection

from common.compose.service_names import cluster_service_name
from common.model import Deployment, Service, Stack
from manager.state.services.kinds import is_server
from manager.store.base import StoreView


def list_enabled_services(planned: StoreView, before: Stack, deployment: Deployment) -> set[str]:
    """Return the services that a deploy from files enables. `deployment` has the whole project, even if it selects only some."""
    declared = set(deployment.project.get("services", {}))
    names_services = not set(deployment.only).issubset(deployment.dependencies)
    if not names_services:
        return declared
    return declared.intersection(before.enabled_services or ()) | _find_always_enabled(planned, before, deployment)


def list_enabled_without_files(before: Stack, deployed: Collection[str]) -> list[str] | None:
    """Return the enabled services after a rollback or an edit, or None if they stay unknown."""
    if before.enabled_services is None:
        return None
    added = set(deployed).difference(before.current_revision.project.get("services", {}), before.ended_jobs)
    return sorted(added.union(before.enabled_services).intersection(deployed))


def _find_always_enabled(planned: StoreView, before: Stack, deployment: Deployment) -> set[str]:
    """Return the services without profiles that a deploy which names services enables for later commands."""
    keys = set(deployment.always_enabled)
    if not before.revisions or deployment.origin is None or not deployment.origin.named:
        return keys

    names = {key: cluster_service_name(before.spec.name, key) for key in keys}
    services = {key: service for key in keys for service in planned.find(Service, "name", names[key])}
    enabled = set()
    pending = [key for key, service in services.items() if is_server(service)]
    while pending:
        key = pending.pop()
        if key in services and key not in enabled:
            enabled.add(key)
            pending += (dependency.service for dependency in services[key].spec.depends_on)

    if before.enabled_services is None:  # the earlier deploys recorded no profiles
        enabled |= keys.intersection(before.current_revision.project.get("services", {})).difference(deployment.only)
    return enabled
