"""Renders the backend rules that decide whether a request may reach a route's tasks. It performs no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from urllib.parse import urlsplit, urlunsplit

from common.model import WebRoute
from common.web.service_routes import covers_hostname
from worker.proxy import quoting
from worker.proxy.layout import LOGIN_SOCKET
from worker.proxy.plan import ProxyConfigPlan, basic_auth_userlist_id

_RATE_PERIODS = {"s": "1s", "m": "1m", "h": "1h"}
_FORBIDDEN, _UNAVAILABLE = "http-request deny deny_status 403", "http-request deny deny_status 503"


def network_rules(route: WebRoute, action: str) -> Iterator[str]:
    """Yield rules that apply `action` to clients that `deny` lists or `allow` omits."""
    if route.deny:
        yield from quoting.acl_lines("denied src", route.deny)
        yield f"  {action} if denied"
    if route.allow:
        yield from quoting.acl_lines("allowed src", route.allow)
        yield f"  {action} unless allowed"


def client_rules(plan: ProxyConfigPlan, route: WebRoute) -> Iterator[str]:
    """Yield the rules that depend only on the client's connection."""
    yield from network_rules(route, _FORBIDDEN)
    if route.maintenance:
        yield f"  {_UNAVAILABLE}"
    if route.client_ca:
        yield from _client_certificate_rules(plan, route)
    if route.rate:  # only admitted requests count, so that a client above the limit is still served at the limit
        limit, _, period = route.rate.partition("/")
        span = _RATE_PERIODS.get(period, "1s")
        yield f"  stick-table type ipv6 size 100k expire {span} store gpc0,gpc0_rate({span})"
        yield "  http-request track-sc0 src,ipmask(32,64)"
        yield f"  http-request deny deny_status 429 if {{ sc_gpc0_rate(0) ge {limit} }}"
        yield "  http-request sc-inc-gpc0(0)"


def request_rules(plan: ProxyConfigPlan, route: WebRoute) -> Iterator[str]:
    """Yield the rules that check the request's credentials and size."""
    yield from _basic_auth_rules(plan, route)
    if route.login:
        yield f"  http-request lua.login {' '.join(map(quoting.quote_haproxy_word, _forward_auth_target(plan, route.login)))}"
        yield "  http-response lua.login_cookies if { var(txn.has_login_cookies) -m found }"
    if route.max_body:
        # With HTTP/2, req.body_size is 0 until the first DATA frame arrives. The filter handles bodies of unknown length.
        yield f"  http-request use-service lua.too_large if {{ req.hdr_val(content-length) gt {route.max_body} }}"
        yield f"  http-request set-var(txn.most) int({route.max_body})"
        yield "  filter lua.limit"
        yield "  http-after-response set-status 413 if { var(txn.too_large) -m found } { status 400 }"


def _client_certificate_rules(plan: ProxyConfigPlan, route: WebRoute) -> Iterator[str]:
    """Yield rules that require a certificate from the route's CA.

    The handshake verifies a certificate against the CA of the TLS server name, so that name must be the requested host. Status 421
    makes a browser that shares one connection between hosts open another.
    """
    if not plan.has_client_ca(route.host, route.client_ca):
        yield f"  {_UNAVAILABLE}"  # fail closed while the CA is missing or invalid
        return
    yield "  http-request return status 421 if { ssl_fc } !{ ssl_fc_sni,lower,strcmp(txn.host) eq 0 }"
    yield f"  {_FORBIDDEN} unless {{ ssl_c_used }} {{ ssl_c_verify 0 }}"
    covered = (host for host in plan.client_ca_by_host if covers_hostname([route.host], host))
    if hosts := [host for host in covered if not plan.has_client_ca(host, route.client_ca)]:
        yield from quoting.acl_lines("other_ca var(txn.host) -m str", hosts)
        yield f"  {_FORBIDDEN} if other_ca"
    yield "  http-request set-header X-Forwarded-Client-Subject %[ssl_c_s_dn(,0,rfc2253)]"


def render_userlists(plan: ProxyConfigPlan) -> Iterator[str]:
    for id, data in plan.userlists.items():
        lines = data.decode(errors="replace").split("\n")
        users = {name: secret for name, _, secret in (line.partition(":") for line in lines) if name and secret}
        user_lines = (
            f"  user {quoting.quote_haproxy_word(name)} password {quoting.quote_haproxy_word(secret)}"
            for name, secret in users.items()
        )
        yield "\n".join((f"userlist {quoting.sanitize_name(id)}", *user_lines))
        yield f"backend .{quoting.sanitize_name(id)}\n  stick-table type binary len 32 size 10k expire 10m store gpt0"


def _basic_auth_rules(plan: ProxyConfigPlan, route: WebRoute) -> Iterator[str]:
    """Yield the basic auth rules. Valid credentials are cached in a stick table, so that the hash is not recomputed on each request."""
    id, userlists = basic_auth_userlist_id(route), plan.userlists
    if not id:
        return
    if id not in userlists:
        yield f"  {_UNAVAILABLE}"  # fail closed until the user list is available
        return
    name = quoting.sanitize_name(id)
    valid = f"{{ sc1_get_gpt0 gt 0 }} || {{ http_auth({name}) }}"
    if needs_lua_password_check(userlists[id]):
        valid += f" || {{ lua.account({name}) -m bool }}"
    challenge = f"http-request auth realm {quoting.quote_haproxy_word(route.host)}"
    yield f"  {challenge} if {{ req.hdr_cnt(authorization) gt 1 }}"  # the cache reads the last value, and tasks the first
    yield f"  http-request track-sc1 req.hdr(authorization),digest(sha256) table .{name}"
    yield f"  {challenge} unless {valid}"
    yield "  http-request sc-set-gpt0(1) 1"
    if route.user_header:
        yield f"  http-request set-header {quoting.quote_haproxy_word(route.user_header)} %[http_auth_user]"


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
