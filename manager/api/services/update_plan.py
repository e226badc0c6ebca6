"""Plans an update or a rollback of one service, using the same rules as a stack plan."""

from __future__ import annotations

from collections.abc import Sequence

from common.model import Service
from manager.stacks.plans.plan import DeployPlan
from manager.stacks.rollbacks.rollback_variables import with_restored_values
from manager.stacks.rollbacks.rotated_service import find_restored_values
from manager.stacks.services.services import plan_service_update
from manager.state.lookup import require_object
from manager.state.vault import Vault
from manager.store.base import Change, PutObject, StoreView
from manager.validation.spec_warnings import spec_warnings


def plan_direct_update(
    view: StoreView, vault: Vault, updated: Service, related: Sequence[Change], *, is_rollback: bool
) -> DeployPlan:
    """Return a plan whose first step is for `updated`. `related` has the changes to other objects."""
    others = (change.object for change in related if isinstance(change.object, Service))
    steps = [plan_service_update(view, require_object(view, Service, each.id), each) for each in (updated, *others)]
    has_effect = bool(steps[0].fields or steps[0].restarts)
    notes = [*spec_warnings(view, updated.spec)]

    plan = DeployPlan(name=updated.spec.name, revision=0, changed=has_effect, steps=steps, notes=notes)
    if is_rollback:
        return with_restored_values(plan, find_restored_values(vault, view, [*related, PutObject(updated)]))
    return plan
