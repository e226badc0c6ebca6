"""Renders HAProxy's configuration and the files that it references. The same plan always produces the same output.

One HTTP frontend matches each request to a route, whose settings are in its backend (worker/proxy/backends.py). If any route uses
TLS passthrough, a TCP frontend ahead of it dispatches on SNI. Descriptors and limits are passed in environment variables, so the
text does not change when the daemon restarts.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_network
from pathlib import Path

import msgspec
from msgspec.structs import replace

from common.web.service_routes import CLUSTER_PROBE_PATH, acme_hostnames
from worker.proxy import accesslog, quoting
from worker.proxy.backends import (
    LOGIN_SOCKET,
    PAGES_DIR,
    needs_lua_password_check,
    render_http_backend,
    render_passthrough_backend,
    render_userlists,
)
from worker.proxy.plan import ProxyConfigPlan
from worker.proxy.sites import ProxySite
from worker.proxy.slots import HAProxyServerSlot
from worker.proxy.spare_backends import DEFAULT_SITE, route_has_default_settings

CONFIG_FILE, CHROOT_DIR = "haproxy.cfg", "jail"
_TLS_SOCKET, _CLEARTEXT_SOCKET = "inner.sock", "clear.sock"  # frontend sockets with and without TLS
# Sockets in CHROOT_DIR through which HAProxy connects to itself or to its successor, keyed by environment variable.
INTERNAL_SOCKETS = {"INNER": _TLS_SOCKET, "CLEAR": _CLEARTEXT_SOCKET, "LOGIN": LOGIN_SOCKET}
ROUTES_MAP, ACME_HOSTS_MAP = "routes", "proved"
PASSTHROUGH_MAP, TRUSTED_PROXIES_FILE, BACKENDS_FILE = "through", "trusted", "backends"
RAW_ERRORS_FILE, DISABLED_ROUTES_FILE = "refused", "disabled"
CERTIFICATES_DIR, LUA_SCRIPT, _USERLISTS_DIR = "certificates", "shoal.lua", "accounts"
CRT_LIST_FILE = f"{CERTIFICATES_DIR}/list"
_PATH_END = "/?"  # cannot occur in a path, because "?" starts the query
_MIN_BUFFER_SIZE, _BUFFER_HEADROOM = 16384, 4096  # bytes; headroom is needed on top of an error page
_TLS_BIND_OPTIONS = f" ssl strict-sni alpn h2,http/1.1 crt-list {CRT_LIST_FILE}"
_FORWARDED_HEADERS = {
    "X-Forwarded-For": "src",
    "X-Real-IP": "src",
    "X-Forwarded-Proto": "var(txn.scheme)",
    "X-Forwarded-Host": "req.hdr(host)",
}
_SET_HOST_RULE = "http-request set-var(txn.host) req.hdr(host),field(1,:),lower,rtrim(.)"
_URI_NORMALIZERS = (
    *("fragment-strip", "percent-to-uppercase", "path-merge-slashes"),
    *("path-strip-dot", "path-strip-dotdot full"),
)
_CIPHERS = ":".join(
    f"ECDHE-{key}-{cipher}"
    for cipher in ("AES128-GCM-SHA256", "AES256-GCM-SHA384", "CHACHA20-POLY1305")
    for key in ("ECDSA", "RSA")
)


def render_haproxy_files(
    plan: ProxyConfigPlan, servers: Mapping[tuple[str, str], HAProxyServerSlot]
) -> dict[str, bytes]:
    """Return all configuration files, keyed by their path relative to HAProxy's working directory."""
    return {
        CONFIG_FILE: _render_config(plan, servers, (*plan.sites, *plan.spare)),
        **_static_files(plan),
        **render_haproxy_maps(plan),
    }


def config_fingerprint(plan: ProxyConfigPlan) -> bytes:
    """Return the first line for CONFIG_FILE: a hash of everything in the plan that requires a reload to change."""
    custom = [site for site in plan.sites if site.wakes_on_request or not route_has_default_settings(site.route)]
    sticky = {site.name: plan.servers.get(site.name, []) for site in custom if site.route.sticky}
    files = _static_files(plan) | {
        CONFIG_FILE: _render_config(replace(plan, servers=sticky), {}, (*custom, DEFAULT_SITE))
    }
    digest = hashlib.sha256()
    for name, data in files.items():
        digest.update(f"{name} {len(data)} ".encode() + data)
    return f"# {digest.hexdigest()}\n".encode()


