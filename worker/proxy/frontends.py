"""Renders the frontends, which accept connections and match requests to routes. It performs no I/O.

One HTTP frontend matches each request to a route, whose settings are in its backend (worker/proxy/backends.py). If any route uses
TLS passthrough, or the dashboard has a domain, a TCP frontend ahead of it dispatches on SNI.
Every request evaluates these rules, so they are kept few.
"""

from __future__ import annotations

from collections.abc import Iterator

from common.model.web import HTTP_PORT, HTTPS_PORT
from common.web.service_routes import CLUSTER_PROBE_PATH, PROBE_SCHEME_HEADER
from worker.proxy import capacity, forwarded, log_records, quoting, response_filter
from worker.proxy.health import NodeHealth
from worker.proxy.history import latency
from worker.proxy.layout import (
    ACME_HOSTS_MAP,
    CLEARTEXT_SOCKET,
    CRT_LIST_FILE,
    DASHBOARD_SOCKET,
    HEALTH_KEY,
    HEALTH_MAP,
    LISTED_CRT_LIST_FILE,
    LISTED_HOSTS_MAP,
    LISTING_ROUTES_MAP,
    PASSTHROUGH_MAP,
    PROBE_SOCKET,
    ROUTES_MAP,
    STREAMS_TABLE,
    TLS_SOCKET,
    TRUSTED_PROXIES_FILE,
)
from worker.proxy.plan import ProxyConfigPlan
from worker.proxy.retries import MARK_LAST_ATTEMPT

PATH_END = "/?"  # ends the key of a route lookup; it cannot occur in a path, because "?" starts the query
REDIRECT_TO_HTTPS = "https://"  # the value in ROUTES_MAP that redirects to the requested host
TLS_TERMINATION_BACKEND = ".inner"
DASHBOARD_BACKEND = ".dashboard"
HTTPS_ORIGIN = "https://%[var(txn.host)]%[var(txn.https_port)]"  # of the current request
_TLS_BIND_OPTIONS = f" ssl strict-sni alpn h2,http/1.1 crt-list {CRT_LIST_FILE} crt-list {LISTED_CRT_LIST_FILE}"
_SET_HOST_RULE = "http-request set-var(txn.host) req.hdr(host),field(1,:),lower,rtrim(.)"
_TO_WILDCARD = "regsub(^[^.]+,*)"  # converts shop.example.com to *.example.com
_TO_LISTING_HOST = f"map_str({LISTED_HOSTS_MAP}),map_str({LISTING_ROUTES_MAP})"  # converts a listed name to its route's
_PROXY_HEADER_PREFIXES = "50524f5859 0d0a0d0a00"  # the first five bytes of versions 1 and 2
_URI_NORMALIZERS = (
    *("fragment-strip", "percent-to-uppercase", "path-merge-slashes"),
    *("path-strip-dot", "path-strip-dotdot full"),
)


def render_frontends(plan: ProxyConfigPlan) -> Iterator[str]:
    """Yield the frontends, and the backends that belong to no route."""
    has_dashboard = bool(plan.settings.dashboard_hostname)
    if dispatches_on_sni := has_dashboard or any(plan.passthrough_sites):
        yield _sni_frontend(plan)
    if has_dashboard:
        yield _dashboard_backend()
    yield _http_frontend(plan, inner=dispatches_on_sni)
    if any(site.route.login for site in plan.http_sites):
        yield _forward_auth_frontend(plan)
    if plan.health_sockets:
        yield _optional_header_frontend(plan) if plan.settings.proxy_protocol else _health_frontend(plan)
        yield _health_backend()
    yield latency.TABLE_BACKEND
    yield f"backend {STREAMS_TABLE}\n  stick-table type string len 48 size 1m expire 10s store conn_cur"
    yield _default_backend()
    yield _successor_backend(plan)


def _bind_line(variable: str, count: int, *internal: str, options: str = "") -> Iterator[str]:
    """Yield a single bind line for all sockets, because each line loads its own copy of every certificate."""
    if variables := [*(f"{variable}{number}" for number in range(count)), *internal]:
        addresses = ",".join(f"fd@${{{name}}}" for name in variables)
        yield f'  bind "{addresses}"{options}'


