"""Defines the actions that the reconciler requests and the results that the executor returns."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum

import msgspec

from common.model import Task
from common.net.tcp_sockets import TcpSocket
from worker.agent.base import ObservedContainer


class TaskActionKind(StrEnum):
    PREPARE = "prepare"
    START = "start"
    RENEW = "renew"
    DELIVER = "deliver files"
    CHECK_PORTS = "check ports"
    STOP = "stop"
    REMOVE = "remove"


class TaskAction(msgspec.Struct, frozen=True):
    """Describes one operation on a task's container. `task` is set only for PREPARE, RENEW and DELIVER; the others need only the ID.

    STOP first waits for the requests on `ports`. CHECK_PORTS and RENEW first wait `delay` seconds.
    """

    kind: TaskActionKind
    task_id: str
    task: Task | None = None
    ports: tuple[int, ...] = ()
    delay: float = 0.0


class TaskActionResult(msgspec.Struct, frozen=True, kw_only=True):
    """Holds an action's outcome: the container's observed state, or the error to show in the task's status."""

    action: TaskAction
    observed: ObservedContainer | None = None
    error: str = ""
    reason: str = ""  # the `Reason` for `error`, if it has one
    listeners: Sequence[TcpSocket] = ()  # from CHECK_PORTS
