"""Finds the latest task of a service that Shoal stopped without a command, as when its node was down."""

from __future__ import annotations

from datetime import datetime
from itertools import islice
from typing import NamedTuple

from common.model import Node, Service, Task
from manager.state.lookup import node_name
from manager.state.status.recent_restarts import RECENT_PERIOD
from manager.state.tasks.task_counts import tasks_in_phase
from manager.store.base import StoreView

_MAX_SAMPLED_TASKS = 20  # bounds the work for large services


class Interruption(NamedTuple):
    """`reason` is a `StopReason`. `node` is a name, or "" if the node has been removed."""

    reason: str
    node: str
    at: datetime


def find_last_interruption(view: StoreView, service: Service) -> Interruption | None:
    """Return the latest one within RECENT_PERIOD, among the retained tasks of the current version."""
    if service.stopped:
        return None
    sample = islice(tasks_in_phase(view, service, "interrupted"), _MAX_SAMPLED_TASKS)
    task = max(sample, key=_stopped_at, default=None)
    if task is None or _stopped_at(task) < view.now - RECENT_PERIOD:
        return None

    node = view.get(Node, task.node_id)
    return Interruption(task.stop_reason, node_name(node) if node else "", _stopped_at(task))


def _stopped_at(task: Task) -> datetime:
    """Return when the task ended or, until its node reports that, when a manager stopped it."""
    return task.status.timestamp if task.status.state.terminal else task.updated_at
