"""Warns if a service is updated differently than its author may expect."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import Service
from manager.stacks.plans.plan import DeployPlanStep
from manager.stacks.plans.translate import PreparedDeployment
from manager.state.tasks.canary import declares_one_replica
from manager.store.base import StoreView


def canary_warnings(planned: StoreView, prepared: PreparedDeployment, steps: Iterable[DeployPlanStep]) -> Iterator[str]:
    """Name the services that this deploy creates or updates, and whose canary is skipped because they have one replica."""
    affected = {step.name for step in steps if step.kind == "service" and (step.action == "create" or step.restarts)}
    for key, spec in prepared.services.items():
        if spec.canary is None or spec.name not in affected:
            continue
        (service,) = planned.find(Service, "name", spec.name)
        if service.canary_state is None and declares_one_replica(service.spec):
            yield (
                f"service {key}: an update reaches all its tasks without a canary phase or approval, because it has one "
                "replica: run at least 2"
            )
