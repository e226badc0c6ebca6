"""Chooses the default hostname of a task with data, because applications such as RabbitMQ name their files after it.

The name is derived from the slot, so it is the same on every node. A container from version 0.2.0 or earlier has a random one. Its
node reports that name, and the managers pass it on to the slot's later tasks (manager/loops/tasks/slot_hostnames.py).
"""

from __future__ import annotations

import hashlib

from common.compose.runtime_policy import runtime_policy
from common.model import Task

HOSTNAME_LENGTH = 12  # like Docker's default, which applications recognize as a short container ID


def derive_slot_hostname(task: Task) -> str:
    slot_name = task.salvage.slot_name if task.salvage else task.name.rpartition(".")[0]
    return hashlib.sha256(slot_name.encode()).hexdigest()[:HOSTNAME_LENGTH]


def hostname_to_report(task: Task | None, actual: str) -> str:
    """Return the `actual` hostname if the task's successors need it and cannot derive it, or else ""."""
    if not actual or task is None or task.fresh or not runtime_policy(task.service_annotations).retains_data:
        return ""
    container = task.spec.container_spec if task.spec else None
    if container is None or container.hostname or actual == derive_slot_hostname(task):
        return ""
    return actual
