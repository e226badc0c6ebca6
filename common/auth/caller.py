"""Tracks the caller of the current API request, and includes that identity in every resulting call to a manager."""

from __future__ import annotations

from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Mapping
from contextvars import ContextVar

import msgspec

from common.previews import parse_preview_name

CALLER_HEADER = "X-Shoal-Caller"  # only from a daemon to its manager; stripped from client requests
FORWARDED_HEADER = "X-Api-Version"  # marks a client request that the node forwards to the manager
ADMIN, DEPLOY, VIEW, METRICS = ROLES = ("admin", "deploy", "view", "metrics")


class Caller(msgspec.Struct, frozen=True, gc=False):
    """Identifies the sender of a request.

    `name` is a cluster user, a client certificate's name or a local user; it is empty for the daemon's own requests. `stacks` are
    the stacks that the role is confined to, and `preview_groups` are those of them that name a preview group.
    `address` is empty for a UNIX socket. `is_repository` marks the confined commits of a followed stack, which act for no user.
    """

    name: str = ""
    role: str = ADMIN
    stacks: tuple[str, ...] = ()
    address: str = ""
    preview_groups: tuple[str, ...] = ()
    is_repository: bool = False

    def has_stack(self, name: str) -> bool:
        """Return whether the name is in `stacks`, or is an existing or future preview of one of the `preview_groups`."""
        if name in self.stacks:
            return True
        preview = parse_preview_name(name)
        return preview is not None and preview.group in self.preview_groups


DAEMON = Caller()
_current: ContextVar[Caller] = ContextVar("caller", default=DAEMON)


def current_caller() -> Caller:
    return _current.get()


def set_caller(caller: Caller) -> None:
    """Set the caller for the rest of this request and for the tasks it starts."""
    _current.set(caller)


def caller_headers() -> dict[str, str]:
    caller = current_caller()
    return {} if caller == DAEMON else {CALLER_HEADER: urlsafe_b64encode(msgspec.json.encode(caller)).decode()}


def caller_from_headers(headers: Mapping[str, str]) -> Caller:
    text = headers.get(CALLER_HEADER)
    return msgspec.json.decode(urlsafe_b64decode(text), type=Caller) if text else DAEMON
