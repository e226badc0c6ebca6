"""Renders one route's settings as an HAProxy backend. It performs no I/O.

Rules appear in the order in which they apply to a request, so access control rejects a client before any other service is called.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from urllib.parse import urlsplit

from common.model import WebRoute
from common.specs.route_checks import MAX_ROUTE_TIMEOUT
from worker.proxy import access_rules, capacity, quoting
from worker.proxy.cors import cors_header_rules, cors_preflight_rules
from worker.proxy.frontends import HTTPS_ORIGIN
from worker.proxy.layout import HELD_BACKENDS_FILE, PAGES_DIR, PREFERRED_SERVERS_MAP, STREAMS_TABLE
from worker.proxy.log_records import LOG_DIRECTIVE
from worker.proxy.plan import ProxyConfigPlan, basic_auth_userlist_id
from worker.proxy.retries import http_server_options, retry_rules
from worker.proxy.sites import ProxySite, ServiceBackendPool
from worker.proxy.slots import FREE_SLOT, HAProxyServerSlot
from worker.proxy.version import HAProxyVersion

_DISABLED_SERVER = "0.0.0.0:1 disabled"
_IS_HTTPS = "{ var(txn.scheme) -m str https }"
_STICKY_COOKIE = "shoal"
_HSTS_MAX_AGE = 365 * 86400  # seconds
_COMPRESSIBLE_TYPES = (
    "text/html text/plain text/css text/xml text/javascript application/javascript application/json application/xml "
    "application/manifest+json application/wasm image/svg+xml"
)
# Before version 2.8, the compressor holds back the end of each chunk until the next one, so streams have to bypass it. A response
# without a length that starts with a small chunk counts as one. An http-response rule would run too late to prevent compression.
_UNCOMPRESSED_STREAM_RULES = (
    "  .if version_before(2.8)",
    "  tcp-response content lua.skip_compression if { status 200 } !{ res.hdr(content-length) -m found } { res.body_len lt 1024 }",
    "  http-response del-header Content-Encoding if { res.hdr(content-encoding) -m str identity }",
    "  .endif",
)


def render_http_backend(
    plan: ProxyConfigPlan, site: ProxySite, servers: Mapping[tuple[str, str], HAProxyServerSlot]
) -> str:
    route = site.route
    return "\n".join(
        (
            f"backend {site.name}",
            LOG_DIRECTIVE,  # for the Lua action `log_response`; a global one would also log each forward-auth call
            *_https_redirect_rules(route),
            *cors_header_rules(route),
            *access_rules.client_rules(plan, route),
            *cors_preflight_rules(route),
            *capacity.http_share_rules(site.name),
            *access_rules.request_rules(plan, route),
            *_hold_rules(site),
            *_rewrite_rules(route),
            *_response_rules(plan, route),
            *_stream_rules(route),
            *_transport_rules(route),
            *retry_rules(plan, route),
            *_server_lines(plan, site, servers),
            *(f"  {line}" for line in route.haproxy_config),
        )
    )


def render_passthrough_backend(
    plan: ProxyConfigPlan, site: ProxySite, servers: Mapping[tuple[str, str], HAProxyServerSlot]
) -> str:
    return "\n".join(
        (
            f"backend {site.name}",
            "  mode tcp",
            *access_rules.network_rules(site.route, "tcp-request content reject"),
            *capacity.tcp_share_rules(site.name),
            *_server_lines(plan, site, servers),
            *(f"  {line}" for line in site.route.haproxy_config),
        )
    )


def _https_redirect_rules(route: WebRoute) -> Iterator[str]:
    if route.tls == "" and not route.redirect:
        yield f"  http-request redirect prefix {HTTPS_ORIGIN} code 308 unless {_IS_HTTPS}"


def _hold_rules(site: ProxySite) -> Iterator[str]:
    """Yield rules that hold a request while the service scales up from zero, or while its only task is being replaced.

    A draining HAProxy process receives no more task updates, so it redirects waiting clients to make them retry.
    """
    if not site.route.redirect:
        is_held = f"{{ nbsrv({site.name}) eq 0 }} {{ be_name -m str -f {HELD_BACKENDS_FILE} }}"
        yield f"  http-request lua.wait {site.name} if {is_held}"
        yield f"  http-request redirect prefix %[var(txn.scheme)]://%[req.hdr(host)] code 307 if {{ stopping }} {is_held}"


def _rewrite_rules(route: WebRoute) -> Iterator[str]:
    if route.redirect:
        yield from _redirect_rules(route)
    elif route.strip and route.path:
        yield from _strip_prefix_rules(route)
        yield f"  http-request set-header X-Forwarded-Prefix {quoting.quote_haproxy_log_format(quoting.percent_encode_path(route.path))}"
    yield from _header_rules("http-request", route.request_headers)


def _strip_prefix_rules(route: WebRoute) -> Iterator[str]:
    """Yield rules that remove the route's path, and keep the rest as the client sent it.

    The normalized path is used instead if the prefix is spelled differently, or if ".." could resolve differently without it.
    """
    prefix = quoting.percent_encode_path(route.path)
    is_verbatim = (
        f"{{ path -m beg {quoting.quote_haproxy_word(f'{prefix}/')} }} !{{ path -m reg -i '/([.]|%2e){{2}}' }}"
    )
    yield f"  http-request set-var(txn.path) path if {{ var(txn.asked) -m found }} {is_verbatim}"
    rest = f"bytes({len(prefix)}),regsub(^/,)" if route.string_prefix else f"bytes({len(prefix) + 1})"
    yield f"  http-request set-path /%[var(txn.path),{rest}]"


def _redirect_rules(route: WebRoute) -> Iterator[str]:
    """Yield the redirect. A URL with a path replaces the route's path, and one with a query or fragment is used as it is."""
    code, url = f"code {308 if route.redirect_permanent else 307}", quoting.quote_haproxy_log_format(route.redirect)
    if "?" in route.redirect or "#" in route.redirect:
        location = quoting.quote_haproxy_log_format(route.redirect.removesuffix("#"))
        yield f"  http-request redirect location {location} {code}"
        return
    has_path = urlsplit(route.redirect).path not in (("",) if route.exact else ("", "/"))
    if has_path and (route.path or route.exact):
        is_route_path = f"{{ var(txn.path) -m len {len(quoting.percent_encode_path(route.path or '/'))} }}"
        yield f"  http-request redirect location {url}?%[query] {code} if {is_route_path} {{ query -m found }}"
        yield f"  http-request redirect location {url} {code} if {is_route_path}"
    if route.path and (has_path or route.strip):
        yield from _strip_prefix_rules(route)
    yield f"  http-request redirect prefix {quoting.quote_haproxy_log_format(route.redirect.rstrip('/'))} {code}"


