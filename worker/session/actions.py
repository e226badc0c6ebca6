"""What the reconciler asks for, and how the executor answers."""

from __future__ import annotations

from enum import StrEnum

import msgspec

from common.model import Task
from worker.session.base import ObservedContainer


class ActionKind(StrEnum):
    PREPARE = "prepare"
    START = "start"
    RENEW = "renew"
    STOP = "stop"
    REMOVE = "remove"


class TaskAction(msgspec.Struct, frozen=True):
    """One thing to do to one task's container. `task` is there for PREPARE and RENEW only: the others need no more than the id."""

    kind: ActionKind
    task_id: str
    task: Task | None = None


class ActionResult(msgspec.Struct, frozen=True, kw_only=True):
    """An action's end: what its container looks like now, or the error that a user will read at the task."""

    action: TaskAction
    seen: ObservedContainer | None = None
    error: str = ""
