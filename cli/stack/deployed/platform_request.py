"""Forms the request for the facts from which the platforms of a stack's builds are chosen."""

from __future__ import annotations

from typing import Any

from cli.api.urls import stack_api_path, with_query
from common.composefile.load import MergedComposeFiles


def platforms_target(stack: str, compose: MergedComposeFiles) -> str:
    constraints = {text for service in compose["services"].values() for text in list_constraints(service)}
    return with_query(stack_api_path(stack, "platforms"), {"constraint": sorted(constraints)})


def list_constraints(service: dict[str, Any]) -> list[str]:
    """Return the placement constraints of a compose service, which need not be valid."""
    value: Any = service
    for key in ("deploy", "placement", "constraints"):
        value = value.get(key) if isinstance(value, dict) else None
    if isinstance(value, list):
        return [*map(str, value)]
    return [value] if isinstance(value, str) else []
