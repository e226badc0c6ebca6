"""Renders the rules that retry safe requests, and keep all others from running twice. It performs no I/O.

If a task closes a connection without a response, HAProxy assumes that the connection was idle. It logs nothing, and makes the
client repeat the request: it closes a reused HTTP/1.1 connection, or sends REFUSED_STREAM over HTTP/2. No setting turns that off.

* The Lua action `no_response` runs just before that decision, and responds with 502 instead. Some unsafe requests
  need worker/proxy/response_filter.py.
* A request that cannot be retried gets a new connection, so that it never meets a task that is closing an idle one. HAProxy has no
  rule for this either, but it reuses only connections of the same pool name. The request gets a unique name in `txn.pool`.
  Unsafe requests to `https` and `h2c` tasks reuse connections: a handshake is expensive, and HTTP/2 announces a close in advance.
"""

from __future__ import annotations

from collections.abc import Iterator

from common.model import WebRoute
from worker.proxy import quoting, response_filter
from worker.proxy.plan import ProxyConfigPlan
from worker.proxy.protocols import HTTP2_PROTOCOL_OPTIONS, reuses_connections
from worker.proxy.version import HAProxyVersion

MAX_RETRIES = 3
_POOL_NAME_VERSION = HAProxyVersion(3, 0)  # earlier versions use the SNI as the pool name, even without TLS
# The name starts with a null byte, so that TLS ignores it if it is appended to an SNI.
_REQUIRE_NEW_CONNECTION = "set-var(txn.pool) uuid,regsub(^,%00),url_dec"
MARK_LAST_ATTEMPT = "set-var(txn.last_attempt_at) date(0,ms)"
_MAX_SMALL_BODY_SIZE = 16384  # bytes; one TLS record
_MAX_IDLE_HTTP2_CONNECTIONS = 64  # per task; HTTP/2 has no "Connection: close", so used connections stay in the pool


def retry_rules(plan: ProxyConfigPlan, route: WebRoute) -> Iterator[str]:
    """Yield a backend's rules. They must follow every rule that can wait."""
    yield "  acl is_retryable method GET HEAD OPTIONS"
    yield "  http-request disable-l7-retry if !is_retryable"
    if not reuses_connections(route):
        yield from _new_connection_rules()
    yield from _no_response_rules(plan, route)
    yield from _last_retry_rules()


def _new_connection_rules() -> Iterator[str]:
    """Yield rules that give an unsafe request its own connection. NTLM is exempt, because it authenticates the connection."""
    condition = "!is_retryable !{ req.fhdr(authorization) -m beg NTLM 'Negotiate TlRM' }"
    yield f"  http-request {_REQUIRE_NEW_CONNECTION} if {condition}"

    # Closing leaves the pool to reusable connections. But a task that rejects an upload would close without reading the rest,
    # and the reset can make HAProxy discard the response.
    can_close = f"{{ req.hdr_val(content-length) le {_MAX_SMALL_BODY_SIZE} }} !{{ req.hdr(upgrade) -m found }}"
    yield f"  http-request set-header Connection close if {{ var(txn.pool) -m found }} {can_close}"


def _no_response_rules(plan: ProxyConfigPlan, route: WebRoute) -> Iterator[str]:
    # The action cannot run after an interim response, so the proxy sends "100 Continue" instead of the task. Later versions do not
    # need the action on a new connection.
    expects_continue = "!is_retryable !{ http_first_req } { req.hdr(expect) -m found }"
    if plan.haproxy_version < _POOL_NAME_VERSION or reuses_connections(route):
        yield f"  http-request wait-for-body time 5m at-least 1 if {expects_continue}"

    for status, id in route.errors.items():
        if int(status) in (502, 504) and id in plan.pages:
            yield f"  http-request set-var(txn.page_{status}) str({quoting.sanitize_name(id)})"

    needs_action = "{ var(txn.last_attempt_at) -m found }"
    if response_filter.filters_route(plan, route):
        yield response_filter.FILTER_DECLARATION
        needs_action += f" !{response_filter.IS_FILTERED}"

    yield f"  http-request {MARK_LAST_ATTEMPT} if !is_retryable"
    yield "  tcp-response inspect-delay 24d"
    # Only the last attempt waits for the status, because HAProxy 2.6 cannot retry after a rule has waited.
    yield f"  tcp-response content lua.no_response if {needs_action} !{{ status -m found }}"


def _last_retry_rules() -> Iterator[str]:
    """Yield rules that count the attempts, one character each, and treat the last one like an unsafe request."""
    has_one_retry_left = f"{{ var(txn.attempts) -m len {MAX_RETRIES} }}"
    yield "  tcp-response content set-var(txn.attempts) str(x),concat(,txn.attempts)"
    yield f"  tcp-response content {_REQUIRE_NEW_CONNECTION} if {has_one_retry_left}"
    yield f"  tcp-response content {MARK_LAST_ATTEMPT} if {has_one_retry_left}"


def http_server_options(route: WebRoute, version: HAProxyVersion) -> str:
    """Return the options that select the protocol and the connection pool of a route's servers."""
    options = []
    if route.protocol in HTTP2_PROTOCOL_OPTIONS:
        options.append(HTTP2_PROTOCOL_OPTIONS[route.protocol])
        options.append(f"pool-max-conn {_MAX_IDLE_HTTP2_CONNECTIONS}")

    pool_name = "var(txn.host),concat(,txn.pool)" if route.protocol == "https" else "var(txn.pool)"
    if version < _POOL_NAME_VERSION:
        options.append(f"sni {pool_name}")
    elif route.protocol == "https":
        options.append(f"sni var(txn.host) pool-conn-name {pool_name}")
    else:
        options.append(f"pool-conn-name {pool_name}")
    return " ".join(options)
