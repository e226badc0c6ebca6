"""Describes how many lines a log search shows around each match."""

from __future__ import annotations

from typing import NamedTuple

MAX_CONTEXT_LINES = 1000  # on each side of a match
CONTEXT_HEADER = "Shoal-Context"  # a daemon that omits it has ignored the request for context
GROUP_SEPARATOR = b"--\n"  # marks omitted lines, as in grep


class LogContext(NamedTuple):
    before: int = 0
    after: int = 0


NO_CONTEXT = LogContext()