def read_config_fingerprint(config: bytes) -> bytes:
    return config[: config.find(b"\n") + 1]


def render_haproxy_maps(plan: ProxyConfigPlan) -> dict[str, bytes]:
    """Return the key-value files that worker/proxy/hot_update.py can update at run time. BACKENDS_FILE is read only by the next daemon."""
    hosts = plan.certified_hostnames
    maps = {
        ROUTES_MAP: _join_lines(f"{key} {target}" for key, target in _route_map(plan).items()),
        CRT_LIST_FILE: _join_lines(f"{certificate_path(host)} {host}" for host in hosts),
    }
    if plan.settings.thumbprint:  # HAProxy loads a map only if a rule references it
        maps[ACME_HOSTS_MAP] = _join_lines(f"{host} yes" for host in acme_hostnames(site.route for site in plan.sites))
    backends = msgspec.json.encode({site.route.host_path: site.name for site in plan.sites})
    return {name: text.encode() for name, text in maps.items()} | {BACKENDS_FILE: backends}


def certificate_path(host: str) -> str:
    return f"{CERTIFICATES_DIR}/{quoting.unique_host_name(host)}.pem"


def _static_files(plan: ProxyConfigPlan) -> dict[str, bytes]:
    files = {
        PASSTHROUGH_MAP: _join_lines(f"{site.route.host} {site.name}" for site in plan.passthrough_sites).encode(),
        TRUSTED_PROXIES_FILE: _join_lines(_valid_cidrs(plan.settings.trusted)).encode(),
    }
    files |= {f"{PAGES_DIR}/{quoting.sanitize_name(id)}": page for id, page in plan.pages.items()}
    return files | (_lua_files(plan) if _needs_lua(plan) else {})


def _needs_lua(plan: ProxyConfigPlan) -> bool:
    needed = any(site.wakes_on_request or site.route.login or site.route.max_body for site in plan.http_sites)
    return needed or any(map(needs_lua_password_check, plan.userlists.values()))


def _lua_files(plan: ProxyConfigPlan) -> dict[str, bytes]:
    """Return the Lua script and the user lists whose hashes it has to verify."""
    userlists = {
        quoting.sanitize_name(id): data for id, data in plan.userlists.items() if needs_lua_password_check(data)
    }
    files = {
        f"{_USERLISTS_DIR}/list": _join_lines(userlists).encode(),
        LUA_SCRIPT: Path(__file__).with_name(LUA_SCRIPT).read_bytes(),
    }
    return files | {f"{_USERLISTS_DIR}/{id}": data for id, data in userlists.items()}


def _route_map(plan: ProxyConfigPlan) -> dict[str, str]:
    """Map each prefix of the lookup key (host + path + `_PATH_END`) to a backend name or a redirect URL."""
    return {f"{host}/": target for host, target in _redirect_hosts(plan).items()} | {
        _route_key(site): site.name for site in plan.http_sites
    }


def _route_key(site: ProxySite) -> str:
    host, path = site.route.host, quoting.percent_encode_path(site.route.path)
    return f"{host}{path or '/'}{_PATH_END}" if site.route.exact else f"{host}{path}/"


def _join_lines(lines: Iterable[str]) -> str:
    return "".join(f"{line}\n" for line in lines)


def _valid_cidrs(texts: Iterable[str]) -> Iterator[str]:
    for text in texts:
        try:
            yield str(ip_network(text, strict=False))
        except ValueError:
            continue  # may be syntax from a newer release


def _redirect_hosts(plan: ProxyConfigPlan) -> dict[str, str]:
    """Return the hosts that always redirect: alias hostnames, and plain HTTP requests for TLS passthrough hosts."""
    redirects = {site.route.host: f"https://{site.route.host}" for site in plan.passthrough_sites}
    for site in plan.sites:
        scheme = "http" if site.route.tls == "off" else "https"
        redirects |= dict.fromkeys(site.route.redirect_from, f"{scheme}://{site.route.host}")
    return redirects


def _render_config(
    plan: ProxyConfigPlan, servers: Mapping[tuple[str, str], HAProxyServerSlot], sites: Iterable[ProxySite]
) -> bytes:
    return ("\n\n".join(_sections(plan, servers, sites)) + "\n").encode()


