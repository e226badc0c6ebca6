"""What users of stacks make this node ask registries for: it goes out of the machine, or to a registry of it that an admin named."""

from __future__ import annotations

import errno
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from common import caller
from common.caller import DEPLOY, VIEW
from common.nearby import is_local_address

_task_confined: ContextVar[bool] = ContextVar("wanted", default=False)


class LocalAddressError(OSError):
    """It is this node's."""


def is_confined() -> bool:
    """Whether such a user asks, or a task of his; or who may only look."""
    return _task_confined.get() or caller.current().role in (DEPLOY, VIEW)


@contextmanager
def task_confinement(*, confined: bool) -> Iterator[None]:
    """What is done inside is for a task; `confined`: such a user's."""
    token = _task_confined.set(confined)
    try:
        yield
    finally:
        _task_confined.reset(token)


def external_socket_factory(address: tuple[Any, ...]) -> socket.socket:
    """A socket for a connection, as aiohttp asks for it: by now a name means an address. Raises OwnAddress."""
    family, kind, protocol, _, place = address
    if is_local_address(str(place[0])):
        raise LocalAddressError(
            errno.EACCES, "is this node itself, whose registries only admins name, by its setting insecure-registries"
        )
    return socket.socket(family, kind, protocol)
