"""Keeps an earlier release's interpretation of a service until the service's compose definition changes.

Such a service has Swarm's behavior, so no node reports its anonymous volumes and nothing pins its tasks. A deploy of unchanged files
would otherwise replace those tasks, possibly on another node with empty volumes, and drop the restart policy of some services.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from common.compose.keys import require_compose_map
from common.compose.values import as_labels
from manager.stacks.plans.translate import PreparedDeployment, prepare_deployment
from manager.stacks.revisions import find_stack
from manager.store.base import StoreView

STACK_DEPLOY_NOTE = "stack deploy"  # note on revisions that use the old interpretation on purpose


def keep_legacy_service_specs(view: StoreView, prepared: PreparedDeployment) -> PreparedDeployment:
    """Return `prepared` with unchanged services in their legacy interpretation. Raises Conflict, InvalidArgument."""
    name, deployment = prepared.name, prepared.deployment
    stack = find_stack(view, name)
    current = (
        stack.current_revision.project.get("services", {})
        if stack and stack.current_revision.note != STACK_DEPLOY_NOTE
        else {}
    )
    unchanged = {
        key: old
        for key, old in deployment.legacy_services.items()
        if key in current and _comparable_service(old) == _comparable_service(current[key])
    }
    if not unchanged or prepared.translated.errors:
        return prepared
    services = deployment.project["services"]
    deployment = replace(
        deployment, project={**deployment.project, "services": {**services, **unchanged}}, legacy_services={}
    )
    prepared = prepare_deployment(name, deployment)._replace(spared=prepared.spared)
    note = "keeping the behavior from before 0.2.0 until the definition changes in the compose file"
    prepared.translated.notes.append(f"services {', '.join(sorted(unchanged))}: {note}")
    return prepared


def _comparable_service(service: dict[str, Any]) -> dict[str, Any]:
    """Normalize a service for comparison, ignoring the replica count, which the CLI can also change."""
    deploy = require_compose_map(service.get("deploy"), "deploy")
    return {**service, "deploy": {**deploy, "labels": as_labels(deploy.get("labels"), "deploy"), "replicas": None}}
