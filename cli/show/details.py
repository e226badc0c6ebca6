"""Details that the daemon sends with lines of a log: whose they are."""

from __future__ import annotations


def parse_log_details(text: str) -> dict[str, str]:
    """ "a=1,b=x%2Cy" → {"a": "1", "b": "x,y"}: written as a query, so that values may hold commas."""
    pairs = (pair.partition("=") for pair in text.split(","))
    return {_percent_decode(key): _percent_decode(value) for key, _, value in pairs}


def _percent_decode(text: str) -> str:
    if "%" not in text:
        return text
    from urllib.parse import unquote

    return unquote(text)
