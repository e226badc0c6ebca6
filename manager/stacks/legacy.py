"""Keeps an earlier release's interpretation of services whose compose definition has not changed since it deployed them.

Otherwise the first deploy after an upgrade would restart tasks and drop the restart policy of some services.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from common.compose.keys import check_map
from common.compose.values import as_labels
from manager.stacks.revisions import find_stack
from manager.stacks.translate import PreparedDeployment, prepare_deployment
from manager.store.base import View

STACK_DEPLOY_NOTE = "stack deploy"  # note on revisions that use the old interpretation on purpose


def keep_legacy_services(view: View, prepared: PreparedDeployment) -> PreparedDeployment:
    """Return `prepared` with unchanged services in their legacy interpretation. Raises Conflict, InvalidArgument."""
    name, wanted = prepared.name, prepared.deployment
    stack = find_stack(view, name)
    present = (
        stack.current_revision.project.get("services", {})
        if stack and stack.current_revision.note != STACK_DEPLOY_NOTE
        else {}
    )
    same = {
        key: old
        for key, old in wanted.before.items()
        if key in present and _comparable_service(old) == _comparable_service(present[key])
    }
    if not same or prepared.found.faults:
        return prepared
    services = wanted.project["services"]
    wanted = replace(wanted, project={**wanted.project, "services": {**services, **same}}, before={})
    prepared = prepare_deployment(name, wanted)._replace(spared=prepared.spared)
    told = "kept as an earlier release read them, until they change in the file"
    prepared.found.notes.append(f"services {', '.join(sorted(same))}: {told}")
    return prepared


def _comparable_service(service: dict[str, Any]) -> dict[str, Any]:
    """Normalize a service for comparison, ignoring the replica count, which the CLI can also change."""
    deploy = check_map(service.get("deploy"), "deploy")
    return {**service, "deploy": {**deploy, "labels": as_labels(deploy.get("labels"), "deploy"), "replicas": None}}
