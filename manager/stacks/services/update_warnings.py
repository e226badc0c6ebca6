"""Warns if a service is updated differently than its author may expect."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from common.model import Service
from common.model.service_policy import START_FIRST
from manager.stacks.plans.plan import DeployPlanStep
from manager.stacks.plans.translate import PreparedDeployment
from manager.state.services.policy import resolve_policy
from manager.state.tasks.canary import has_no_task_to_spare
from manager.store.base import StoreView


def update_config_warnings(prepared: PreparedDeployment) -> Iterator[str]:
    for key, spec in prepared.services.items():
        deploy = prepared.deployment.project["services"].get(key, {}).get("deploy") or {}
        written = deploy.get("update_config")
        if written is None or spec.update_config is None:
            continue
        default = resolve_policy(replace(spec, update_config=None))
        if not default.tracks_stable_version:
            continue

        if "failure_action" not in written:
            yield (
                f"service {key}: a failed update is not rolled back, because its update_config has no failure_action: "
                "add `failure_action: rollback`, or `pause` to keep this"
            )
        if "order" not in written and default.update.order == START_FIRST:
            yield (
                f"service {key}: each task stops before its replacement starts, because its update_config has no order: "
                "add `order: start-first`, or `stop-first` to keep this"
            )


def canary_warnings(planned: StoreView, prepared: PreparedDeployment, steps: Iterable[DeployPlanStep]) -> Iterator[str]:
    """Name the services that this deploy creates or updates, and whose canary is skipped because it would cover every task."""
    affected = {step.name for step in steps if step.kind == "service" and (step.action == "create" or step.restarts)}
    for key, spec in prepared.services.items():
        if spec.canary is None or spec.name not in affected:
            continue
        (service,) = planned.find(Service, "name", spec.name)
        if service.canary_state is None and has_no_task_to_spare(planned, service):
            yield (
                f"service {key}: an update reaches all its tasks without a canary phase or approval, because it has no more "
                f"tasks than `canary: {spec.canary.tasks}`: run at least {spec.canary.tasks + 1} tasks"
            )
