"""Adds `noindex` and the group's password to the routes of previews.

This happens when routes are sent to nodes, so no stored spec can omit them, and a changed group applies to running previews.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from common.model import PreviewGroupSpec, WebRoute
from common.model.web import TLS_OFF, TLS_PASSTHROUGH

ROBOTS_HEADER = "X-Robots-Tag"


def describe_route_conflict(group: PreviewGroupSpec, route: WebRoute) -> str:
    """Return why the proxy cannot apply both the route's settings and the group's, or ""."""
    if route.tls == TLS_PASSTHROUGH:
        return "the proxy cannot add noindex or a password to a route with TLS passthrough"
    if group.basic_auth_secret and (route.basic_auth_secret or route.users):
        return f"a request cannot carry both the route's own password and that of preview group {group.name}"
    return ""


def protect_preview_routes(group: PreviewGroupSpec, routes: Sequence[WebRoute]) -> list[WebRoute]:
    """Return the routes for the proxies. Each `redirect_from` hostname becomes a route, because only routes have settings."""
    redirects = {alias: _redirect_route(alias, route) for route in routes for alias in route.redirect_from}
    return [_protect_route(group, route) for route in (*routes, *redirects.values())]


def _redirect_route(alias: str, target: WebRoute) -> WebRoute:
    return WebRoute(
        host=alias,
        tls=target.tls,
        certificate=target.certificate,
        redirect=replace(target, path="").url,
        redirect_permanent=True,
    )


def _protect_route(group: PreviewGroupSpec, route: WebRoute) -> WebRoute:
    headers = {name: value for name, value in route.headers.items() if name.lower() != ROBOTS_HEADER.lower()}
    headers[ROBOTS_HEADER] = "noindex"
    route = replace(route, headers=headers, redirect_from=[])

    if describe_route_conflict(group, route):  # the group has changed since the deploy
        tls = TLS_OFF if route.tls == TLS_PASSTHROUGH else route.tls
        return replace(route, tls=tls, maintenance=True)
    # A redirect serves no content, and it also responds without TLS, where a password must not be requested.
    if route.redirect or not group.basic_auth_secret:
        return route

    # The application must not learn the password, or reject it as a failed login of its own.
    request_headers = {"Authorization": "", **route.request_headers}
    return replace(route, basic_auth_secret=group.basic_auth_secret, request_headers=request_headers)
