"""Translates `x-shoal.web` of a compose service into routes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys
from common.compose.names import EXPOSE_LABEL, StackContext
from common.compose.values import (
    ValueParser,
    as_bool,
    as_duration,
    as_labels,
    as_size,
    as_str,
    as_str_list,
    as_uint,
    parse_compose_value,
    parse_each,
)
from common.notation.renamed import ROUTE_KEYS
from common.notation.web import (
    BOOLEAN,
    DURATION,
    LINES,
    NUMBER,
    PAIRS,
    ROUTE_SETTINGS,
    SIZE,
    STRING_LIST,
    TEXT,
    WEB_LABEL,
    parse_web_route,
)
from common.text.booleans import parse_yaml_bool

TRAEFIK_PORT_LABEL = "shoal.traefik-port"  # on a container: the lowest TCP port in `expose` and `ports`
_PARSERS: dict[str, ValueParser] = {
    TEXT: as_str,
    BOOLEAN: as_bool,
    NUMBER: as_uint,
    SIZE: as_size,
    DURATION: as_duration,
    STRING_LIST: as_str_list,
    PAIRS: as_labels,
    LINES: as_str_list,
}
_REFERENCE_SECTIONS = {
    "basic_auth_secret": "secrets",
    "certificate": "secrets",
    "client_ca": "secrets",
    "error_pages": "configs",
}


def is_web_disabled(value: Any) -> bool:
    """Return whether `web` is false. A variable yields it as text."""
    return parse_yaml_bool(str(value)) is False


def translate_web_routes(value: Any, names: StackContext, where: str) -> list[dict[str, Any]]:
    """Translate one route or a list of them, each a string or a map. Raises ComposeError."""
    if isinstance(value, list):
        return parse_each(value, where, lambda item, at: _translate_route(item, names, at))
    return [] if value is None else [_translate_route(value, names, where)]


def find_route_references(value: Any, section: str) -> Iterator[str]:
    """Yield the keys in the project's `section` that one route or a list of them refers to."""
    routes = value if isinstance(value, list) else [value]
    settings = (setting for route in routes if isinstance(route, dict) for setting in route.items())
    for key, reference in settings:
        if _REFERENCE_SECTIONS.get(ROUTE_KEYS.current_name(key)) == section:
            yield from map(str, reference.values() if isinstance(reference, dict) else [reference])


def apply_default_route_port(spec: dict[str, Any], exposed: set[str]) -> None:
    """Record the ports of the compose file for routes that name none.

    The only TCP port in `expose` becomes a service label, which replaces no tasks. Otherwise, a Traefik router takes the lowest port
    of the file and the image, which only the node can determine.
    """
    numbers = [port.removesuffix("/tcp") for port in exposed if port.endswith("/tcp")]
    container_labels = spec["TaskTemplate"]["ContainerSpec"].get("Labels", {})
    labels = {name.lower() for name in (*spec["Labels"], *container_labels)}
    has_route_labels = any(name == WEB_LABEL or name.startswith("traefik.") for name in labels)
    has_port_label = any(name.endswith((f"{WEB_LABEL}.port", ".loadbalancer.server.port")) for name in labels)
    needs_port = (has_route_labels and not has_port_label) or any(
        not route.get("Port") for route in spec.get("Web", ())
    )
    if needs_port and len(numbers) == 1:
        spec["Labels"][EXPOSE_LABEL] = numbers[0]
    elif has_traefik_router(labels) and not has_port_label:
        published = spec["EndpointSpec"]["Ports"]
        targets = [port["TargetPort"] for port in published if port.get("Protocol", "tcp") == "tcp"]
        if lowest := min([*map(int, numbers), *targets], default=0):
            spec["TaskTemplate"]["ContainerSpec"]["Labels"] = {**container_labels, TRAEFIK_PORT_LABEL: str(lowest)}


def has_traefik_router(labels: Iterable[str]) -> bool:
    return any(name.lower().startswith("traefik.http.routers.") for name in labels)


def _translate_route(value: Any, names: StackContext, where: str) -> dict[str, Any]:
    if not isinstance(value, dict):
        if str(value).lower() in ("true", "false"):
            raise ComposeError(where, "a route needs a hostname, such as shop.example.com")
        if isinstance(value, str) and "," in value:
            routes = ", ".join(f'"{route.strip()}"' for route in value.split(","))
            raise ComposeError(where, f"invalid web route {value!r}: write several routes as a list: [{routes}]")
        return parse_compose_value(parse_web_route, value, where)
    entry = check_compose_keys(value, ("address", *ROUTE_SETTINGS), where, ROUTE_KEYS)
    if not entry.get("address"):
        raise ComposeError(where, "address is required, such as {address: shop.example.com}")
    route = parse_compose_value(parse_web_route, entry["address"], f"{where}.address")
    for key, (field, kind) in ROUTE_SETTINGS.items():
        if entry.get(key) is not None:
            route[field] = _PARSERS[kind](entry[key], f"{where}.{key}")
            if section := _REFERENCE_SECTIONS.get(key):
                route[field] = _resolve_references(route[field], section, names, f"{where}.{key}")
    return route


def _resolve_references(value: Any, section: str, names: StackContext, where: str) -> Any:
    if isinstance(value, dict):
        return {str(status): names.resolve_name(section, name, f"{where}.{status}") for status, name in value.items()}
    return names.resolve_name(section, value, where)
