"""Defines the request that a node sends for `docker start` of an ended task's container. It is idempotent while the new task runs."""

from __future__ import annotations

import msgspec

PATH = "/shoal/v1/services/{id}/tasks/{task}/start"


class TaskStartProgress(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the slot's next task.

    - `node_id`: its node, or "" if it has none yet.
    - `reason`: what its service waits for, or "".
    - `is_blocked`: the wait lasts until a user acts.
    """

    node_id: str = ""
    reason: str = ""
    is_blocked: bool = False
