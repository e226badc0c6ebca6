"""Defines how a node reports the requests that belong in the cluster's audit log although they change no stored object."""

from __future__ import annotations

import msgspec

PATH = "/shoal/v1/accesses"
STORED_VALUES_HEADER = "X-Shoal-Values-Of"  # names the stack, in each response that has its stored values
MAX_ACCESSES_PER_REPORT = 100


class Access(msgspec.Struct, frozen=True, kw_only=True):
    """Describes what a request did, as in "exec container web.1 (psql)". It never holds a value or a command's arguments."""

    action: str
    kind: str
    name: str
    id: str = ""
    detail: str = ""


class UserAccess(msgspec.Struct, frozen=True, kw_only=True):
    """Adds the caller, as in common/auth/caller.py, and the request's method and path."""

    access: Access
    at: float  # UNIX time
    user: str
    role: str
    address: str
    request: str


class AccessReport(msgspec.Struct, frozen=True, kw_only=True):
    accesses: list[UserAccess] = []
