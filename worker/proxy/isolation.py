"""Confines a failure to the route that causes it, so that all other routes keep working. It performs no I/O.

A failed route is not removed, because its requests would then match a shorter path and bypass its access control. It is disabled
instead, and responds with status 503.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import groupby
from operator import itemgetter
from typing import TypeVar

from msgspec.structs import replace

from common.aio.supervise import describe_failure
from common.limits import MAX_ERROR_PAGE_SIZE
from common.model.web import TLS_OFF, TLS_PASSTHROUGH, WebRoute
from common.protocol.wire import ServiceEndpoint
from common.web.haproxy_support import describe_unsupported_setting
from worker.proxy import quoting
from worker.proxy.configuration import render_haproxy_files
from worker.proxy.layout import CONFIG_FILE
from worker.proxy.plan import ProxyConfigPlan, basic_auth_userlist_id
from worker.proxy.sites import ProxySite, ServiceBackendPool, TaskWeights, build_proxy_sites, compute_task_weights
from worker.proxy.version import HAProxyVersion

ItemT = TypeVar("ItemT")
ResultT = TypeVar("ResultT")
_MAX_ERROR_LENGTH, _MAX_REPORT_LENGTH = 300, 16 << 10  # characters; managers refuse an oversized node description


def _isolate_failures(
    items: Sequence[ItemT],
    attempt: Callable[[Sequence[ItemT]], ResultT],
    disable: Callable[[ItemT], ItemT] | None = None,
) -> tuple[ResultT, list[tuple[ItemT, str]]]:
    """Return the result of `attempt` for the items that it accepts, and each other item with its error.

    An item that fails on its own is replaced with `disable(item)`, or omitted if that fails too.
    """
    with suppress(Exception):  # the loop below finds the cause
        return attempt(items), []
    usable, failures = [], []
    for item in items:
        try:
            attempt([item])
            usable.append(item)
        except Exception as error:  # noqa: BLE001 (no route may break the others, whatever the cause)
            failures.append((item, describe_failure(error)))
            if disable:
                with suppress(Exception):
                    attempt([disabled := disable(item)])
                    usable.append(disabled)
    return attempt(usable), failures


def build_isolated_sites(endpoints: Sequence[ServiceEndpoint]) -> tuple[tuple[ProxySite, ...], dict[str, str]]:
    """Return the sites, and errors by route. If a route's site cannot be built, the route is disabled."""
    sites, failures = _isolate_failures(
        [replace(endpoint, web=[route]) for endpoint in endpoints for route in endpoint.web],
        build_proxy_sites,
        lambda endpoint: replace(endpoint, web=[disable_route(endpoint.web[0])]),
    )
    return sites, {endpoint.web[0].host_path: describe_disabled_route(cause) for endpoint, cause in failures}


def compute_isolated_weights(
    sites: Sequence[ProxySite], endpoints: Sequence[ServiceEndpoint], can_reach: Callable[[str], bool]
) -> tuple[TaskWeights, dict[str, str]]:
    """Return the task weights, and errors by route. A service whose weights cannot be computed gets no requests."""
    by_id = {endpoint.service_id: endpoint for endpoint in endpoints}

    def compute(members: Sequence[tuple[str, ServiceBackendPool]]) -> TaskWeights:
        groups = groupby(members, key=itemgetter(0))
        regrouped = [ProxySite(name, tuple(pool for _, pool in group)) for name, group in groups]
        return compute_task_weights(regrouped, [by_id[pool.service_id] for _, pool in members], can_reach)

    weights, failures = _isolate_failures([(site.name, pool) for site in sites for pool in site.pools], compute)
    errors = {}
    for (name, pool), cause in failures:
        weights[name, pool.service_id] = {}
        errors[pool.route.host_path] = (
            f"the proxy cannot route to service {by_id[pool.service_id].service_name}: {cause}"
        )
    return weights, errors


def disable_unrenderable_routes(plan: ProxyConfigPlan) -> tuple[ProxyConfigPlan, dict[str, str]]:
    """Disable the routes that cannot be rendered. Return the resulting plan, and errors by route."""

    def render(sites: Sequence[ProxySite]) -> ProxyConfigPlan:
        render_haproxy_files(replace(plan, sites=tuple(sites), spare=()), {})
        return replace(plan, sites=tuple(sites))

    usable, failures = _isolate_failures(plan.sites, render, disable_site)
    return usable, {site.route.host_path: describe_disabled_route(cause) for site, cause in failures}


