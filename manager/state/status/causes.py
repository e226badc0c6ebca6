"""Names the causes of problems for which the dashboard has a button, so that it never has to match a message."""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple


class CauseKind(StrEnum):
    PULL_DENIED = "pull_denied"
    CREDENTIALS_FAILING = "credentials_failing"
    RECEIVER_FAILING = "receiver_failing"
    AWAITS_APPROVAL = "awaits_approval"
    UPDATE_PAUSED = "update_paused"
    TASKS_FAILING = "tasks_failing"
    STAYS_DOWN = "stays_down"


class Cause(NamedTuple):
    """`registry` is the registry that needs credentials, if it is known."""

    kind: CauseKind
    registry: str = ""
