"""Computes a service's routes from its spec and labels, plus the automatic .localhost route."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import msgspec

from common.compose.names import EXPOSE_LABEL, NO_AUTOMATIC_ROUTE_LABEL, STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import compose_service_key
from common.model import ServiceSpec, WebRoute
from common.model.web import TLS_BOTH, TLS_HTTPS
from common.notation.web import WEB_LABEL, normalize_hostname, parse_route_labels
from common.one_off import ONE_OFF_LABEL
from common.traefik.shared_middlewares import MiddlewareLabels, defined_middlewares, referenced_middlewares

if TYPE_CHECKING:
    from common.traefik.labels import TraefikRoutes

# private TLDs, for which public CAs issue no certificates
PRIVATE_TLDS = (
    "localhost",
    "internal",
)
_COUNTRY_SUFFIX_LABELS = ("ac", "co", "com", "edu", "gov", "ne", "net", "or", "org")
PROBE_SCHEME_HEADER = "x-shoal-scheme"  # in the response to a probe: whether the proxy took it for http or https
DASHBOARD_PROBE_SCHEME = "dashboard"  # its value if the dashboard's domain has responded
CLUSTER_PROBE_PATH = (
    "/.well-known/acme-challenge/shoal"  # front proxies pass this HTTP path through, like ACME challenges
)
NON_HTTP_PORTS = {  # well-known ports of other protocols
    *(21, 22, 23, 25, 53, 110, 143, 389, 445, 465, 587, 636, 993, 995, 1433, 1521, 1883, 2049, 2181, 3306, 3389, 4222, 5432, 5672, 5900),
    *(6379, 6432, 6667, 8883, 9042, 9092, 11211, 27017, 33060, 50051),
}  # fmt: skip


def all_web_routes(spec: ServiceSpec) -> tuple[WebRoute, ...]:
    """Return the explicit routes, and the automatic localhost route unless one of them has its address."""
    explicit = explicit_web_routes(spec)
    automatic = (
        route for route in _localhost_route(spec) if all(route.host_path != other.host_path for other in explicit)
    )
    return (*explicit, *automatic)


def explicit_web_routes(spec: ServiceSpec) -> tuple[WebRoute, ...]:
    """Return the explicitly configured routes. Invalid labels are skipped here, because they are rejected when first set."""
    routes = tuple(spec.web)
    if WEB_LABEL in spec.labels:
        with suppress(ValueError):
            routes = (*routes, *routes_from_labels(spec))
    if not all(_is_normalized(name) for route in routes for name in route.redirect_from):
        routes = tuple(normalize_routes(routes))  # earlier releases stored any text in `redirect_from`
    if spec.traefik:
        defined = {route.host_path for route in routes}
        routes = (*routes, *(r for r in traefik_routes(spec).routes if r.host_path.rstrip("/") not in defined))
    if EXPOSE_LABEL in spec.labels and (port := _default_route_port(spec)):
        routes = tuple(
            route if route.port or route.redirect else msgspec.structs.replace(route, port=port) for route in routes
        )
    return routes


def _default_route_port(spec: ServiceSpec) -> int:
    """Return the port that the service's EXPOSE_LABEL names, or 0 if it has no valid one."""
    text = spec.labels.get(EXPOSE_LABEL, "")
    return int(text) if text.isdecimal() and len(text) <= 5 and int(text) < 1 << 16 else 0


def normalize_routes(routes: Iterable[WebRoute]) -> Iterator[WebRoute]:
    """Yield the routes with their hostnames in lowercase ASCII, omitting invalid hostnames.

    Certificates and HAProxy's map files accept only this form. New specs are normalized before they are stored, so only data from
    earlier releases needs this.
    """
    for route in routes:
        if host := normalize_hostname(route.host):
            aliases = [*filter(None, map(normalize_hostname, route.redirect_from))]
            yield msgspec.structs.replace(route, host=host, redirect_from=aliases)


@lru_cache(maxsize=10_000)
def _is_normalized(name: str) -> bool:
    return bool(name) and normalize_hostname(name) == name


def with_normalized_redirects(route: WebRoute) -> WebRoute:
    """Return the route with the names in `redirect_from` in lowercase ASCII. Invalid names are left for validation to report."""
    return msgspec.structs.replace(
        route, redirect_from=[normalize_hostname(name) or name for name in route.redirect_from]
    )


def routes_from_labels(spec: ServiceSpec) -> tuple[WebRoute, ...]:
    """Return the routes from `shoal.web` labels. Raises ValueError."""
    return _parse_labels(frozenset((name, text) for name, text in spec.labels.items() if name.startswith(WEB_LABEL)))


def traefik_routes(spec: ServiceSpec) -> TraefikRoutes:
    """Translate the Traefik labels of the service and its containers, even if Traefik support is disabled."""
    from common.traefik.labels import TraefikRoutes, translate_traefik_labels  # most clusters never need it

    routes = translate_traefik_labels(frozenset((spec.traefik_middlewares | own_traefik_labels(spec)).items()))
    if routes.routes and spec.endpoint_spec and spec.endpoint_spec.mode == "dnsrr":
        return TraefikRoutes(
            notes=("Traefik labels are ignored because routes are not supported with endpoint mode dnsrr",)
        )
    return routes


