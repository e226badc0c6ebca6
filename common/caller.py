"""Who asks: known where a request comes in, and told to the managers with everything that it makes them do."""

from __future__ import annotations

from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Mapping
from contextvars import ContextVar

import msgspec

CALLER_HEADER = "X-Shoal-Caller"  # between a node's daemon and its manager alone: clients cannot send it on
FORWARDED_HEADER = "X-Api-Version"  # of requests that a client made, and its node hands on to the manager
ADMIN, DEPLOY, VIEW, METRICS = ROLES = ("admin", "deploy", "view", "metrics")


class Caller(msgspec.Struct, frozen=True, gc=False):
    """`name` of a user of the cluster, of a client's certificate or of the machine; "" where a daemon acts by itself.

    `stacks`: those that a role is confined to. `address`: "" for who came by a UNIX socket.
    """

    name: str = ""
    role: str = ADMIN
    stacks: tuple[str, ...] = ()
    address: str = ""


DAEMON = Caller()
_current: ContextVar[Caller] = ContextVar("caller", default=DAEMON)


def current() -> Caller:
    """Whose request is being served."""
    return _current.get()


def set_caller(caller: Caller) -> None:
    """For the rest of this request, and of what it starts."""
    _current.set(caller)


def caller_headers() -> dict[str, str]:
    """What tells a manager who makes this daemon ask."""
    caller = current()
    return {} if caller == DAEMON else {CALLER_HEADER: urlsafe_b64encode(msgspec.json.encode(caller)).decode()}


def caller_from_headers(headers: Mapping[str, str]) -> Caller:
    """Who makes a daemon ask its manager."""
    text = headers.get(CALLER_HEADER)
    return msgspec.json.decode(urlsafe_b64decode(text), type=Caller) if text else DAEMON
