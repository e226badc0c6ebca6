"""Detects a daemon that has ignored a part of a log search."""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import Any

from cli.api.errors import CliError
from common.protocol.log_context import CONTEXT_HEADER


def check_context_support(query: Mapping[str, Any], response_headers: Container[str]) -> None:
    needs_context = "before" in query or "after" in query
    if needs_context and CONTEXT_HEADER.lower() not in response_headers:
        raise CliError("-A, -B and -C need Shoal 0.9.0, but the daemon is older: upgrade it, or omit them")
