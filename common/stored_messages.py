"""Derives the reasons of common/reasons.py for the task and update statuses that releases before 0.4.0 stored without one.

The phrases are those of the released versions. Do not change them when a message is reworded.
"""

from __future__ import annotations

from common.reasons import Reason

_TASK_MESSAGES = {
    "listening, but unhealthy": Reason.LISTENING_UNHEALTHY,
    "started, and still loading": Reason.LOADING,
    "starting again": Reason.RESTARTING,
    "node was shut down": Reason.NODE_SHUT_DOWN,  # of version 0.4.0
}
_PHRASES = {  # the first match applies
    "has the new version; the rest ": Reason.AWAITS_PROMOTION,
    "have the new version; the rest ": Reason.AWAITS_PROMOTION,
    "timed out waiting for port": Reason.PORT_TIMEOUT,
    "unhealthy container": Reason.UNHEALTHY,
    "non-zero exit": Reason.NONZERO_EXIT,
    " is moving to ": Reason.VOLUME_MOVING,
    " will fail over to ": Reason.VOLUME_FAILOVER,
    "which is down": Reason.NODE_DOWN,
    "no suitable node": Reason.NO_SUITABLE_NODE,
}


def infer_task_reason(message: str, error: str) -> str:
    if message in _TASK_MESSAGES:
        return _TASK_MESSAGES[message]
    if error:
        return infer_reason(error)
    if message.startswith("waiting for port"):
        return Reason.WRONG_PORT if ":" in message else Reason.PORT_WAIT
    return ""


def infer_reason(text: str) -> str:
    """Return the reason in a task's error, a service's health or an update's message, or ""."""
    return next((reason for phrase, reason in _PHRASES.items() if phrase in text), "")


def infer_failed_task(update_message: str) -> str:
    return update_message.partition(" due to failure or early termination of task ")[2].partition(":")[0]
