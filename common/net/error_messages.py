"""Describes failed requests for users."""

from __future__ import annotations


def describe_request_error(error: BaseException) -> str:
    """Return a short description of the error. aiohttp's own message for a failed connection would include its TLS context."""
    host, port, reason = (getattr(error, name, None) for name in ("host", "port", "strerror"))
    if host and port and reason:
        return f"cannot connect to {host}:{port} ({reason})"
    if isinstance(error, TimeoutError) and not str(error):
        return "request timed out"
    return str(error) or type(error).__name__
