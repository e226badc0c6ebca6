"""Builds the administration API's page from the handlers' docstrings and the route policy. docs/generate.py writes it.

A docstring publishes its endpoint with a paragraph that starts with the request in backticks and a colon. From there on, the
docstring is Markdown, with links relative to docs/reference/. Earlier paragraphs are for developers, and are not published.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

from common.auth.caller import ADMIN
from common.auth.route_policy import RESTRICTED_ROLES, ROUTE_POLICY

REPOSITORY = Path(__file__).parents[1]
SERVER_PACKAGES = ("manager", "worker")
METHODS = ("GET", "POST", "PUT", "DELETE")
REQUEST = re.compile(rf"`((?:{'|'.join(METHODS)}) /[^`\s]*)`:")
DESCRIPTION = re.compile(rf"(?:\A|\n\n){REQUEST.pattern}(.*)", re.DOTALL)
PLACEHOLDER = re.compile(r"(?<=/)(?:[A-Z]+|{\w+})(?=/|$)")
INTRO = """# Administration API

```bash
curl --unix-socket /run/shoal/shoal.sock http://localhost/shoal/v1/cluster/volumes
```

Scripts can call these endpoints to administer a cluster. They extend the [Engine API](api.md), and use its socket and
[TCP port](users.md#the-tcp-api). Each entry names the [roles](roles.md) that can call it, unless only admins can.

Most of these endpoints require a manager node. Send JSON bodies with `Content-Type: application/json`. A path cannot have a `.` or
`..` segment, use `%2F` as a separator, or be encoded twice. "Streams" means that the response has one JSON object per line. This page
omits the endpoints and parameters that only serve Shoal's own client and dashboard.
"""
# The paths of each section, without /shoal/v1 and /cluster. The longest matching prefix decides.
SECTIONS = {
    "Stacks and containers": ("/stacks", "/services/", "/containers"),
    "Previews": ("/preview",),
    "Cluster": ("/",),
    "Monitoring": ("/audit", "/checkup", "/doctor", "/receivers", "/repair", "/usage", "/web/history", "/web/requests"),
    "Routes": ("/web",),
    "Volumes and backups": ("/pins", "/restores", "/volumes"),
    "Images and registries": (
        "/accounts",
        "/image-check",
        "/images",
        "/old-builds",
        "/references",
        "/registry",
        "/system/df",
    ),
    "Event attributes": ("/events",),
    "Service health": ("/services",),
}


class Endpoint(NamedTuple):
    route: str  # the key in ROUTE_POLICY
    request: str  # as the docstring spells it, with placeholders and a query
    description: str


def render_admin_api() -> str:
    parts = [INTRO]
    for title in SECTIONS:
        parts.append(f"## {title}\n")
        parts.extend(_format_endpoint(endpoint) for endpoint in find_endpoints() if _find_section(endpoint) == title)
    return "\n".join(parts)


@cache
def find_endpoints() -> list[Endpoint]:
    """Return the endpoints that docstrings publish, ordered by path and method."""
    files = [path for package in SERVER_PACKAGES for path in (REPOSITORY / package).rglob("*.py")]
    endpoints = [endpoint for path in files for endpoint in parse_endpoints(path.read_text())]
    return sorted(endpoints, key=_sort_key)


def parse_endpoints(source: str) -> Iterator[Endpoint]:
    """Yield the endpoints that a module publishes. Raises ValueError for an unknown route or an empty description."""
    if not REQUEST.search(source):
        return

    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.AsyncFunctionDef) and (match := DESCRIPTION.search(ast.get_docstring(node) or "")):
            request = match[1]
            description = match[2].strip()
            if not description:
                raise ValueError(f"the docstring of {node.name} has no description of {request}")
            yield Endpoint(_find_route(request), request, description)


def _find_route(request: str) -> str:
    pattern = PLACEHOLDER.sub("*", request.partition("?")[0])
    for route in ROUTE_POLICY:
        if PLACEHOLDER.sub("*", route) == pattern:
            return route
    raise ValueError(f"a docstring describes {request}, which is not in common/auth/route_policy.py")


def _sort_key(endpoint: Endpoint) -> tuple[list[str], int]:
    method, path = endpoint.route.split()
    return path.split("/"), METHODS.index(method)


def _find_section(endpoint: Endpoint) -> str:
    path = endpoint.route.split()[1].removeprefix("/shoal/v1").removeprefix("/cluster")
    titles = {prefix: title for title, prefixes in SECTIONS.items() for prefix in prefixes if path.startswith(prefix)}
    return titles[max(titles, key=len)]


def _format_endpoint(endpoint: Endpoint) -> str:
    entry = f"### `{endpoint.request}`\n\n{endpoint.description}\n"
    roles = [role for role in RESTRICTED_ROLES if role in ROUTE_POLICY[endpoint.route]]
    if roles:
        entry += f"\nRoles: {', '.join([ADMIN, *roles])}.\n"
    return entry
