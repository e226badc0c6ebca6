"""Defines the actions that the reconciler requests and the results that the executor returns."""

from __future__ import annotations

from enum import StrEnum

import msgspec

from common.model import Task
from worker.agent.base import ObservedContainer


class TaskActionKind(StrEnum):
    PREPARE = "prepare"
    START = "start"
    RENEW = "renew"
    STOP = "stop"
    REMOVE = "remove"


class TaskAction(msgspec.Struct, frozen=True):
    """Describes one operation on a task's container. `task` is set only for PREPARE and RENEW; the others need only the ID."""

    kind: TaskActionKind
    task_id: str
    task: Task | None = None


class TaskActionResult(msgspec.Struct, frozen=True, kw_only=True):
    """Holds an action's outcome: the container's observed state, or the error to show in the task's status."""

    action: TaskAction
    observed: ObservedContainer | None = None
    error: str = ""
