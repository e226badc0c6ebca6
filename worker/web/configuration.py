"""HAProxy's configuration as text, with the files that it names. Pure: the same plan makes the same text.

Requests go by one frontend, which finds the address that a request is for; what the address wants is in its backend (backends.py). Where
services speak TLS themselves, a frontend before it looks at the name alone.

Descriptors and limits come by environment variables, so that the text does not depend on the daemon's run.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_network
from pathlib import Path

import msgspec
from msgspec.structs import replace

from common.webaddresses import MARKED, to_prove
from worker.web import accesslog, words
from worker.web.backends import LOGIN, PAGES, backend, is_of_lua, passing, userlists
from worker.web.plan import Plan, names
from worker.web.sites import Site
from worker.web.slots import Server
from worker.web.spares import ANY, is_plain

CONFIG, JAIL = "haproxy.cfg", "jail"
_INNER, _CLEAR = "inner.sock", "clear.sock"  # to the frontend, with TLS and without
# Sockets by which HAProxy asks itself, or the process that follows it: in JAIL, by their variables.
INSIDE = {"INNER": _INNER, "CLEAR": _CLEAR, "LOGIN": LOGIN}
ROUTES, PROVED = "routes", "proved"
THROUGH, TRUSTED, BACKENDS, REFUSED = "through", "trusted", "backends", "refused"
CERTIFICATES, LUA, _ACCOUNTS = "certificates", "shoal.lua", "accounts"
SHOWN = f"{CERTIFICATES}/list"
_END = "/?"  # no path has it: it begins the query
_BUFFER, _BESIDE = 16384, 4096  # bytes of a buffer, and what it has to hold beside a page
_LARGEST = 1 << 20
_TLS = f" ssl strict-sni alpn h2,http/1.1 crt-list {SHOWN}"
_FORWARDED = {
    "X-Forwarded-For": "src",
    "X-Real-IP": "src",
    "X-Forwarded-Proto": "var(txn.scheme)",
    "X-Forwarded-Host": "req.hdr(host)",
}
_HOST = "http-request set-var(txn.host) req.hdr(host),field(1,:),lower,rtrim(.)"
_NORMAL = (
    *("fragment-strip", "percent-to-uppercase", "path-merge-slashes"),
    *("path-strip-dot", "path-strip-dotdot full"),
)
_CIPHERS = ":".join(
    f"ECDHE-{key}-{cipher}"
    for cipher in ("AES128-GCM-SHA256", "AES256-GCM-SHA384", "CHACHA20-POLY1305")
    for key in ("ECDSA", "RSA")
)


def files(plan: Plan, servers: Mapping[tuple[str, str], Server]) -> dict[str, bytes]:
    """By their names in the folder where HAProxy starts."""
    return {CONFIG: _text(plan, servers, (*plan.sites, *plan.spare)), **_fixed(plan), **tables(plan)}


def shape(plan: Plan) -> bytes:
    """A first line for CONFIG, which differs where HAProxy cannot change to the plan while it runs."""
    own = [site for site in plan.sites if site.wakes or not is_plain(site.address)]
    sticky = {site.name: plan.servers.get(site.name, []) for site in own if site.address.sticky}
    made = _fixed(plan) | {CONFIG: _text(replace(plan, servers=sticky), {}, (*own, ANY))}
    digest = hashlib.sha256()
    for name, data in made.items():
        digest.update(f"{name} {len(data)} ".encode() + data)
    return f"# {digest.hexdigest()}\n".encode()


def shape_of(config: bytes) -> bytes:
    """That of a configuration that HAProxy lives by."""
    return config[: config.find(b"\n") + 1]


def tables(plan: Plan) -> dict[str, bytes]:
    """The files whose lines HAProxy takes anew while it runs (changing.py): a key and its value. BACKENDS is for the next daemon."""
    hosts = names(plan.sites)
    made = {
        ROUTES: _lines(f"{at} {to}" for at, to in _routes(plan).items()),
        SHOWN: _lines(f"{certificate(host)} {host}" for host in hosts),
    }
    if plan.settings.thumbprint:  # HAProxy knows no table that nothing asks
        made[PROVED] = _lines(f"{host} yes" for host in to_prove(site.address for site in plan.sites))
    backends = msgspec.json.encode({site.address.at: site.name for site in plan.sites})
    return {name: text.encode() for name, text in made.items()} | {BACKENDS: backends}


def certificate(host: str) -> str:
    """The file with the certificate and the key for this name."""
    return f"{CERTIFICATES}/{words.name(host)}.pem"


def without_raw(plan: Plan, config: bytes, refusal: str) -> tuple[Plan, str]:
    """The plan without the raw lines for which HAProxy refuses `config`, and whose address has them; "" where they are not to blame.

    It names the line, or the backend.
    """
    line = re.search(rf"{CONFIG}:(\d+)\]", refusal)
    above = config.decode().splitlines()[: int(line[1])] if line else []
    section = next((one.split()[1] for one in reversed(above) if one.startswith("backend ")), "")
    for site in plan.sites:
        if site.address.raw and (site.name == section or f"'{site.name}'" in refusal):
            bare = replace(site.pools[0], address=replace(site.address, raw=[]))
            kept = tuple(replace(one, pools=(bare, *one.pools[1:])) if one is site else one for one in plan.sites)
            return replace(plan, sites=kept), site.address.at
    return plan, ""


def reason(refusal: str) -> str:
    """HAProxy's word without the place in a file that nobody wrote."""
    return re.sub(r"^.*\[[^]]*\] *: *", "", refusal)


