"""Pairs one object's plan step with the store changes that implement it."""

from __future__ import annotations

from typing import NamedTuple

from manager.stacks.plans.plan import DeployPlanStep
from manager.store.base import Change


class ObjectDeployPlan(NamedTuple):
    step: DeployPlanStep
    changes: tuple[Change, ...] = ()
