"""Finds the hostnames that a route would take from another stack. Previews, commits and wildcard grants share this rule.

Any path of a hostname has the origin and the certificate of the whole site, so the rule compares hostnames, not addresses.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress

from common.api.parse import convert_json_object
from common.compose.names import STACK_LABEL
from common.compose.project import translate_project
from common.compose.spelling import with_legacy_key_names
from common.errors import ShoalError
from common.model import ListedHostname, Service, ServiceSpec, Stack, WebCertificate
from common.model.web import TLS_BOTH, TLS_HTTPS, TLS_OFF, TLS_PASSTHROUGH
from common.web.service_routes import covering_wildcard, explicit_web_routes, normalize_routes
from manager.state.overlay_view import committed_view
from manager.store.base import StoreView
from manager.validation.normalization import normalize_spec

IsOwnStack = Callable[[str], bool]


def find_taken_hostname(view: StoreView, name: str, is_own: IsOwnStack, *, includes_wildcards: bool = False) -> str:
    """Return a hostname of another stack whose requests a route for `name` could receive, or "".

    With `includes_wildcards`, another stack's wildcard route counts as well.
    """
    candidates = [name]
    if name.startswith("*."):
        candidates += _list_partly_served(view, name)
    elif includes_wildcards:
        candidates.append(covering_wildcard(name))

    for host in candidates:
        services = (*view.find(Service, "host", host), *view.find(Service, "redirect", host))
        if not all(is_own(service.spec.labels.get(STACK_LABEL, "")) for service in services):
            return host
    return ""


def is_external_login_hostname(view: StoreView, name: str, is_own: IsOwnStack) -> bool:
    """Return whether a first route for `name` would take over the `forward_auth` requests of another stack."""
    if view.find(Service, "host", name) or committed_view(view).find(Service, "host", name):
        return False
    services = view.find(Service, "login_host", name)
    return not all(is_own(service.spec.labels.get(STACK_LABEL, "")) for service in services)


def covers_other_http_site(view: StoreView, wildcard: str, is_own: IsOwnStack) -> bool:
    """Return whether the wildcard covers another stack's hostname that has no HTTPS. TLS passthrough gets those connections."""
    hosts = {*view.sizes(Service, "host"), *view.sizes(Service, "redirect")}
    covered = (host for host in hosts if host != wildcard and covering_wildcard(host) == wildcard)
    return any(find_taken_hostname(view, host, is_own) for host in covered if not _serves_https(view, host))


def _serves_https(view: StoreView, host: str) -> bool:
    services = (*view.find(Service, "host", host), *view.find(Service, "redirect", host))
    for route in (route for service in services for route in explicit_web_routes(service.spec)):
        if route.host == host and route.tls != TLS_OFF:
            return True
        if host in route.redirect_from and route.tls in (TLS_HTTPS, TLS_BOTH):
            return True
    return False


def _list_partly_served(view: StoreView, wildcard: str) -> list[str]:
    """Return the wildcard's hostnames that have routes only for some paths. The proxy sends their other paths to the wildcard."""
    hosts = (host for host in view.sizes(Service, "host") if covering_wildcard(host) == wildcard)
    return sorted(host for host in hosts if not _has_route_for_all_paths(view, host))


def _has_route_for_all_paths(view: StoreView, host: str) -> bool:
    if view.find(Service, "redirect", host):
        return True
    routes = (route for service in view.find(Service, "web", host) for route in explicit_web_routes(service.spec))
    return any(route.host_path == host and not route.exact for route in routes)


def find_listed_hostname(view: StoreView, name: str, is_own: IsOwnStack) -> str:
    """Return a name from another stack's `hostnames_from` that a route for `name` would take, or "".

    Anybody who can add to a list could block a name that way, so only those count that have obtained a certificate.
    """
    for entry in view.find(ListedHostname, "wildcard" if name.startswith("*.") else "hostname", name):
        service = view.get(Service, entry.service_id)
        if not entry.is_served or service is None or is_own(service.spec.labels.get(STACK_LABEL, "")):
            continue
        if any(certificate.chain for certificate in view.find(WebCertificate, "hostname", entry.hostname)):
            return entry.hostname
    return ""


def map_addresses_to_hostnames(spec: ServiceSpec) -> dict[str, str]:
    """Return the hostname of each route and redirect, by its host and path."""
    routes = [*normalize_routes(explicit_web_routes(spec))]
    redirects = {name: name for route in routes for name in route.redirect_from}
    return redirects | {route.host_path: route.host for route in routes}


def map_passthrough_wildcards(spec: ServiceSpec) -> dict[str, str]:
    """Return each wildcard with TLS passthrough, by an address of its own: holding an ordinary route does not include it."""
    hosts = (route.host for route in explicit_web_routes(spec) if route.tls == TLS_PASSTHROUGH)
    return {f"tls://{host}": host for host in hosts if host.startswith("*.")}


def is_address_held(view: StoreView, stack: str, address: str, *, includes_history: bool) -> bool:
    """Return whether the stack had the address before this transaction. With `includes_history`, rollback targets count too."""
    view = committed_view(view)
    services = view.find(Service, "stack", stack)
    if _has_address((service.spec for service in services), address):
        return True
    return includes_history and _has_address(_list_rollback_specs(view, stack, services), address)


def _has_address(specs: Iterable[ServiceSpec], address: str) -> bool:
    return any(address in map_addresses_to_hostnames(spec) | map_passthrough_wildcards(spec) for spec in specs)


def _list_rollback_specs(view: StoreView, name: str, services: Iterable[Service]) -> Iterator[ServiceSpec]:
    yield from (service.previous_spec for service in services if service.previous_spec)
    for stack in view.find(Stack, "name", name):
        for revision in reversed(stack.revisions):
            yield from (ServiceSpec(web=routes) for routes in revision.adopted_routes.values())
            for request in translate_project(name, with_legacy_key_names(revision.project)).services.values():
                with suppress(ShoalError):  # a rollback to it would fail too
                    yield normalize_spec(view, convert_json_object(request, ServiceSpec), ServiceSpec())