def _fixed(plan: Plan) -> dict[str, bytes]:
    made = {
        THROUGH: _lines(f"{site.address.host} {site.name}" for site in plan.through).encode(),
        TRUSTED: _lines(_networks(plan.settings.trusted)).encode(),
    }
    made |= {f"{PAGES}/{words.name(id)}": page for id, page in plan.settings.pages.items()}
    return made | (_lua(plan) if _needs_lua(plan) else {})


def _needs_lua(plan: Plan) -> bool:
    asks = any(site.wakes or site.address.login or site.address.max_body for site in plan.http)
    return asks or any(map(is_of_lua, plan.accounts.values()))


def _lua(plan: Plan) -> dict[str, bytes]:
    """The script, with the accounts whose hashes it knows."""
    known = {words.name(id): data for id, data in plan.accounts.items() if is_of_lua(data)}
    listed = {f"{_ACCOUNTS}/list": _lines(known).encode(), LUA: Path(__file__).with_name(LUA).read_bytes()}
    return listed | {f"{_ACCOUNTS}/{id}": data for id, data in known.items()}


def _routes(plan: Plan) -> dict[str, str]:
    """Backends, or the URL of another host, by the beginning of what is looked up: HOST, path and _END."""
    return {f"{host}/": to for host, to in _others(plan).items()} | {_at(site): site.name for site in plan.http}


def _at(site: Site) -> str:
    host, path = site.address.host, words.path(site.address.path)
    return f"{host}{path or '/'}{_END}" if site.address.exact else f"{host}{path}/"


def _lines(lines: Iterable[str]) -> str:
    return "".join(f"{line}\n" for line in lines)


def _networks(texts: Iterable[str]) -> Iterator[str]:
    for text in texts:
        try:
            yield str(ip_network(text, strict=False))
        except ValueError:
            continue  # of a later release


def _others(plan: Plan) -> dict[str, str]:
    """Hosts whose every request is led to another one: their further names, and HTTP of those that speak TLS themselves."""
    found = {site.address.host: f"https://{site.address.host}" for site in plan.through}
    for site in plan.sites:
        scheme = "http" if site.address.tls == "off" else "https"
        found |= dict.fromkeys(site.address.also, f"{scheme}://{site.address.host}")
    return found


