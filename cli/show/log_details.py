"""Parses the details that the daemon attaches to log lines to identify their source."""

from __future__ import annotations

from urllib.parse import unquote


def parse_log_details(text: str) -> dict[str, str]:
    """Parse "a=1,b=x%2Cy" into {"a": "1", "b": "x,y"}. Values are percent-encoded so that they may contain commas."""
    pairs = (pair.partition("=") for pair in text.split(","))
    return {_percent_decode(key): _percent_decode(value) for key, _, value in pairs}


def _percent_decode(text: str) -> str:
    if "%" not in text:
        return text
    return unquote(text)
