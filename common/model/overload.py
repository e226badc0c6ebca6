"""Defines the record of a node or service whose load has been high for ten minutes (manager/controllers/load)."""

from __future__ import annotations

from datetime import datetime

from common.model.base import Spec

# The keys of `Node.overloads`.
CPU = "cpu"
MEMORY = "memory"
PROXY = "proxy"
# The key of `Service.overloads` that is not a route. No route contains a space.
MEMORY_LIMIT = "memory limit"

HIGH_USAGE = 0.9
RECOVERED_USAGE = 0.8  # lower, so that a value near the threshold alerts once


class Overload(Spec, frozen=True, kw_only=True):
    """Records an overload. `percent` is its value when it was detected, and `consumer` names its largest consumer, if it has one."""

    since: datetime
    percent: int
    consumer: str = ""