def _text(plan: Plan, servers: Mapping[tuple[str, str], Server], sites: Iterable[Site]) -> bytes:
    return ("\n\n".join(_sections(plan, servers, sites)) + "\n").encode()


def _sections(plan: Plan, servers: Mapping[tuple[str, str], Server], sites: Iterable[Site]) -> Iterator[str]:
    yield _global(plan)
    yield _DEFAULTS
    if through := [*plan.through]:
        yield _names_first(plan)
    yield _frontend(plan, inner=bool(through))
    if any(site.address.login for site in plan.http):
        yield _own()
    yield _elsewhere()
    yield _successor()
    yield from userlists(plan)
    for site in sites:
        make = passing if site.address.tls == "passthrough" else backend
        yield make(plan, site, servers)


def _global(plan: Plan) -> str:
    longest = max((len(page) for page in plan.settings.pages.values()), default=0)
    buffer = next(size for size in (_BUFFER << n for n in range(20)) if size >= longest + _BESIDE or size >= _LARGEST)
    lua = f"  lua-load {LUA}\n" if _needs_lua(plan) else ""
    return f"""global
  expose-experimental-directives
  stats socket "fd@${{ADMIN}}" level admin
  chroot {JAIL}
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


def _bind(variable: str, count: int, *inside: str, options: str = "") -> Iterator[str]:
    """One line for all: each has its own copies of all certificates."""
    if variables := [*(f"{variable}{number}" for number in range(count)), *inside]:
        places = ",".join(f"fd@${{{name}}}" for name in variables)
        yield f'  bind "{places}"{options}'


def _names_first(plan: Plan) -> str:
    """Connections with TLS, before anybody has read them."""
    return "\n".join(
        (
            "frontend names",
            "  mode tcp",
            *_bind("SECURE", plan.secure),
            *_proxies(plan),
            "  tcp-request inspect-delay 10s",
            "  tcp-request content set-var(sess.name) req.ssl_sni,lower",
            "  tcp-request content reject if { var(sess.name) -m end .localhost } !{ src 127.0.0.0/8 ::1 }",
            "  tcp-request content accept if { req.ssl_hello_type 1 }",
            f"  use_backend %[var(sess.name),map_str({THROUGH})] if {{ var(sess.name),map_str({THROUGH}) -m found }}",
            "  default_backend .inner",
            "",
            "backend .inner",
            "  mode tcp",
            f"  server inner unix@/{_INNER} send-proxy-v2",
        )
    )


def _proxies(plan: Plan) -> Iterator[str]:
    if plan.settings.proxy_protocol:
        yield f"  tcp-request connection expect-proxy layer4 if {{ src -f {TRUSTED} }}"


def _frontend(plan: Plan, *, inner: bool) -> str:
    """What comes by a socket of INSIDE has no address, and begins with its client's."""
    return "\n".join(
        (
            "frontend web",
            *_bind("PLAIN", plan.plain, "CLEAR"),
            *_bind("SECURE", 0 if inner else plan.secure, "INNER", options=_TLS),
            "  tcp-request connection expect-proxy layer4 unless { src -m found }",
            *_proxies(plan),
            *_handed_on(),
            *_who(plan),
            f"  {_HOST}",
            *(accesslog.rules() if plan.logged else ()),
            *_proof(plan),
            *_near(),
            *_where(),
        )
    )


def _handed_on() -> Iterator[str]:
    """A process that was replaced takes one more request by each connection that a client has kept. It has closed its runtime API, so
    what it knows of tasks may be wrong by then: the request goes, as it came, to the process that serves."""
    yield "  http-request set-var(txn.late) bool(1) if { stopping }"
    yield "  http-request allow if { var(txn.late) -m found }"
    yield "  use_backend .successor if { var(txn.late) -m found }"


def _successor() -> str:
    """With TLS and HTTP/2 where the client has them. Times and the log are the other process's matter."""
    clear = f"unix@/{_CLEAR} send-proxy-v2 weight 0"
    secure = f"unix@/{_INNER} send-proxy-v2 weight 0 ssl verify none no-ssl-reuse sni ssl_fc_sni"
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


