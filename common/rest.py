"""Whether a node's own manager may end until somebody needs it (worker/membership/rest.py), as that manager tells it."""

from __future__ import annotations

import msgspec

PATH = "/shoal/v1/rest"  # on the manager's UNIX socket


class Duty(msgspec.Struct, frozen=True, kw_only=True):
    """`session`: its node has one with it, and was told all. `idle`: nothing would happen, or be lost, if it did not run.
    `networks`: names by id, also of those that are not listed."""

    session: bool
    idle: bool
    networks: dict[str, str] = {}