def _header_rules(rule: str, headers: Mapping[str, str]) -> Iterator[str]:
    for name, value in headers.items():
        if value:
            yield f"  {rule} set-header {quoting.quote_haproxy_word(name)} {quoting.quote_haproxy_log_format(value)}"
        else:
            yield f"  {rule} del-header {quoting.quote_haproxy_word(name)}"


def _response_rules(plan: ProxyConfigPlan, route: WebRoute) -> Iterator[str]:
    """Yield the rules for error pages and response headers. Custom error pages also replace the tasks' own error responses."""
    for status, id in route.errors.items():
        if id in plan.pages:
            page = (
                f'status {status} content-type "text/html; charset=utf-8" file {PAGES_DIR}/{quoting.sanitize_name(id)}'
            )
            yield f"  http-error {page}"
            yield f"  http-response return {page} if {{ status {status} }}"
    if route.hsts:
        yield f"  http-after-response set-header Strict-Transport-Security max-age={_HSTS_MAX_AGE} if {_IS_HTTPS}"
    yield from _header_rules("http-after-response", route.headers)


def _stream_rules(route: WebRoute) -> Iterator[str]:
    """Yield rules that list a connection for as long as it carries a WebSocket or an event stream (worker/proxy/streams.py).

    There are only three stick counters. If basic authentication has taken this one, streams are left out of the latency histogram.
    """
    counter = "sc2" if basic_auth_userlist_id(route) else "sc1"
    is_stream = "{ status 101 } || { res.hdr(content-type) -m beg -i text/event-stream }"
    yield f"  http-response set-var(txn.stream_port) bc_src_port if {is_stream}"
    key = "bc_dst,concat(/,txn.stream_port)"
    yield f"  http-response track-{counter} {key} table {STREAMS_TABLE} if {{ var(txn.stream_port) -m found }}"


