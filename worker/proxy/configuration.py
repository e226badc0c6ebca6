"""Renders HAProxy's configuration and the files that it references. The same plan always produces the same output.

The sections come from worker/proxy/frontends.py and worker/proxy/backends.py. Descriptors and limits are passed in environment
variables, so the text does not change when the daemon restarts.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_network
from pathlib import Path

import msgspec
from msgspec.structs import replace

from common.web.service_routes import acme_hostnames, covers_hostname
from worker.proxy import log_records, quoting, response_filter
from worker.proxy.access_rules import needs_lua_password_check, render_userlists
from worker.proxy.backends import render_http_backend, render_passthrough_backend
from worker.proxy.frontends import (
    DASHBOARD_BACKEND,
    PATH_END,
    REDIRECT_TO_HTTPS,
    TLS_TERMINATION_BACKEND,
    render_frontends,
)
from worker.proxy.history.latency import render_buckets_map
from worker.proxy.layout import (
    ACME_HOSTS_MAP,
    BACKENDS_FILE,
    CHROOT_DIR,
    CONFIG_FILE,
    CRT_LIST_FILE,
    LATENCY_BUCKETS_MAP,
    LISTING_ROUTES_MAP,
    LUA_SCRIPT,
    PAGES_DIR,
    PASSTHROUGH_MAP,
    ROUTES_MAP,
    TRUSTED_PROXIES_FILE,
    USERLISTS_DIR,
    certificate_path,
    client_ca_path,
)
from worker.proxy.plan import ProxyConfigPlan, tls_hostnames
from worker.proxy.retries import MAX_RETRIES
from worker.proxy.sites import ProxySite
from worker.proxy.slots import HAProxyServerSlot
from worker.proxy.spare_backends import DEFAULT_SITE, route_has_default_settings

_MIN_BUFFER_SIZE = 16384  # bytes; HTTP/2 requires this much
_HEADER_HEADROOM, _PAGE_HEADROOM = 1024, 4096  # bytes that a buffer needs in addition to the headers or an error page
_MAX_HEADER_COUNT = 1000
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
    custom = [site for site in plan.sites if not route_has_default_settings(site.route)]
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
        CRT_LIST_FILE: _join_lines(_crt_list_line(plan, host) for host in hosts),
        LISTING_ROUTES_MAP: _join_lines(_listing_route_lines(plan)),
    }
    if plan.settings.thumbprint:  # HAProxy loads a map only if a rule references it
        maps[ACME_HOSTS_MAP] = _join_lines(f"{host} yes" for host in _challenge_hostnames(plan))
    backends = msgspec.json.encode({site.route.host_path: site.name for site in plan.sites})
    return {name: text.encode() for name, text in maps.items()} | {BACKENDS_FILE: backends}


def _listing_route_lines(plan: ProxyConfigPlan) -> Iterator[str]:
    for site in plan.http_sites:
        yield from (f"{pool.service_id} {pool.route.host}" for pool in site.pools if pool.route.hostnames_from)


def _challenge_hostnames(plan: ProxyConfigPlan) -> Iterable[str]:
    hosts = [*acme_hostnames(site.route for site in plan.sites), plan.settings.dashboard_hostname]
    return dict.fromkeys(filter(None, hosts))


def _crt_list_line(plan: ProxyConfigPlan, host: str) -> str:
    """Return the hostname's TLS settings. A client certificate is optional in the handshake, because other paths may be public."""
    ca = plan.client_ca_by_host.get(host)
    options = f" [ca-file {client_ca_path(ca)} verify optional]" if ca else ""
    return f"{certificate_path(host)}{options} {host}"


def _passthrough_map(plan: ProxyConfigPlan) -> dict[str, str]:
    """Map TLS server names to backends. A hostname with its own route takes precedence over a passthrough wildcard."""
    backends = {site.route.host: site.name for site in plan.passthrough_sites}
    covered = [host for host in tls_hostnames(plan.sites) if covers_hostname(backends, host)]
    if plan.settings.dashboard_hostname:
        backends |= {plan.settings.dashboard_hostname: DASHBOARD_BACKEND}
    return dict.fromkeys(covered, TLS_TERMINATION_BACKEND) | backends