def disable_unsupported_routes(
    plan: ProxyConfigPlan, version: HAProxyVersion
) -> tuple[ProxyConfigPlan, dict[str, str]]:
    """Disable the routes that need a newer HAProxy. Return the resulting plan, and errors by route."""
    errors = {
        site.route.host_path: describe_disabled_route(cause)
        for site in plan.http_sites
        if (cause := describe_unsupported_setting(site.route, version))
    }
    sites = (disable_site(site) if site.route.host_path in errors else site for site in plan.sites)
    return replace(plan, sites=tuple(sites)), errors


def find_unusable_files(plan: ProxyConfigPlan) -> Iterator[tuple[str, str]]:
    """Yield each route with a secret or config that the proxy cannot use, and its error."""
    settings = plan.settings
    for route in (site.route for site in plan.http_sites):
        for status, id in route.errors.items():
            if id in settings.pages and id not in plan.pages:  # earlier releases accepted any size
                limit = f"{MAX_ERROR_PAGE_SIZE >> 10} KiB"
                yield route.host_path, f"the error page for status {status} is not used: reduce it to {limit}"
        if route.basic_auth_secret in settings.accounts and not plan.userlists[basic_auth_userlist_id(route)]:
            yield route.host_path, "basic_auth_secret lists no users: add NAME:HASH lines from `htpasswd -nB NAME`"
        if route.client_ca in settings.client_cas and not plan.has_client_ca(route.host, route.client_ca):
            cause = (
                "another route of this host has a different client_ca: use one secret with both CAs, or another hostname"
                if route.client_ca in plan.client_cas
                else "client_ca must hold valid CA certificates in PEM format"
            )
            yield route.host_path, describe_disabled_route(cause)


def find_rejected_site(plan: ProxyConfigPlan, config: bytes, error: str) -> ProxySite | None:
    """Return the site that made HAProxy reject `config`, or None if no site caused the error.

    HAProxy's error gives either a backend name or a line number. The line may be in a backend or in a user list.
    """
    line = re.search(rf"{CONFIG_FILE}:(\d+)\]", error)
    above = config.decode().split("\n")[: int(line[1])] if line else []
    section = next((text for text in reversed(above) if text and not text.startswith(" ")), "")
    for site in plan.sites:
        sections = (f"backend {site.name}", f"userlist {quoting.sanitize_name(basic_auth_userlist_id(site.route))}")
        if (section in sections if line else f"'{site.name}'" in error) and site != disable_site(site):
            return site
    return None


def drop_raw_lines(site: ProxySite) -> ProxySite:
    return ProxySite(site.name, (replace(site.pools[0], route=replace(site.route, haproxy_config=[])), *site.pools[1:]))


def disable_route(route: WebRoute) -> WebRoute:
    """Return a route that matches the same requests and rejects all of them."""
    return WebRoute(
        host=route.host,
        path=route.path,
        exact=route.exact,
        string_prefix=route.string_prefix,
        redirect_from=route.redirect_from,
        hostnames_from=route.hostnames_from,
        tls=TLS_OFF if route.tls == TLS_PASSTHROUGH else route.tls,
        maintenance=True,
    )


def disable_site(site: ProxySite) -> ProxySite:
    """Return a site that matches the same requests and rejects all of them."""
    closed = disable_route(site.route)
    return ProxySite(site.name, tuple(ServiceBackendPool(pool.service_id, closed) for pool in site.pools))


def replace_site(plan: ProxyConfigPlan, old: ProxySite, new: ProxySite) -> ProxyConfigPlan:
    return replace(plan, sites=tuple(new if site is old else site for site in plan.sites))


def describe_disabled_route(cause: str) -> str:
    return f"the route is disabled because the proxy cannot apply its settings: {cause}"


def strip_error_location(error: str) -> str:
    """Strip the location from an HAProxy error, since it refers to a generated file."""
    return re.sub(r"^.*\[[^]]*\] *: *", "", error)


def truncate_errors(errors: Mapping[str, str]) -> dict[str, str]:
    """Return as many of the routes' errors as fit in the node description."""
    report, length = {}, 0
    for route, error in errors.items():
        if (length := length + len(route) + min(len(error), _MAX_ERROR_LENGTH)) <= _MAX_REPORT_LENGTH:
            report[route] = error[:_MAX_ERROR_LENGTH]
    return report