def _sni_frontend(plan: ProxyConfigPlan) -> str:
    """Render the TCP frontend that dispatches TLS connections by SNI before they are decrypted."""
    lookups = (f"var(sess.name),{wildcard}map_str({PASSTHROUGH_MAP})" for wildcard in ("", f"{_TO_WILDCARD},"))
    return "\n".join(
        (
            "frontend names",
            "  mode tcp",
            *_bind_line("SECURE", plan.tls_sockets),
            *_proxy_protocol_rules(plan),
            "  tcp-request inspect-delay 10s",
            "  tcp-request content set-var(sess.name) req.ssl_sni,lower",
            "  tcp-request content reject if { var(sess.name) -m end .localhost } !{ src 127.0.0.0/8 ::1 }",
            "  tcp-request content accept if { req.ssl_hello_type 1 }",
            *(f"  use_backend %[{lookup}] if {{ {lookup} -m found }}" for lookup in lookups),
            f"  default_backend {TLS_TERMINATION_BACKEND}",
            "",
            f"backend {TLS_TERMINATION_BACKEND}",
            "  mode tcp",
            f"  server inner unix@/{TLS_SOCKET} send-proxy-v2",
        )
    )


def _dashboard_backend() -> str:
    """Render the backend that passes connections to the daemon, still encrypted (worker/api/domain/relay.py)."""
    return "\n".join(
        (f"backend {DASHBOARD_BACKEND}", "  mode tcp", f"  server daemon unix@/{DASHBOARD_SOCKET} send-proxy-v2")
    )


def _dashboard_rules(plan: ProxyConfigPlan) -> Iterator[str]:
    """Yield rules that keep requests for the dashboard's domain from every route.

    An HTTPS request gets here if a front proxy has decrypted it, or if a browser has reused its connection to a route with a wildcard
    certificate. Status 421 makes the browser open another connection.
    """
    if not plan.settings.dashboard_hostname:
        return
    is_dashboard = f"{{ var(txn.host) -m str -- {quoting.quote_haproxy_word(plan.settings.dashboard_hostname)} }}"
    text = quoting.quote_haproxy_word(
        "The dashboard needs its own TLS connection, with its hostname as the server name."
    )
    yield f"  http-request redirect prefix {HTTPS_ORIGIN} code 308 if {is_dashboard} {{ var(txn.scheme) -m str http }}"
    yield f"  http-request return status 421 content-type text/plain string {text} if {is_dashboard}"


def _proxy_protocol_rules(plan: ProxyConfigPlan) -> Iterator[str]:
    if plan.settings.proxy_protocol:
        yield f"  tcp-request connection expect-proxy layer4 if {{ src -f {TRUSTED_PROXIES_FILE} }}"


def _http_frontend(plan: ProxyConfigPlan, *, inner: bool) -> str:
    """Render the main frontend. Connections on internal sockets have no source address and start with a PROXY protocol header."""
    return "\n".join(
        (
            "frontend web",
            *_bind_line("PLAIN", plan.http_sockets, "CLEAR"),
            *_bind_line("SECURE", 0 if inner else plan.tls_sockets, "INNER", options=_TLS_BIND_OPTIONS),
            "  tcp-request connection expect-proxy layer4 unless { src -m found }",
            *_proxy_protocol_rules(plan),
            *response_filter.frontend_rules(plan),
            *forwarded.restore_peer_rules(plan),
            *_handoff_rules(),
            *capacity.count_free_rules("http-request", has_sni_frontend=inner),
            capacity.keep_alive_rule(),
            *forwarded.client_identity_rules(plan),
            *_redirect_port_rules(plan),
            f"  {_SET_HOST_RULE}",
            *log_records.haproxy_log_directives(all_requests=plan.access_log),
            *latency.frontend_rules(),
            *_challenge_rules(plan),
            *_localhost_rules(),
            *_dashboard_rules(plan),
            *_routing_rules(),
        )
    )


