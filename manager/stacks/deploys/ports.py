"""Checks that the ports published by a deploy are free on the local host."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from common.compose.errors import ComposeError
from common.model import Node, Service
from manager.stacks.deploys.planner import PlannedDeploy
from manager.stacks.plans.plan import DeployRejected
from manager.state.services.port_conflicts import describe_port_conflict, find_port_conflicts, has_single_live_node
from manager.store.base import PutObject, StoreView


def check_port_conflicts(
    view: StoreView, deploy: PlannedDeploy, node_id: str, port_owners: Mapping[str, str]
) -> PlannedDeploy:
    """Add a note to the plan for each port conflict. Raises DeployRejected if no other node could route to the service."""
    errors = [*_port_conflicts(view, deploy, node_id, port_owners)]
    if errors and has_single_live_node(view):
        raise DeployRejected(errors)
    notes = [*deploy.plan.notes, *(error.message for error in errors)]
    return deploy._replace(plan=replace(deploy.plan, notes=notes)) if errors else deploy


def _port_conflicts(
    view: StoreView, deploy: PlannedDeploy, node_id: str, port_owners: Mapping[str, str]
) -> Iterator[ComposeError]:
    node, keys = view.get(Node, node_id), {step.name: step.key for step in deploy.plan.steps if step.kind == "service"}
    for change in deploy.changes:
        service = change.object
        if node is None or not isinstance(change, PutObject) or not isinstance(service, Service):
            continue
        ports = service.spec.endpoint_spec.ports if service.spec.endpoint_spec else ()
        for port, holder in find_port_conflicts(view, ports, port_owners):
            yield ComposeError(f"{keys[service.spec.name]}.ports", describe_port_conflict(view, node, [port], holder))
