"""Blocks non-admin users' registry requests to this node's own addresses, except for registries that an admin configured."""

from __future__ import annotations

import errno
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from common.auth import caller
from common.auth.caller import DEPLOY, VIEW
from common.net.local_addresses import is_local_address

_task_confined: ContextVar[bool] = ContextVar("task_confined", default=False)


class LocalAddressBlocked(OSError):
    """The destination is one of this node's own addresses."""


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


def non_local_socket_factory(address: tuple[Any, ...]) -> socket.socket:
    """Create a socket for aiohttp, checking the address after DNS resolution. Raises LocalAddressBlocked."""
    family, kind, protocol, _, sockaddr = address
    if is_local_address(str(sockaddr[0])):
        raise LocalAddressBlocked(
            errno.EACCES,
            "is an address of this node: only admins are allowed to use it, unless it is listed in insecure-registries",
        )
    return socket.socket(family, kind, protocol)
