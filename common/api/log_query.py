"""Parses the search parameters that all log endpoints share."""

from __future__ import annotations

from aiohttp import web

from common.api.http import query_int
from common.errors import InvalidArgument
from common.protocol.log_context import CONTEXT_HEADER, MAX_CONTEXT_LINES, NO_CONTEXT, LogContext
from common.text.regexes import compile_log_pattern


def parse_log_search(request: web.Request) -> tuple[str, LogContext]:
    """Return the pattern, or "" if there is none, and the context of its matches. Raises InvalidArgument."""
    pattern = request.query.get("grep", "")
    context = LogContext(_parse_line_count(request, "before"), _parse_line_count(request, "after"))
    if pattern:
        compile_log_pattern(pattern)
    elif context != NO_CONTEXT:
        raise InvalidArgument("the parameters 'before' and 'after' show lines around a match: also set 'grep'")
    return pattern, context


def confirm_log_search(pattern: str, context: LogContext) -> dict[str, str]:
    """Return the response headers from which a client learns that the search was applied."""
    headers = {"Shoal-Filtered": "1"} if pattern else {}
    if context != NO_CONTEXT:
        headers[CONTEXT_HEADER] = "1"
    return headers


def _parse_line_count(request: web.Request, name: str) -> int:
    count = query_int(request, name) or 0
    if not 0 <= count <= MAX_CONTEXT_LINES:
        raise InvalidArgument(f"invalid value {count} for parameter {name!r}: must be from 0 to {MAX_CONTEXT_LINES}")
    return count
