"""Validates a service's web routes in isolation."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from urllib.parse import urlsplit

from common.compose.service_names import compose_service_key
from common.errors import InvalidArgument
from common.model import ServiceSpec
from common.specs.route_checks import check_web_route
from common.web.service_routes import routes_from_labels


def check_routes(spec: ServiceSpec) -> None:
    try:
        routes = (*spec.web, *routes_from_labels(spec))
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    if routes and spec.endpoint_spec and spec.endpoint_spec.mode == "dnsrr":
        raise InvalidArgument(
            f"route {routes[0].host_path} requires endpoint mode vip: the proxy cannot reach a dnsrr service"
        )
    for route in routes:
        check_web_route(route)
    counts = Counter(route.host_path for route in routes)
    if duplicate := next((name for name, count in counts.items() if count > 1), ""):
        raise InvalidArgument(f"route {duplicate} is specified more than once")
    _check_hostname_list(spec)


def _check_hostname_list(spec: ServiceSpec) -> None:
    routes = [route for route in spec.web if route.hostnames_from]
    if len(routes) > 1:
        raise InvalidArgument(
            f"routes {routes[0].host_path} and {routes[1].host_path} both set hostnames_from, but a service has one "
            "list: remove one. A listed name gets all paths of the route's hostname"
        )

    name = compose_service_key(spec.name, spec.labels)
    for route in routes:
        prefix = f"invalid web route {route.host_path!r}"
        if not _is_url_of(route.hostnames_from, {name.lower(), spec.name.lower(), "localhost"}):
            raise InvalidArgument(
                f"{prefix}: hostnames_from must be a URL of the service itself, such as http://{name}:8000/domains"
            )
        if route.client_ca:
            raise InvalidArgument(f"{prefix}: listed hostnames cannot use client_ca: remove it or hostnames_from")


def _is_url_of(url: str, hosts: Collection[str]) -> bool:
    if not url.isprintable() or " " in url:
        return False
    try:
        parts = urlsplit(url)
        return parts.scheme == "http" and parts.hostname in hosts and parts.username is None and parts.port != 0
    except ValueError:
        return False
