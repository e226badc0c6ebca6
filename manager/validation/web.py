"""Checks a service's web routes for conflicts with other services."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from urllib.parse import urlsplit

from common.compose.names import STACK_LABEL
from common.errors import InvalidArgument
from common.model import Node, Service, ServiceSpec, WebRoute
from common.web.haproxy_support import describe_unsupported_setting
from common.web.hostname_lists import find_listing_route
from common.web.service_routes import (
    closed_traefik_paths,
    explicit_web_routes,
    is_localhost_name,
    route_hostnames,
)
from manager.state.cluster_version import check_cluster_version
from manager.state.lookup import node_name, redact_if_hidden
from manager.state.previews.previews import find_group_of_stack
from manager.state.web.dashboard_domain import list_proxy_ports
from manager.store.base import StoreView
from manager.validation.dashboard_domain import check_dashboard_hostname_unclaimed

_EXCLUSIVE, _WEIGHTED = "exclusive", "weighted"
_CLOSED = "closed"  # by a Traefik router that is not supported


def check_hostname_list_supported(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> None:
    if find_listing_route(spec) and not find_listing_route(old):
        check_cluster_version(view, "0.9.0", "hostnames_from")


def check_proxies_support_routes(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> None:
    """Raise InvalidArgument if a node's HAProxy would disable a route of `spec`, unless it has already disabled it in `old`."""
    routes = [route for route in explicit_web_routes(spec) if route.login or route.max_body]
    if not routes:
        return

    deployed = explicit_web_routes(old)
    for node in view.all(Node):
        version = node.description.haproxy_version
        if not version or node.status.state == "down":
            continue
        disabled = {route.host_path for route in deployed if describe_unsupported_setting(route, version)}
        for route in routes:
            cause = describe_unsupported_setting(route, version, f"node {node_name(node)}")
            if cause and route.host_path not in disabled:
                raise InvalidArgument(f"route {route.host_path}: {cause}, or remove the setting")


def check_web_routes_unclaimed(view: StoreView, spec: ServiceSpec, old: ServiceSpec, service_id: str) -> None:
    """Raise InvalidArgument if `spec` claims the dashboard's hostname, or an address that it cannot share with another service.

    Claims that `old` already made are not checked, because earlier releases accepted some conflicts.
    """
    check_dashboard_hostname_unclaimed(view, spec)
    held = claimed_addresses(old)
    claims_of: dict[str, dict[str, str]] = {}  # by service ID
    for address, sharing_key in claimed_addresses(spec).items():
        if held.get(address) == sharing_key:
            continue
        for other in (*view.find(Service, "web", address), *view.find(Service, "redirect", address)):
            if other.id == service_id:
                continue
            if other.id not in claims_of:
                claims_of[other.id] = claimed_addresses(other.spec)
            other_key = claims_of[other.id][address]
            if not can_share_address(sharing_key, other_key):
                owner = redact_if_hidden(view, other, f"service '{other.spec.name}' ({other.id})")
                advice = (
                    "choose another route, or set a weight on both to share it"
                    if {sharing_key, other_key} <= {_EXCLUSIVE, _WEIGHTED}
                    else "a hostname in redirect_from cannot be shared, so choose another one"
                )
                if _CLOSED in (sharing_key, other_key):
                    advice = "an unsupported Traefik router closes it, so remove that router or change its rule"
                raise InvalidArgument(f"route {address} is already in use by {owner}: {advice}", ("service", other.id))


def have_conflicting_routes(first: ServiceSpec, second: ServiceSpec) -> bool:
    """Return whether both services claim an address that they cannot share."""
    ours = claimed_addresses(first)
    theirs = claimed_addresses(second)
    return not all(can_share_address(ours[each], theirs[each]) for each in ours.keys() & theirs.keys())


def can_share_address(sharing_key: str, other_key: str) -> bool:
    return sharing_key == other_key != _EXCLUSIVE


def claimed_addresses(spec: ServiceSpec) -> dict[str, str]:
    """Map each claimed address to a sharing key. Services with equal keys can share an address, except for `_EXCLUSIVE`."""
    routes = explicit_web_routes(spec)
    redirects = {name: f"redirect to {route.host}" for route in routes for name in route.redirect_from}
    claims = {route.host_path: _WEIGHTED if route.weight else _EXCLUSIVE for route in routes}
    return redirects | claims | dict.fromkeys(sorted(closed_traefik_paths(spec)), _CLOSED)


def describe_unreachable_forward_auth(view: StoreView, route: WebRoute, own_routes: Iterable[WebRoute] = ()) -> str:
    """Return an error if `forward_auth` names a service, which only containers can resolve, and otherwise ""."""
    host = urlsplit(route.login).hostname if route.login else None
    if not host or "." in host or ":" in host or host == "localhost":
        return ""
    if view.find(Service, "host", host) or any(other.host == host for other in own_routes):
        return ""
    return (
        f"every login fails, because forward_auth uses the name {host}, which the nodes cannot resolve: "
        f"give that service a route such as {host}.internal, and use it in the URL"
    )


def check_proxy_port_conflict(view: StoreView, ports: Collection[str], spec: ServiceSpec, service_id: str) -> None:
    """Raise InvalidArgument if `ports` (such as "80/tcp") includes a proxy port while a service has a hostname outside `localhost`.

    Such routes need the proxy's ports on every node. `spec` replaces that of `service_id`, so routes that it removes do not count.
    Neither do those of previews, which must not keep production from starting.
    """
    if not ports:
        return
    keys = (f"{number}/tcp" for number in list_proxy_ports(view))
    port = next((key for key in keys if key in ports), "")
    if not port:
        return

    for service in view.all(Service):
        name = _first_external_hostname(service.spec)
        if name and service.id == service_id:
            name = _first_external_hostname(spec)
        if name and not find_group_of_stack(view, service.spec.labels.get(STACK_LABEL, "")):
            owner = redact_if_hidden(view, service, f"service '{service.spec.name}' ({name})")
            raise InvalidArgument(
                f"port '{port}' is already in use by the proxy for {owner}: expose this service with --web instead",
                ("service", service.id),
            )


def _first_external_hostname(spec: ServiceSpec) -> str:
    hostnames = route_hostnames(explicit_web_routes(spec))
    return min((name for name in hostnames if not is_localhost_name(name)), default="")
