"""Keeps the services that are no longer in the compose file on a development node, where they may belong to another branch."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import compose_service_key
from common.model import Service
from common.one_off import ONE_OFF_LABEL
from manager.stacks.plans.translate import PreparedDeployment
from manager.state.lookup import summarize_names
from manager.store.base import StoreView


def keep_orphaned_services(view: StoreView, prepared: PreparedDeployment) -> PreparedDeployment:
    """Treat orphans like the services of an inactive profile, if the deployment comes from a checkout."""
    deployment = prepared.deployment
    if deployment.remove_orphans or deployment.only or deployment.origin is None:
        return prepared

    orphans = find_kept_orphans(view, prepared.name, [*deployment.project["services"], *deployment.inactive])
    if not orphans:
        return prepared

    notes = [*deployment.notes, describe_kept_orphans(orphans)]
    deployment = replace(deployment, inactive=[*deployment.inactive, *orphans], notes=notes)
    return prepared._replace(deployment=deployment)


def find_kept_orphans(view: StoreView, stack: str, defined_keys: Iterable[str]) -> list[str]:
    """Return the compose keys of the services that stay although the compose file does not define them."""
    defined = {key.lower() for key in defined_keys}
    services = filter(_stays_as_orphan, view.find(Service, "stack", stack))
    keys = (compose_service_key(service.spec.name, service.spec.labels) for service in services)
    return sorted(key for key in keys if key.lower() not in defined)


def describe_kept_orphans(keys: Collection[str]) -> str:
    names = summarize_names(sorted(keys))
    return f"keeping services that are not in the compose file: {names}; use --remove-orphans to remove them"


def _stays_as_orphan(service: Service) -> bool:
    labels = service.spec.labels
    return runtime_policy(labels).keeps_orphans and not service.pending_delete and ONE_OFF_LABEL not in labels