def _handoff_rules() -> Iterator[str]:
    """Yield rules that make a replaced process forward requests unchanged to its successor.

    A replaced process accepts one more request on each keep-alive connection. Its runtime API is closed, so its task list may be
    stale. It still serves requests with a client certificate, which the successor could not verify.
    """
    yield "  http-request set-var(txn.late) bool(1) if { stopping } !{ ssl_c_used }"
    yield "  http-request allow if { var(txn.late) -m found }"
    yield "  use_backend .successor if { var(txn.late) -m found }"


def _successor_backend(plan: ProxyConfigPlan) -> str:
    """Render the backend that forwards to the successor, keeping TLS and the HTTP version. The successor handles timeouts and logs."""
    clear = f"unix@/{CLEARTEXT_SOCKET} send-proxy-v2 weight 0"
    secure = f"unix@/{TLS_SOCKET} send-proxy-v2 weight 0 ssl verify none no-ssl-reuse sni ssl_fc_sni"
    return "\n".join(
        (
            "backend .successor",
            "  http-request set-log-level silent",
            "  http-request disable-l7-retry unless { method GET HEAD OPTIONS }",
            f"  http-request {MARK_LAST_ATTEMPT}",
            *response_filter.backend_rules(plan),
            "  http-reuse never",
            "  no option redispatch",
            "  timeout server 24d",
            "  use-server %[ssl_fc,iif(secure,clear)]%[fc_http_major] if TRUE",
            f"  server clear1 {clear}",
            f"  server clear2 {clear} proto h2",
            f"  server secure1 {secure}",
            f"  server secure2 {secure} alpn h2,http/1.1",
        )
    )


def _forward_auth_frontend(plan: ProxyConfigPlan) -> str:
    """Render the frontend for the forward-auth requests that the proxy sends to itself."""
    return "\n".join(
        (
            "frontend own",
            '  bind "fd@${LOGIN}"',
            *response_filter.frontend_rules(plan),
            "  http-request set-var(txn.scheme) str(https)",
            f"  {_SET_HOST_RULE}",
            *_dashboard_rules(plan),
            *_routing_rules(),
        )
    )


def _health_frontend(plan: ProxyConfigPlan) -> str:
    return "\n".join(("frontend health", *_bind_line("HEALTH", plan.health_sockets), "  default_backend .health"))


def _optional_header_frontend(plan: ProxyConfigPlan) -> str:
    """Render a health frontend that accepts checks with and without a PROXY protocol header, because load balancers differ.

    A listener cannot make the header optional, so checks that have one pass through an internal listener.
    """
    return "\n".join(
        (
            "frontend health",
            "  mode tcp",
            *_bind_line("HEALTH", plan.health_sockets),
            "  tcp-request inspect-delay 10s",
            "  tcp-request content accept if { req.len ge 5 }",
            f"  use_backend .probe if {{ req.payload(0,5) -m bin {_PROXY_HEADER_PREFIXES} }}",
            "  default_backend .health",
            "",
            "backend .probe",
            "  mode tcp",
            f"  server probe unix@/{PROBE_SOCKET}",
            "",
            "frontend probe",
            '  bind "fd@${PROBE}" accept-proxy',
            "  default_backend .health",
        )
    )


def _health_backend() -> str:
    """Render the response to health checks. It closes each connection, so no check reaches a replaced process."""
    response = "content-type text/plain lf-string %[var(txn.health)] hdr connection close"
    return "\n".join(
        (
            "backend .health",
            f"  http-request set-var(txn.health) str({HEALTH_KEY}),map_str({HEALTH_MAP})",
            f"  http-request return status 200 {response} if {{ var(txn.health) -m str {NodeHealth.OK} }}",
            f"  http-request return status 503 {response}",
        )
    )


