"""Identifies a plan, so that a confirmation can name it and is refused once the request would do something else.

The ID covers what a user decides on: each changed object with its fields, the stops, the volumes that move, and the versions of
the stored variables, secrets and configs that the plan uses. It leaves out what autoscaling and restarts change: the numbers of
tasks, reruns, the order of an update, and notes.

A plan's fields can hold passwords, so the ID is a keyed hash.
"""

from __future__ import annotations

import hmac
import re
from collections.abc import Collection, Sequence
from datetime import datetime
from operator import attrgetter

import msgspec

from common.compose.variables import plain_key
from common.errors import Conflict
from common.model import Service
from common.reasons import ErrorCode
from manager.stacks.plans.plan import DeployPlan, DeployPlanStep
from manager.stacks.plans.spec_diff import FieldChange
from manager.stacks.revisions import find_stack, unseal_templates
from manager.stacks.variables.variable_templates import find_stored_values
from manager.stacks.variables.variables import find_stack_variables
from manager.state.overlay_view import view_after_changes
from manager.state.previews.previews import find_group_of_stack
from manager.state.vault import Vault
from manager.store.base import Change, StoreView
from manager.validation.references import referenced_object_ids

_ID_LENGTH = 32
_OBJECT_ID = re.compile(r"\b[0-9a-z]{25}\b")
_REPLICAS_FIELD = "deploy.replicas"


class StalePlan(Conflict):
    def __init__(self, name: str) -> None:
        super().__init__(
            f"the plan for {name} has changed since it was shown, so nothing was changed: review the new plan, and confirm it",
            code=ErrorCode.STALE_PLAN,
        )


def check_plan_confirmed(
    view: StoreView, vault: Vault, plan: DeployPlan, changes: Sequence[Change], confirmed_id: str | None
) -> None:
    """Raise StalePlan if the request names another plan. Call it in the transaction that commits `changes`."""
    if confirmed_id is not None and confirmed_id != identify_plan(view, vault, plan, changes):
        raise StalePlan(plan.name)


def identify_plan(view: StoreView, vault: Vault, plan: DeployPlan, changes: Sequence[Change]) -> str:
    planned = view_after_changes(view, changes)
    new_ids = {change.object.id for change in changes if not change.object.version.index}

    steps = sorted((step for step in plan.steps if step.action != "keep"), key=attrgetter("kind", "name"))
    facts = {
        "name": plan.name,
        "revision": plan.revision,
        "steps": [(step.kind, step.name, step.action, _list_decided_fields(view, step)) for step in steps],
        "stops": sorted(plan.stops),
        "moves": sorted(move.volume for move in plan.moves),
        "restored": (plan.restored_variables or [], plan.restored_values or []),
        "objects": sorted(_find_used_object_ids(planned, steps) - new_ids),
        "variables": _find_variable_versions(view, planned, vault, plan),
    }
    encoded = _without_ids(msgspec.json.encode(facts, order="deterministic").decode(), new_ids)
    return hmac.digest(vault.active_cluster_key, f"plan/{encoded}".encode(), "sha256").hex()[:_ID_LENGTH]


def _list_decided_fields(view: StoreView, step: DeployPlanStep) -> list[FieldChange]:
    """Return the step's fields, without a replica count that belongs to the autoscaler."""
    fields = sorted(step.fields, key=attrgetter("name"))
    if step.kind == "service" and any(each.spec.autoscale for each in view.find(Service, "name", step.name)):
        return [field for field in fields if field.name != _REPLICAS_FIELD]
    return fields


def _find_used_object_ids(planned: StoreView, steps: Sequence[DeployPlanStep]) -> set[str]:
    """Return what the created and updated services refer to. A secret's or config's data never changes, so its ID is its version."""
    names = (step.name for step in steps if step.kind == "service" and step.action != "remove")
    services = (service for name in names for service in planned.find(Service, "name", name))
    return {id for service in services for id in referenced_object_ids(service.spec)}


def _find_variable_versions(view: StoreView, planned: StoreView, vault: Vault, plan: DeployPlan) -> dict[str, datetime]:
    """Return when each stored variable that the planned revision uses was last changed."""
    stack = find_stack(planned, plan.name) if plan.revision else None
    if stack is None:
        return {}
    templates = unseal_templates(stack, stack.current_revision, vault).values()
    used = {key for template in templates for key in find_stored_values(template)}

    owners = [plan.name]
    if group := find_group_of_stack(view, plan.name):
        owners.insert(0, group.spec.name)  # a preview's own variables outrank those of its group
    records = filter(None, (find_stack_variables(view, owner) for owner in owners))
    versions = {plain_key(variable.key): variable.at for record in records for variable in record.variables}
    return {key: at for key, at in versions.items() if key in used}


def _without_ids(text: str, ids: Collection[str]) -> str:
    """Remove the IDs of the objects that the plan creates, which are different each time that it is computed."""
    return _OBJECT_ID.sub(lambda match: "" if match[0] in ids else match[0], text)
