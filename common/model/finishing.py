"""Defines what managers and workers record about a finishing task. manager/state/services/finishing.py has the rules."""

from __future__ import annotations

from datetime import datetime, timedelta
from enum import StrEnum

from common.model.base import EPOCH, Spec
from common.model.service import SECOND, TaskSpec

REQUEST_FINISH_TIME = timedelta(minutes=5)
OVERLAP_DELAY = timedelta(seconds=10)  # from the stop signal until a replacement may start
DEFAULT_GRACE_PERIOD = timedelta(seconds=10)


class Finishing(StrEnum):
    """Lists what a stopping task's worker reports once the stop takes longer than an ordinary one."""

    REQUESTS = "requests"  # it has not had its stop signal, because requests are in progress
    WORK = "work"  # it has outlasted OVERLAP_DELAY, and its node has the memory for a second task
    WORK_WITHOUT_ROOM = "work_without_room"


class RequestDeadlines(Spec, frozen=True, kw_only=True):
    """The proxies close a task's WebSockets and event streams at `streams`. Its other requests may continue until `requests`."""

    streams: datetime = EPOCH
    requests: datetime = EPOCH  # EPOCH once the managers have withdrawn the time


def grace_period(template: TaskSpec | None) -> timedelta:
    grace = template.container_spec.stop_grace_period if template and template.container_spec else None
    return DEFAULT_GRACE_PERIOD if grace is None or grace < 0 else timedelta(seconds=grace / SECOND)


def request_finish_time(template: TaskSpec | None) -> timedelta:
    return max(REQUEST_FINISH_TIME, grace_period(template))


def can_outlast_overlap_delay(template: TaskSpec | None) -> bool:
    return grace_period(template) > OVERLAP_DELAY