def _redirect_port_rules(plan: ProxyConfigPlan) -> Iterator[str]:
    """Yield rules that set the port suffixes for redirects, if the proxy listens on other ports than 80 and 443.

    A client that did not request one of these ports came through a router or front proxy, which serves the standard ports.
    """
    if plan.listen.ports != (HTTP_PORT, HTTPS_PORT):
        is_direct = f"{{ req.hdr(x-forwarded-port) -m str {plan.listen.http_port} {plan.listen.https_port} }}"
        if plan.listen.http_port != HTTP_PORT:
            yield f"  http-request set-var(txn.http_port) str(:{plan.listen.http_port}) if {is_direct}"
        if plan.listen.https_port != HTTPS_PORT:
            yield f"  http-request set-var(txn.https_port) str(:{plan.listen.https_port}) if {is_direct}"


def _challenge_rules(plan: ProxyConfigPlan) -> Iterator[str]:
    """Yield rules that serve the `shoal doctor` cluster marker and ACME HTTP-01 challenges (RFC 8555, 8.3) on every node."""
    if plan.settings.probe_token:
        body = quoting.quote_haproxy_word(plan.settings.probe_token)
        header = f"hdr {PROBE_SCHEME_HEADER} %[var(txn.scheme)]"
        yield f"  http-request return status 200 content-type text/plain string {body} {header} if {{ path {CLUSTER_PROBE_PATH} }}"
    if plan.settings.thumbprint:
        body = quoting.quote_haproxy_word(
            f"%[path,field(-1,/)].{quoting.sanitize_name(plan.settings.thumbprint).replace('.', '_')}"
        )
        yield f"  acl certified var(txn.host),map_str({ACME_HOSTS_MAP}) -m found"
        yield f"  acl certified var(txn.host),map_str({LISTED_HOSTS_MAP}) -m found"
        condition = "{ path -m reg ^/[.]well-known/acme-challenge/[A-Za-z0-9_-]+$ } certified"
        yield f"  http-request return status 200 content-type text/plain lf-string {body} if {condition}"


def _localhost_rules() -> Iterator[str]:
    """Yield rules that restrict `localhost` names to loopback clients. The regex comes last, so that few requests evaluate it."""
    yield "  acl near src 127.0.0.0/8 ::1"
    local = "{ var(txn.host) -m end localhost } !near { var(txn.host) -m reg (^|[.])localhost$ }"
    yield f"  {_not_found_rule('This hostname is reachable only from the node itself.')} if {local}"


def _routing_rules() -> Iterator[str]:
    """Yield rules that match a route on the normalized path. The task still receives the original path and query."""
    if_unnormalized, lookup = "if { var(txn.asked) -m found }", f"concat(,txn.path,{PATH_END}),map_beg({ROUTES_MAP})"
    yield "  http-request set-var(txn.asked) pathq if { pathq -m reg '[%#]|//|/[.]' }"
    yield "  http-request normalize-uri percent-decode-unreserved"  # HAProxy 2.6 skips this rule if it has a condition
    for step in _URI_NORMALIZERS:
        yield f"  http-request normalize-uri {step} {if_unnormalized}"
    yield "  http-request set-var(txn.path) path"
    yield f"  http-request set-pathq %[var(txn.asked)] {if_unnormalized}"
    yield f"  http-request set-var(txn.to) var(txn.host),{lookup}"
    for fallback in (_TO_WILDCARD, _TO_LISTING_HOST):
        yield f"  http-request set-var(txn.to) var(txn.host),{fallback},{lookup} unless {{ var(txn.to) -m found }}"
    yield "  use_backend %[var(txn.to)]"
    yield "  default_backend .elsewhere"


def _default_backend() -> str:
    """Render the default backend, which redirects or returns 404. `use_backend` falls through to it for unknown backend names."""
    return "\n".join(
        (
            "backend .elsewhere",
            f"  http-request redirect prefix {HTTPS_ORIGIN} code 308 if {{ var(txn.to) -m str {REDIRECT_TO_HTTPS} }}",
            *(
                f"  http-request redirect prefix %[var(txn.to)]%[var(txn.{scheme}_port)] code 308 if {{ var(txn.to) -m beg {scheme}:// }}"
                for scheme in ("https", "http")
            ),
            f"  {_not_found_rule('No service has this address.')}",
        )
    )


def _not_found_rule(text: str) -> str:
    return f"http-request return status 404 content-type text/plain string {quoting.quote_haproxy_word(text)}"