def _sections(
    plan: ProxyConfigPlan, servers: Mapping[tuple[str, str], HAProxyServerSlot], sites: Iterable[ProxySite]
) -> Iterator[str]:
    yield _global_section(plan)
    yield _DEFAULTS
    if passthrough := [*plan.passthrough_sites]:
        yield _sni_frontend(plan)
    yield _http_frontend(plan, inner=bool(passthrough))
    if any(site.route.login for site in plan.http_sites):
        yield _forward_auth_frontend()
    yield _default_backend()
    yield _successor_backend()
    yield from render_userlists(plan)
    for site in sites:
        render = render_passthrough_backend if site.route.tls == "passthrough" else render_http_backend
        yield render(plan, site, servers)


def _global_section(plan: ProxyConfigPlan) -> str:
    longest = max(map(len, plan.pages.values()), default=0)
    buffer = max(_MIN_BUFFER_SIZE, 1 << (longest + _BUFFER_HEADROOM - 1).bit_length())
    lua = f"  lua-load {LUA_SCRIPT}\n" if _needs_lua(plan) else ""
    return f"""global
  expose-experimental-directives
  stats socket "fd@${{ADMIN}}" level admin
  chroot {CHROOT_DIR}
  uid 65534
  gid 65534
  maxconn "${{CONNECTIONS}}"
{lua}  tune.bufsize {buffer}
  ssl-default-bind-options prefer-client-ciphers ssl-min-ver TLSv1.2 no-tls-tickets
  ssl-default-bind-ciphers {_CIPHERS}"""


_DEFAULTS = """defaults
  mode http
  option idle-close-on-response
  option redispatch 1
  option clitcpka
  option srvtcpka
  retries 3
  retry-on conn-failure empty-response
  timeout connect 3s
  timeout client 5m
  timeout http-request 30s
  timeout http-keep-alive 1m
  timeout queue 10s
  timeout server 5m
  timeout tunnel 24d"""


def _bind_line(variable: str, count: int, *internal: str, options: str = "") -> Iterator[str]:
    """Yield a single bind line for all sockets, because each line loads its own copy of every certificate."""
    if variables := [*(f"{variable}{number}" for number in range(count)), *internal]:
        addresses = ",".join(f"fd@${{{name}}}" for name in variables)
        yield f'  bind "{addresses}"{options}'


def _sni_frontend(plan: ProxyConfigPlan) -> str:
    """Render the TCP frontend that dispatches TLS connections by SNI before they are decrypted."""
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
            f"  use_backend %[var(sess.name),map_str({PASSTHROUGH_MAP})] if {{ var(sess.name),map_str({PASSTHROUGH_MAP}) -m found }}",
            "  default_backend .inner",
            "",
            "backend .inner",
            "  mode tcp",
            f"  server inner unix@/{_TLS_SOCKET} send-proxy-v2",
        )
    )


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
            *_handoff_rules(),
            *_client_identity_rules(plan),
            f"  {_SET_HOST_RULE}",
            *(accesslog.haproxy_log_directives() if plan.access_log else ()),
            *_challenge_rules(plan),
            *_localhost_rules(),
            *_routing_rules(),
        )
    )


def _handoff_rules() -> Iterator[str]:
    """Yield rules that make a replaced process forward requests unchanged to its successor.

    A replaced process accepts one more request on each keep-alive connection. Its runtime API is closed, so its task list may be
    stale.
    """
    yield "  http-request set-var(txn.late) bool(1) if { stopping }"
    yield "  http-request allow if { var(txn.late) -m found }"
    yield "  use_backend .successor if { var(txn.late) -m found }"


