"""Keeps the services that are no longer in the compose file on a development node, where they may belong to another branch."""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import compose_service_key
from common.model import Service
from common.one_off import ONE_OFF_LABEL
from manager.stacks.translate import PreparedDeployment
from manager.state.lookup import summarize_names
from manager.store.base import StoreView


def keep_orphaned_services(view: StoreView, prepared: PreparedDeployment) -> PreparedDeployment:
    """Treat orphans like the services of an inactive profile, if the deployment comes from a checkout."""
    deployment = prepared.deployment
    if deployment.remove_orphans or deployment.only or deployment.origin is None:
        return prepared

    defined = {key.lower() for key in (*deployment.project["services"], *deployment.inactive)}
    services = filter(_stays_as_orphan, view.find(Service, "stack", prepared.name))
    keys = (compose_service_key(service.spec.name, service.spec.labels) for service in services)
    orphans = sorted(key for key in keys if key.lower() not in defined)
    if not orphans:
        return prepared

    note = f"keeping services that are not in the compose file: {summarize_names(orphans)}; use --remove-orphans to remove them"
    deployment = replace(deployment, inactive=[*deployment.inactive, *orphans], notes=[*deployment.notes, note])
    return prepared._replace(deployment=deployment)


def _stays_as_orphan(service: Service) -> bool:
    labels = service.spec.labels
    return runtime_policy(labels).keeps_orphans and not service.pending_delete and ONE_OFF_LABEL not in labels
