"""Forms the request for the facts from which the platforms of a stack's builds are chosen."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from cli.api.urls import stack_api_path, with_query
from common.compose.errors import ComposeError
from common.compose.names import StackContext
from common.composefile.bind_mounts import resolve_mounts
from common.composefile.load import MergedComposeFiles


def platforms_target(stack: str, compose: MergedComposeFiles) -> str:
    constraints = {text for service in compose["services"].values() for text in list_constraints(service)}
    query = {"constraint": sorted(constraints), "volume": [*_list_volumes_of_builds(stack, compose)]}
    return with_query(stack_api_path(stack, "platforms"), query)


def _list_volumes_of_builds(stack: str, compose: MergedComposeFiles) -> Iterator[str]:
    """Yield SERVICE=VOLUME for each named volume of the services with `build`."""
    names = StackContext(stack, {"volumes": compose["volumes"]})
    for key, service in compose["services"].items():
        with suppress(ComposeError):  # the deploy reports it with its line
            for mount in resolve_mounts(key, compose) if service.get("build") else ():
                if mount.get("type") == "volume" and mount.get("source"):
                    yield f"{key}={names.resolve_name('volumes', str(mount['source']), key)}"


def list_constraints(service: dict[str, Any]) -> list[str]:
    """Return the placement constraints of a compose service, which need not be valid."""
    value: Any = service
    for key in ("deploy", "placement", "constraints"):
        value = value.get(key) if isinstance(value, dict) else None
    if isinstance(value, list):
        return [*map(str, value)]
    return [value] if isinstance(value, str) else []