def _transport_rules(route: WebRoute) -> Iterator[str]:
    """Yield the timeout, compression and sticky session rules. Streams get a long timeout."""
    if route.timeout:
        yield f"  timeout server {max(1, min(route.timeout, MAX_ROUTE_TIMEOUT) // 1_000_000)}ms"
    events, grpc = "{ req.hdr(accept) -m sub text/event-stream }", "{ req.hdr(content-type) -m beg application/grpc }"
    yield f"  http-request set-timeout server 24h if {events} || {grpc}"
    yield "  .if version_atleast(2.9)"  # earlier versions cannot change the timeout once the response has started
    yield "  http-response set-timeout server 24h if { res.hdr(content-type) -m beg text/event-stream }"
    yield "  .endif"
    if route.compress:
        yield "  filter compression"
        yield "  compression algo gzip"
        yield f"  compression type {_COMPRESSIBLE_TYPES}"
        yield from _UNCOMPRESSED_STREAM_RULES
    if route.sticky:
        secure = " secure" if route.tls == "" else ""
        yield f"  cookie {_STICKY_COOKIE} insert indirect nocache httponly{secure} dynamic attr SameSite=Lax"
        yield f"  dynamic-cookie-key {quoting.quote_haproxy_word(route.host_path)}"


def haproxy_add_server_commands(
    sites: Iterable[ProxySite],
    before: Container[tuple[str, str]],
    after: Iterable[tuple[str, str]],
    version: HAProxyVersion,
) -> Iterator[str]:
    """Yield runtime API commands that add the servers missing from `before`. HAProxy rejects them if the backend does not exist yet."""
    pools = {(site.name, pool.service_id): pool for site in sites for pool in site.pools}
    for site, name in after:
        if (site, name) not in before:
            options = _server_options(pools[site, _service_id(name)], version)
            yield f"add server {site}/{name} {_DISABLED_SERVER}{options}"


def _server_lines(
    plan: ProxyConfigPlan, site: ProxySite, servers: Mapping[tuple[str, str], HAProxyServerSlot]
) -> Iterator[str]:
    options = {pool.service_id: _server_options(pool, plan.haproxy_version) for pool in site.pools}
    yield _preferred_server_rule(site)
    for source in plan.sources[:1]:
        yield f"  source {source}"
    for name in plan.servers.get(site.name, ()):
        server = servers.get((site.name, name), FREE_SLOT)
        target = f"{server.target} weight {server.weight}" if server.target else _DISABLED_SERVER
        yield f"  server {name} {target}{options[_service_id(name)]}"


def _preferred_server_rule(site: ProxySite) -> str:
    """Return the rule for a request's first attempt. Unlike backup servers, the others receive retries while this one is up."""
    preferred = f"str({site.name}),map_str({PREFERRED_SERVERS_MAP})"
    condition = f"{{ {preferred} -m found }}"
    if site.route.sticky:
        condition += f" !{{ req.cook({_STICKY_COOKIE}) -m found }}"  # HAProxy evaluates the rule before the cookie
    return f"  use-server %[{preferred}] if {condition}"


def _service_id(server: str) -> str:
    return server.rpartition(".")[0]


def _server_options(pool: ServiceBackendPool, version: HAProxyVersion) -> str:
    proxy_header = {"v1": " send-proxy", "v2": " send-proxy-v2"}.get(pool.route.proxy_protocol, "")
    if pool.route.tls == "passthrough":
        return proxy_header
    return f" {http_server_options(pool.route, version)}{proxy_header}"
