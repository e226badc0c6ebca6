"""Renders the Lua filter that responds with 502 when HAProxy aborts an unsafe request. It performs no I/O.

The action `no_response` (worker/proxy/retries.py) is not enough on version 2.6, or on a reused connection. It does not run after a
failed write or an interim response, and while its rule waits, HAProxy can forward the task's close to a client that is still
uploading. A filter runs at the end of every request, before the client's stream is closed.

* A filter is expensive and interferes with retries, so the frontend selects the requests that get it, in `txn.filtered`.
* HAProxy logs only some of these aborts, so the filter writes the log line itself.
"""

from __future__ import annotations

from collections.abc import Iterator

from common.model import WebRoute
from worker.proxy import log_records
from worker.proxy.plan import ProxyConfigPlan
from worker.proxy.protocols import reuses_connections
from worker.proxy.version import FULL_SUPPORT_VERSION, HAProxyVersion

FILTER_DECLARATION = "  filter lua.no_response"
IS_FILTERED = "{ var(txn.filtered) -m bool }"
IS_GRPC = "{ req.hdr(content-type),field(1,+;) -m str application/grpc }"
_FIRST_UNFILTERED_VERSION = HAProxyVersion(2, 8)
_IMPLICIT_FILTER_KEYWORDS = {"compression", "cache-use", "cache-store", "use-fcgi-app"}


def is_needed(plan: ProxyConfigPlan) -> bool:
    return _filters_all_routes(plan) or any(filters_route(plan, site.route) for site in plan.sites)


def filters_route(plan: ProxyConfigPlan, route: WebRoute) -> bool:
    if plan.haproxy_version < FULL_SUPPORT_VERSION or not _supports_route(route):
        return False
    return _filters_all_routes(plan) or reuses_connections(route)


def _filters_all_routes(plan: ProxyConfigPlan) -> bool:
    return FULL_SUPPORT_VERSION <= plan.haproxy_version < _FIRST_UNFILTERED_VERSION


def _supports_route(route: WebRoute) -> bool:
    """Return False if the route's raw configuration implies a filter, which HAProxy rejects next to a declared one."""
    return all(_IMPLICIT_FILTER_KEYWORDS.isdisjoint(line.split()) for line in route.haproxy_config)


def frontend_rules(plan: ProxyConfigPlan) -> Iterator[str]:
    """Yield a frontend's first rules. No later one is allowed to wait, because the script remembers only the latest selection."""
    if not is_needed(plan):
        return

    yield f"  http-request set-var(txn.filtered) bool(1) if !{{ method GET HEAD OPTIONS }} !{IS_GRPC}"
    yield "  http-request set-var(txn.filtered) var(txn.filtered,0),bool,lua.select_filter"
    yield f"  http-after-response set-var(txn.has_response) bool(1) if {IS_FILTERED} {{ status 101 200: }}"

    should_log = "{ var(txn.termination) -m found } !{ var(txn.late) -m found }"
    log_format = log_records.script_log_format(all_requests=plan.access_log)
    yield f"  http-after-response set-var-fmt(txn.log_line) '{log_format}' if {should_log}"


def backend_rules(plan: ProxyConfigPlan) -> Iterator[str]:
    """Yield the rules of a backend that never reuses a connection."""
    if _filters_all_routes(plan):
        yield FILTER_DECLARATION