def closed_traefik_paths(spec: ServiceSpec) -> set[str]:
    """Return the hosts and paths that are closed because of unsupported Traefik labels."""
    if not spec.traefik:
        return set()
    defined = {route.host_path for route in explicit_web_routes(msgspec.structs.replace(spec, traefik=False))}
    return {route.host_path for route in explicit_web_routes(spec) if route.maintenance} - defined


def own_traefik_labels(spec: ServiceSpec) -> dict[str, str]:
    """Return the Traefik labels of the service and its containers."""
    container = spec.task_template.container_spec
    labels = (container.labels if container else {}) | spec.labels
    return {name: text for name, text in labels.items() if is_traefik_label(name)}


def defined_traefik_middlewares(spec: ServiceSpec) -> dict[str, MiddlewareLabels]:
    return defined_middlewares(labels) if (labels := own_traefik_labels(spec)) else {}


def referenced_traefik_middlewares(spec: ServiceSpec) -> set[str]:
    """Return the names of the middlewares that the service uses, or none if its Traefik labels are not in effect."""
    return referenced_middlewares(spec.traefik_middlewares | own_traefik_labels(spec)) if spec.traefik else set()


def is_traefik_label(label: str) -> bool:
    return label[:8].lower() == "traefik."


@lru_cache(maxsize=1000)
def _parse_labels(labels: frozenset[tuple[str, str]]) -> tuple[WebRoute, ...]:
    routes = msgspec.convert(parse_route_labels(dict(labels)), tuple[WebRoute, ...])
    return tuple(map(with_normalized_redirects, routes))


def _localhost_route(spec: ServiceSpec) -> Iterator[WebRoute]:
    """Yield https://SERVICE.STACK.localhost for a service from `shoal up` that publishes exactly one likely HTTP port."""
    stack, endpoint = spec.labels.get(STACK_LABEL, ""), spec.endpoint_spec
    if not runtime_policy(spec.labels).has_project_names or not stack or endpoint is None:
        return
    if NO_AUTOMATIC_ROUTE_LABEL in spec.labels or ONE_OFF_LABEL in spec.labels:
        return
    ports = {port.target_port for port in endpoint.ports if (port.protocol, port.publish_mode) == ("tcp", "ingress")}
    if len(ports) == 1 and not ports & NON_HTTP_PORTS:
        name = compose_service_key(spec.name, spec.labels)
        prefix = ".".join(part.replace("_", "-").strip("-") for part in (name, stack))
        if host := normalize_hostname(f"{prefix}.localhost"):
            yield WebRoute(host=host, port=ports.pop())


def route_secret_and_config_ids(spec: ServiceSpec) -> Iterator[str]:
    """Yield the IDs of the secrets and configs that a stored service's routes reference."""
    for route in spec.web:
        yield from filter(None, (route.certificate, route.client_ca, route.basic_auth_secret, *route.errors.values()))


def route_hostnames(routes: Iterable[WebRoute]) -> set[str]:
    """Return the hostnames that the routes serve or redirect."""
    return {name for route in routes for name in (route.host, *route.redirect_from)}


def login_hostnames(routes: Iterable[WebRoute]) -> Iterator[str]:
    """Yield the hostnames in `forward_auth`. The proxy sends those requests to a route if one has the hostname."""
    for route in routes:
        with suppress(ValueError):  # validation reports it
            if route.login and (hostname := urlsplit(route.login).hostname):
                yield hostname


def is_localhost_name(host: str) -> bool:
    return host.rpartition(".")[2] == "localhost"


def is_private_hostname(host: str) -> bool:
    return host.rpartition(".")[2] in PRIVATE_TLDS


def terminates_tls(route: WebRoute) -> bool:
    return route.tls in (TLS_HTTPS, TLS_BOTH)


def needs_acme_certificate(route: WebRoute) -> bool:
    return terminates_tls(route) and not route.certificate and not is_private_hostname(route.host)


def acme_hostnames(routes: Iterable[WebRoute]) -> list[str]:
    """Return the hostnames that need ACME certificates, and for which nodes may receive challenges."""
    hosts = (host for route in routes if needs_acme_certificate(route) for host in (route.host, *route.redirect_from))
    return sorted({host for host in hosts if not is_private_hostname(host)})


def covers_hostname(certified: Collection[str], name: str) -> bool:
    """Return whether a certificate for the names in `certified` is valid for `name`, directly or by wildcard."""
    return name in certified or covering_wildcard(name) in certified


def covering_wildcard(name: str) -> str:
    return "*." + name.partition(".")[2]


def registered_domain(name: str) -> str:
    """Approximate the registered domain, the unit of CA rate limits. Of longer public suffixes, it knows only those like co.uk."""
    labels = name.split(".")
    has_long_suffix = len(labels) > 2 and len(labels[-1]) == 2 and labels[-2] in _COUNTRY_SUFFIX_LABELS
    return ".".join(labels[-3:] if has_long_suffix else labels[-2:])