def _own() -> str:
    """What this proxy asks itself."""
    return "\n".join(
        (
            "frontend own",
            '  bind "fd@${LOGIN}"',
            "  http-request set-var(txn.scheme) str(https)",
            f"  {_HOST}",
            *_where(),
        )
    )


def _who(plan: Plan) -> Iterator[str]:
    """The client as it is, by the word of those who are trusted alone. Up to four of them may stand in a row."""
    yield "  http-request set-var(txn.scheme) ssl_fc,iif(https,http)"
    forged = "  http-request del-header X-Forwarded- -m beg"
    if not plan.settings.trusted:
        yield forged
    else:
        yield f"  acl trusted src -f {TRUSTED}"
        yield f"{forged} if !trusted"
        yield "  http-request set-var(txn.scheme) str(https) if trusted { req.hdr(x-forwarded-proto) -m str -i https }"
        for number in range(1, 5):
            yield f"  http-request set-src req.hdr_ip(x-forwarded-for,-{number}) if trusted"
    for name, value in _FORWARDED.items():
        yield f"  http-request set-header {name} %[{value}]"
    yield "  http-request del-header Forwarded"
    yield "  http-request del-header Proxy"


def _proof(plan: Plan) -> Iterator[str]:
    """The cluster's authority asks any node for the second one (RFC 8555, 8.3), and `shoal doctor` for the first."""
    if plan.settings.mark:
        said = words.word(plan.settings.mark)
        yield f"  http-request return status 200 content-type text/plain string {said} if {{ path {MARKED} }}"
    if plan.settings.thumbprint:
        said = words.word(f"%[path,field(-1,/)].{words.name(plan.settings.thumbprint).replace('.', '_')}")
        asked = f"{{ path -m reg ^/[.]well-known/acme-challenge/[A-Za-z0-9_-]+$ }} {{ var(txn.host),map_str({PROVED}) -m found }}"
        yield f"  http-request return status 200 content-type text/plain lf-string {said} if {asked}"


def _near() -> Iterator[str]:
    """Few requests need the expression: it comes last."""
    yield "  acl near src 127.0.0.0/8 ::1"
    local = "{ var(txn.host) -m end localhost } !near { var(txn.host) -m reg (^|[.])localhost$ }"
    yield f"  {_refusal('This address is for its own machine alone.')} if {local}"


def _where() -> Iterator[str]:
    """The address is found by the path as servers understand it; tasks get it as it came."""
    odd, way = "if { var(txn.asked) -m found }", f"concat(,txn.path,{_END}),map_beg({ROUTES})"
    yield "  http-request set-var(txn.asked) pathq if { path -m reg '[%#]|//|/[.]' }"
    yield "  http-request normalize-uri percent-decode-unreserved"  # HAProxy 2.6 leaves it out where it has a condition
    for step in _NORMAL:
        yield f"  http-request normalize-uri {step} {odd}"
    yield "  http-request set-var(txn.path) path"
    yield f"  http-request set-pathq %[var(txn.asked)] {odd}"
    yield f"  http-request set-var(txn.to) var(txn.host),{way}"
    yield f"  http-request set-var(txn.to) var(txn.host),regsub(^[^.]+,*),{way} unless {{ var(txn.to) -m found }}"
    yield "  use_backend %[var(txn.to)]"
    yield "  default_backend .elsewhere"


def _elsewhere() -> str:
    """For requests to no backend: `use_backend` passes over names that it does not know."""
    return "\n".join(
        (
            "backend .elsewhere",
            "  http-request redirect prefix %[var(txn.to)] code 308 if { var(txn.to) -m found }",
            f"  {_refusal('No service has this address.')}",
        )
    )


def _refusal(text: str) -> str:
    return f"http-request return status 404 content-type text/plain string {words.word(text)}"