def _static_files(plan: ProxyConfigPlan) -> dict[str, bytes]:
    files = {
        PASSTHROUGH_MAP: _join_lines(f"{host} {backend}" for host, backend in _passthrough_map(plan).items()).encode(),
        LATENCY_BUCKETS_MAP: render_buckets_map(),
        TRUSTED_PROXIES_FILE: _join_lines(_valid_cidrs(plan.settings.trusted)).encode(),
    }
    files |= {f"{PAGES_DIR}/{quoting.sanitize_name(id)}": page for id, page in plan.pages.items()}
    files |= {client_ca_path(id): plan.client_cas[id] for id in plan.client_ca_by_host.values()}
    return files | _lua_files(plan)


def _lua_files(plan: ProxyConfigPlan) -> dict[str, bytes]:
    """Return the Lua script, the names of the error pages, and the user lists whose hashes it has to verify."""
    userlists = {
        quoting.sanitize_name(id): data for id, data in plan.userlists.items() if needs_lua_password_check(data)
    }
    files = {
        f"{USERLISTS_DIR}/list": _join_lines(userlists).encode(),
        f"{PAGES_DIR}/list": _join_lines(map(quoting.sanitize_name, plan.pages)).encode(),
        LUA_SCRIPT: Path(__file__).with_name(LUA_SCRIPT).read_bytes(),
    }
    return files | {f"{USERLISTS_DIR}/{id}": data for id, data in userlists.items()}


def _route_map(plan: ProxyConfigPlan) -> dict[str, str]:
    """Map each prefix of the lookup key (host + path + `PATH_END`) to a backend name or a redirect URL."""
    return {f"{host}/": target for host, target in _redirect_hosts(plan).items()} | {
        _route_key(site): site.name for site in plan.http_sites
    }


def _route_key(site: ProxySite) -> str:
    host, path = site.route.host, quoting.percent_encode_path(site.route.path)
    if site.route.exact:
        return f"{host}{path or '/'}{PATH_END}"
    return f"{host}{path}" if site.route.string_prefix and path else f"{host}{path}/"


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
    redirects = {site.route.host: REDIRECT_TO_HTTPS for site in plan.passthrough_sites}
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
    yield from render_frontends(plan)
    yield from render_userlists(plan)
    for site in sites:
        render = render_passthrough_backend if site.route.tls == "passthrough" else render_http_backend
        yield render(plan, site, servers)


def _global_section(plan: ProxyConfigPlan) -> str:
    """Render the global section. Each thread has its own Lua state, because a filter in a shared one crashes HAProxy 2.6."""
    longest = max(map(len, plan.pages.values()), default=0)
    page_buffer = 1 << (longest + _PAGE_HEADROOM - 1).bit_length()
    buffer = max(_MIN_BUFFER_SIZE, plan.max_header_size + _HEADER_HEADROOM, page_buffer)
    # HAProxy resumes a TLS session under any hostname, which would carry a client certificate over to a host with another CA.
    sessions = "  tune.ssl.cachesize 0\n" if plan.client_ca_by_host else ""
    script_log = f"{log_records.LOG_DIRECTIVE}\n" if response_filter.is_needed(plan) else ""
    return f"""global
  expose-experimental-directives
  stats socket "fd@${{ADMIN}}" level admin
  chroot {CHROOT_DIR}
  uid 65534
  gid 65534
  maxconn "${{CONNECTIONS}}"
  lua-load-per-thread {LUA_SCRIPT}
{script_log}{sessions}  tune.bufsize {buffer}
  tune.http.maxhdr {_MAX_HEADER_COUNT}
  ssl-default-bind-options prefer-client-ciphers ssl-min-ver TLSv1.2 no-tls-tickets
  ssl-default-bind-ciphers {_CIPHERS}"""


# A node that loses power closes no connections. The connect timeout detects that for new connections, and keepalive probes do for
# requests in progress: a slow task's kernel still acknowledges them. A request that is sent afterward on a pooled connection is
# detected by neither, and waits until the node is marked down (worker/proxy/servers.py). `tcp-ut` would detect it sooner, but Linux also
# applies it to an upload that a healthy task is not reading yet.
_DEFAULTS = f"""defaults
  mode http
  option abortonclose
  option idle-close-on-response
  option redispatch 1
  option clitcpka
  option srvtcpka
  srvtcpka-idle 5s
  srvtcpka-intvl 2s
  srvtcpka-cnt 5
  retries {MAX_RETRIES}
  retry-on conn-failure empty-response
  timeout connect 2500ms
  timeout client 5m
  timeout http-request 30s
  timeout http-keep-alive 1m
  timeout queue 10s
  timeout server 5m
  timeout tunnel 24d"""
