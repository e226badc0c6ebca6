"""Tracks whether registry requests are made for a confined user, who may reach this node's own addresses only if an admin listed them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from common.auth import caller
from common.auth.caller import DEPLOY, VIEW

_task_confined: ContextVar[bool] = ContextVar("task_confined", default=False)


def is_caller_confined() -> bool:
    """Return whether the current request is for a user with the deploy or view role, or for a confined task."""
    return _task_confined.get() or caller.current_caller().role in (DEPLOY, VIEW)


@contextmanager
def confine_registry_requests(*, confined: bool) -> Iterator[None]:
    """Set whether registry requests in the block are made for a confined user's task."""
    token = _task_confined.set(confined)
    try:
        yield
    finally:
        _task_confined.reset(token)
