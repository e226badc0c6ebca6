"""Renders one route's settings as an HAProxy backend. It performs no I/O.

Rules appear in the order in which they apply to a request, so access control rejects a client before any other service is called.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from urllib.parse import urlsplit, urlunsplit

from common.model import WebRoute
from common.specs.route_checks import MAX_ROUTE_TIMEOUT
from worker.proxy import quoting
from worker.proxy.plan import ProxyConfigPlan, basic_auth_userlist_id
from worker.proxy.sites import ProxySite, ServiceBackendPool
from worker.proxy.slots import FREE_SLOT, HAProxyServerSlot

PAGES_DIR, LOGIN_SOCKET = "pages", "login.sock"
_DISABLED_SERVER = "0.0.0.0:1 disabled"
_MAX_ARGUMENTS_PER_LINE = 30  # HAProxy allows 64 words per line
_COMPRESSIBLE_TYPES = (
    "text/html text/plain text/css text/xml text/javascript application/javascript application/json application/xml "
    "application/manifest+json application/wasm image/svg+xml"
)
_RATE_PERIODS = {"s": "1s", "m": "1m", "h": "1h"}


def render_http_backend(
    plan: ProxyConfigPlan, site: ProxySite, servers: Mapping[tuple[str, str], HAProxyServerSlot]
) -> str:
    route = site.route
    return "\n".join(
        (
            f"backend {site.name}",
            *_https_redirect_rules(route),
            *_access_rules(plan, route),
            *_scale_from_zero_rules(site),
            *_rewrite_rules(route),
            *_response_rules(plan, route),
            *_transport_rules(route),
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
            *_allowlist_rules(site.route, "tcp-request content reject"),
            *_server_lines(plan, site, servers),
            *(f"  {line}" for line in site.route.haproxy_config),
        )
    )


def render_userlists(plan: ProxyConfigPlan) -> Iterator[str]:
    for id, data in plan.userlists.items():
        lines = data.decode(errors="replace").splitlines()
        users = {name: secret for name, _, secret in (line.strip().partition(":") for line in lines) if name and secret}
        user_lines = (
            f"  user {quoting.quote_haproxy_word(name)} password {quoting.quote_haproxy_word(secret)}"
            for name, secret in users.items()
        )
        yield "\n".join((f"userlist {quoting.sanitize_name(id)}", *user_lines))
        yield f"backend .{quoting.sanitize_name(id)}\n  stick-table type binary len 32 size 10k expire 10m store gpt0"


def _https_redirect_rules(route: WebRoute) -> Iterator[str]:
    if route.tls == "" and not route.redirect:
        yield "  http-request redirect prefix https://%[var(txn.host)] code 308 unless { var(txn.scheme) -m str https }"


def _allowlist_rules(route: WebRoute, action: str) -> Iterator[str]:
    for first in range(0, len(route.allow), _MAX_ARGUMENTS_PER_LINE):
        yield (
            "  acl allowed src "
            f"{' '.join(quoting.quote_haproxy_word(cidr) for cidr in route.allow[first : first + _MAX_ARGUMENTS_PER_LINE])}"
        )
    if route.allow:
        yield f"  {action} unless allowed"


def _access_rules(plan: ProxyConfigPlan, route: WebRoute) -> Iterator[str]:
    yield from _allowlist_rules(route, "http-request deny deny_status 403")
    if route.maintenance:
        yield "  http-request deny deny_status 503"
    if route.rate:
        limit, _, period = route.rate.partition("/")
        span = _RATE_PERIODS.get(period, "1s")
        yield f"  stick-table type ipv6 size 100k expire {span} store http_req_rate({span})"
        yield "  http-request track-sc0 src,ipmask(32,64)"
        yield f"  http-request deny deny_status 429 if {{ sc_http_req_rate(0) gt {limit} }}"
    yield from _basic_auth_rules(plan, route)
    if route.login:
        yield f"  http-request lua.login {' '.join(quoting.quote_haproxy_word(part) for part in _forward_auth_target(plan, route.login))}"
    if route.max_body:
        yield f"  http-request use-service lua.too_large if {{ req.body_size gt {route.max_body} }}"
        yield f"  http-request set-var(txn.most) int({route.max_body})"
        yield "  filter lua.limit"


def _basic_auth_rules(plan: ProxyConfigPlan, route: WebRoute) -> Iterator[str]:
    """Yield the basic auth rules. Valid credentials are cached in a stick table, so that the hash is not recomputed on each request."""
    id, userlists = basic_auth_userlist_id(route), plan.userlists
    if not id:
        return
    if id not in userlists:
        yield "  http-request deny deny_status 503"  # fail closed until the user list is available
        return
    name = quoting.sanitize_name(id)
    valid = f"{{ sc1_get_gpt0 gt 0 }} || {{ http_auth({name}) }}"
    if needs_lua_password_check(userlists[id]):
        valid += f" || {{ lua.account({name}) -m bool }}"
    yield f"  http-request track-sc1 req.hdr(authorization),digest(sha256) table .{name}"
    yield f"  http-request auth realm {quoting.quote_haproxy_word(route.host)} unless {valid}"
    yield "  http-request sc-set-gpt0(1) 1"


def needs_lua_password_check(userlist: bytes) -> bool:
    """Return whether the user list has password hashes that crypt(3) does not support."""
    return b":$apr1$" in userlist or b":{SHA}" in userlist


def _forward_auth_target(plan: ProxyConfigPlan, url: str) -> tuple[str, str]:
    """Return the forward-auth URL and the socket to reach it through, or "-" to connect normally.

    A host that this proxy serves is reached through an internal socket, because its name may not resolve to this node.
    """
    parts = urlsplit(url)
    if any(parts.hostname == site.route.host for site in plan.http_sites):
        return urlunsplit(parts._replace(scheme="http")), f"unix@/{LOGIN_SOCKET}"
    return url, "-"


def _scale_from_zero_rules(site: ProxySite) -> Iterator[str]:
    """Yield rules that hold a request until the service has scaled up from zero.

    A draining HAProxy process receives no more task updates, so it redirects waiting clients to make them retry.
    """
    if site.wakes_on_request and not site.route.redirect:
        no_servers = f"{{ nbsrv({site.name}) eq 0 }}"
        yield f"  http-request lua.wait {site.name} if {no_servers}"
        yield f"  http-request redirect prefix %[var(txn.scheme)]://%[req.hdr(host)] code 307 if {no_servers} {{ stopping }}"


def _rewrite_rules(route: WebRoute) -> Iterator[str]:
    if route.strip and route.path:
        length = len(quoting.percent_encode_path(route.path)) + 1
        yield f"  http-request set-path /%[var(txn.path),bytes({length})]"
        yield f"  http-request set-header X-Forwarded-Prefix {quoting.quote_haproxy_log_format(quoting.percent_encode_path(route.path))}"
    if route.redirect:
        yield f"  http-request redirect prefix {quoting.quote_haproxy_log_format(route.redirect.rstrip('/'))} code 307"
    yield from _header_rules("http-request", route.request_headers)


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
    yield from _header_rules("http-after-response", route.headers)


def _transport_rules(route: WebRoute) -> Iterator[str]:
    """Yield the retry, timeout, compression and sticky session rules. Only safe methods are retried, and streams get a long timeout."""
    yield "  http-request disable-l7-retry unless { method GET HEAD OPTIONS }"
    if route.timeout:
        yield f"  timeout server {max(1, min(route.timeout, MAX_ROUTE_TIMEOUT) // 1_000_000)}ms"
    events, grpc = "{ req.hdr(accept) -m sub text/event-stream }", "{ req.hdr(content-type) -m beg application/grpc }"
    yield f"  http-request set-timeout server 24h if {events} || {grpc}"
    if route.compress:
        yield "  filter compression"
        yield "  compression algo gzip"
        yield f"  compression type {_COMPRESSIBLE_TYPES}"
    if route.sticky:
        secure = " secure" if route.tls == "" else ""
        yield f"  cookie shoal insert indirect nocache httponly{secure} dynamic attr SameSite=Lax"
        yield f"  dynamic-cookie-key {quoting.quote_haproxy_word(route.host_path)}"


def haproxy_add_server_commands(
    sites: Iterable[ProxySite], before: Container[tuple[str, str]], after: Iterable[tuple[str, str]]
) -> Iterator[str]:
    """Yield runtime API commands that add the servers missing from `before`. HAProxy rejects them if the backend does not exist yet."""
    pools = {(site.name, pool.service_id): pool for site in sites for pool in site.pools}
    for site, name in after:
        if (site, name) not in before:
            yield f"add server {site}/{name} {_DISABLED_SERVER}{_server_options(pools[site, _service_id(name)])}"


def _server_lines(
    plan: ProxyConfigPlan, site: ProxySite, servers: Mapping[tuple[str, str], HAProxyServerSlot]
) -> Iterator[str]:
    options = {pool.service_id: _server_options(pool) for pool in site.pools}
    for source in plan.sources[:1]:
        yield f"  source {source}"
    for name in plan.servers.get(site.name, ()):
        server = servers.get((site.name, name), FREE_SLOT)
        target = f"{server.target} weight {server.weight}" if server.target else _DISABLED_SERVER
        yield f"  server {name} {target}{options[_service_id(name)]}"


def _service_id(server: str) -> str:
    return server.rpartition(".")[0]


def _server_options(pool: ServiceBackendPool) -> str:
    passthrough = pool.route.tls == "passthrough"
    protocols = {"h2c": " proto h2", "https": " ssl verify none alpn h2,http/1.1 sni var(txn.host)"}
    headers = {"v1": " send-proxy", "v2": " send-proxy-v2"}
    return ("" if passthrough else protocols.get(pool.route.protocol, "")) + headers.get(pool.route.proxy_protocol, "")
