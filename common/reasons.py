"""Why a request came to nothing, in words for people."""

from __future__ import annotations


def describe_request_error(error: BaseException) -> str:
    """aiohttp's own sentence about a connection that failed shows its TLS context, too."""
    host, port, told = (getattr(error, name, None) for name in ("host", "port", "strerror"))
    if host and port and told:
        return f"cannot connect to {host}:{port} ({told})"
    if isinstance(error, TimeoutError) and not str(error):
        return "no answer in time"
    return str(error) or type(error).__name__
