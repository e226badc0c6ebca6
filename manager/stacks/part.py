"""One object's part in a deploy: what is said of it, and the changes that it needs."""

from __future__ import annotations

from typing import NamedTuple

from manager.stacks.plan import PlanStep
from manager.store.base import Change


class ObjectPlan(NamedTuple):
    step: PlanStep
    changes: tuple[Change, ...] = ()
