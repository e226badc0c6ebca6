"""Confines a failure to the route that causes it, so that all other routes keep working. It performs no I/O.

A failed route is not removed, because its requests would then match a shorter path and bypass its access control. It is disabled
instead, and responds with status 503.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from common.aio.supervise import describe_failure
from common.limits import MAX_ERROR_PAGE_SIZE
from common.model import WebRoute
from common.protocol.wire import ServiceEndpoint
from worker.proxy import quoting
from worker.proxy.configuration import CONFIG_FILE, render_haproxy_files
from worker.proxy.plan import ProxyConfigPlan, basic_auth_userlist_id
from worker.proxy.sites import ProxySite, ServiceBackendPool, TaskWeights, build_proxy_sites, compute_task_weights

_MAX_ERROR_LENGTH, _MAX_REPORT_LENGTH = 300, 16 << 10  # characters; managers refuse an oversized node description


def build_isolated_sites(endpoints: Sequence[ServiceEndpoint]) -> tuple[tuple[ProxySite, ...], dict[str, str]]:
    """Return the sites, and errors by route. If a route's site cannot be built, the route is disabled."""
    with suppress(Exception):  # the loop below finds the cause
        return build_proxy_sites(endpoints), {}
    usable, errors = [], {}
    for endpoint in endpoints:
        for route in endpoint.web:
            single = replace(endpoint, web=[route])
            if error := _catch_error(build_proxy_sites, [single]):
                errors[route.host_path] = describe_disabled_route(describe_failure(error))
                single = replace(endpoint, web=[_disable_route(route)])
            if not (error and _catch_error(build_proxy_sites, [single])):
                usable.append(single)
    return build_proxy_sites(usable), errors


def compute_isolated_weights(
    sites: Sequence[ProxySite], endpoints: Sequence[ServiceEndpoint], can_reach: Callable[[str], bool]
) -> tuple[TaskWeights, dict[str, str]]:
    """Return the task weights, and errors by route. A service whose weights cannot be computed gets no requests."""
    with suppress(Exception):  # the loop below finds the cause
        return compute_task_weights(sites, endpoints, can_reach), {}
    by_id = {endpoint.service_id: endpoint for endpoint in endpoints}
    weights: TaskWeights = {(site.name, pool.service_id): {} for site in sites for pool in site.pools}
    errors = {}
    for site in sites:
        usable: list[ServiceBackendPool] = []
        for pool in site.pools:
            pools, name = (*usable, pool), by_id[pool.service_id].service_name
            services = [by_id[member.service_id] for member in pools]
            try:
                weights |= compute_task_weights([ProxySite(site.name, pools)], services, can_reach)
                usable.append(pool)
            except Exception as error:  # noqa: BLE001 (no service may break the others, whatever the cause)
                errors[site.route.host_path] = f"the proxy cannot route to service {name}: {describe_failure(error)}"
    return weights, errors


def disable_unrenderable_routes(plan: ProxyConfigPlan) -> tuple[ProxyConfigPlan, dict[str, str]]:
    """Disable the routes that cannot be rendered. Return the resulting plan, and errors by route."""
    errors = {}
    if _render_error(plan) and not _render_error(replace(plan, sites=())):
        for site in plan.sites:
            if error := _render_error(replace(plan, sites=(site,), spare=())):
                errors[site.route.host_path] = describe_disabled_route(describe_failure(error))
                disabled = disable_site(site)
                plan = replace_site(plan, site, None if _render_error(replace(plan, sites=(disabled,))) else disabled)
    return plan, errors


def _render_error(plan: ProxyConfigPlan) -> Exception | None:
    return _catch_error(render_haproxy_files, plan, {})


def _catch_error(function: Callable[..., object], *args: object) -> Exception | None:
    try:
        function(*args)
    except Exception as error:  # noqa: BLE001 (no route may break the others, whatever the cause)
        return error
    return None


def find_oversized_pages(plan: ProxyConfigPlan) -> Iterator[tuple[str, str]]:
    """Yield each route with an error page that is too large to serve, and its error. Earlier releases accepted any size."""
    for site in plan.http_sites:
        for status, id in site.route.errors.items():
            if id in plan.settings.pages and id not in plan.pages:
                limit = f"{MAX_ERROR_PAGE_SIZE >> 10} KiB"
                yield site.route.host_path, f"the error page for status {status} is not used: reduce it to {limit}"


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


def disable_site(site: ProxySite) -> ProxySite:
    """Return a site that matches the same requests and rejects all of them."""
    closed = _disable_route(site.route)
    return ProxySite(site.name, tuple(ServiceBackendPool(pool.service_id, closed) for pool in site.pools))


def _disable_route(route: WebRoute) -> WebRoute:
    tls = "off" if route.tls == "passthrough" else route.tls
    return WebRoute(
        host=route.host,
        path=route.path,
        exact=route.exact,
        redirect_from=route.redirect_from,
        tls=tls,
        maintenance=True,
    )


def replace_site(plan: ProxyConfigPlan, old: ProxySite, new: ProxySite | None) -> ProxyConfigPlan:
    return replace(plan, sites=tuple(filter(None, (new if site is old else site for site in plan.sites))))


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