def _successor_backend() -> str:
    """Render the backend that forwards to the successor, keeping TLS and the HTTP version. The successor handles timeouts and logs."""
    clear = f"unix@/{_CLEARTEXT_SOCKET} send-proxy-v2 weight 0"
    secure = f"unix@/{_TLS_SOCKET} send-proxy-v2 weight 0 ssl verify none no-ssl-reuse sni ssl_fc_sni"
    return "\n".join(
        (
            "backend .successor",
            "  http-request set-log-level silent",
            "  http-request disable-l7-retry unless { method GET HEAD OPTIONS }",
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


def _forward_auth_frontend() -> str:
    """Render the frontend for the forward-auth requests that the proxy sends to itself."""
    return "\n".join(
        (
            "frontend own",
            '  bind "fd@${LOGIN}"',
            "  http-request set-var(txn.scheme) str(https)",
            f"  {_SET_HOST_RULE}",
            *_routing_rules(),
        )
    )


def _client_identity_rules(plan: ProxyConfigPlan) -> Iterator[str]:
    """Yield rules that determine the client's IP and scheme. X-Forwarded-* counts only from trusted proxies, for up to four hops."""
    yield "  http-request set-var(txn.scheme) ssl_fc,iif(https,http)"
    strip_rule = "  http-request del-header X-Forwarded- -m beg"
    if not plan.settings.trusted:
        yield strip_rule
    else:
        yield f"  acl trusted src -f {TRUSTED_PROXIES_FILE}"
        yield f"{strip_rule} if !trusted"
        yield "  http-request set-var(txn.scheme) str(https) if trusted { req.hdr(x-forwarded-proto) -m str -i https }"
        for hop in range(1, 5):
            yield f"  http-request set-src req.hdr_ip(x-forwarded-for,-{hop}) if trusted"
    for name, value in _FORWARDED_HEADERS.items():
        yield f"  http-request set-header {name} %[{value}]"
    yield "  http-request del-header Forwarded"
    yield "  http-request del-header Proxy"


def _challenge_rules(plan: ProxyConfigPlan) -> Iterator[str]:
    """Yield rules that serve the `shoal doctor` cluster marker and ACME HTTP-01 challenges (RFC 8555, 8.3) on every node."""
    if plan.settings.probe_token:
        body = quoting.quote_haproxy_word(plan.settings.probe_token)
        yield f"  http-request return status 200 content-type text/plain string {body} if {{ path {CLUSTER_PROBE_PATH} }}"
    if plan.settings.thumbprint:
        body = quoting.quote_haproxy_word(
            f"%[path,field(-1,/)].{quoting.sanitize_name(plan.settings.thumbprint).replace('.', '_')}"
        )
        condition = (
            f"{{ path -m reg ^/[.]well-known/acme-challenge/[A-Za-z0-9_-]+$ }} "
            f"{{ var(txn.host),map_str({ACME_HOSTS_MAP}) -m found }}"
        )
        yield f"  http-request return status 200 content-type text/plain lf-string {body} if {condition}"


def _localhost_rules() -> Iterator[str]:
    """Yield rules that restrict `localhost` names to loopback clients. The regex comes last, so that few requests evaluate it."""
    yield "  acl near src 127.0.0.0/8 ::1"
    local = "{ var(txn.host) -m end localhost } !near { var(txn.host) -m reg (^|[.])localhost$ }"
    yield f"  {_not_found_rule('This hostname is reachable only from the node itself.')} if {local}"


def _routing_rules() -> Iterator[str]:
    """Yield rules that match a route on the normalized path. The task still receives the original path."""
    if_unnormalized, lookup = "if { var(txn.asked) -m found }", f"concat(,txn.path,{_PATH_END}),map_beg({ROUTES_MAP})"
    yield "  http-request set-var(txn.asked) pathq if { path -m reg '[%#]|//|/[.]' }"
    yield "  http-request normalize-uri percent-decode-unreserved"  # HAProxy 2.6 skips this rule if it has a condition
    for step in _URI_NORMALIZERS:
        yield f"  http-request normalize-uri {step} {if_unnormalized}"
    yield "  http-request set-var(txn.path) path"
    yield f"  http-request set-pathq %[var(txn.asked)] {if_unnormalized}"
    yield f"  http-request set-var(txn.to) var(txn.host),{lookup}"
    yield f"  http-request set-var(txn.to) var(txn.host),regsub(^[^.]+,*),{lookup} unless {{ var(txn.to) -m found }}"
    yield "  use_backend %[var(txn.to)]"
    yield "  default_backend .elsewhere"


def _default_backend() -> str:
    """Render the default backend, which redirects or returns 404. `use_backend` falls through to it for unknown backend names."""
    return "\n".join(
        (
            "backend .elsewhere",
            "  http-request redirect prefix %[var(txn.to)] code 308 if { var(txn.to) -m found }",
            f"  {_not_found_rule('No service has this address.')}",
        )
    )


def _not_found_rule(text: str) -> str:
    return f"http-request return status 404 content-type text/plain string {quoting.quote_haproxy_word(text)}"
