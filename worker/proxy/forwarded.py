"""Renders the rules that report the client's address, scheme, host and port to tasks. It performs no I/O.

Front proxies pass on whatever headers they do not set, so visitors can choose those. A trusted proxy therefore supplies only the
address, the scheme, and the headers that an admin has named.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model.web import HTTP_PORT, HTTPS_PORT
from common.web.forwarded import MAX_TRUSTED_HOPS, is_trustable_header
from worker.proxy import log_records
from worker.proxy.layout import TRUSTED_PROXIES_FILE
from worker.proxy.plan import ProxyConfigPlan
from worker.proxy.version import HAProxyVersion

_FORWARDED_PREFIX = "X-Forwarded-"
_FORWARDED_HEADERS = {
    "X-Forwarded-For": "src",
    "X-Real-IP": "src",
    "X-Forwarded-Proto": "var(txn.scheme)",
    "X-Forwarded-Host": "req.hdr(host)",
}
# 0.8.0 passes on all headers of a trusted proxy. These are the ones of load balancers and authenticating proxies.
_HEADERS_KEPT_IN_UPGRADE = [
    _FORWARDED_PREFIX + name
    for name in ("Host", "Port", "Prefix", "User", "Email", "Groups", "Preferred-Username", "Access-Token")
]
_PER_REQUEST_SOURCE_VERSION = HAProxyVersion(2, 5)


def restore_peer_rules(plan: ProxyConfigPlan) -> Iterator[str]:
    """Yield rules that undo `set-src` where it changes the connection, which a front proxy reuses for other visitors."""
    if plan.settings.trusted and plan.haproxy_version < _PER_REQUEST_SOURCE_VERSION:
        yield "  tcp-request session set-var(sess.peer) src"
        yield "  http-request set-src var(sess.peer)"


def client_identity_rules(plan: ProxyConfigPlan) -> Iterator[str]:
    yield "  http-request set-var(txn.scheme) ssl_fc,iif(https,http)"
    if not plan.settings.trusted:
        yield log_records.REMEMBER_VISITOR_RULE
        yield from _replace_header_rules()
        return

    variables = {name: f"txn.forwarded{number}" for number, name in enumerate(_list_trusted_headers(plan))}
    yield f"  acl trusted src -f {TRUSTED_PROXIES_FILE}"
    yield "  http-request set-var(txn.scheme) str(https) if trusted { req.hdr(x-forwarded-proto) -m str -i https }"
    for name, variable in variables.items():  # the last occurrence, because a proxy may add its own after the visitor's
        yield f"  http-request set-var({variable}) req.fhdr({name},-1) if trusted"
    for hop in range(1, MAX_TRUSTED_HOPS + 1):
        yield f"  http-request set-src req.hdr_ip(x-forwarded-for,-{hop}) if trusted"

    yield from _replace_header_rules()
    for name, variable in variables.items():
        yield f"  http-request set-header {name} %[var({variable})] if {{ var({variable}) -m found }}"


def _list_trusted_headers(plan: ProxyConfigPlan) -> Iterable[str]:
    names = plan.settings.trusted_headers
    if names is None:
        return _HEADERS_KEPT_IN_UPGRADE
    return filter(is_trustable_header, names)  # a newer release may allow others


def _replace_header_rules() -> Iterator[str]:
    yield f"  http-request del-header {_FORWARDED_PREFIX} -m beg"
    yield "  http-request del-header Forwarded"
    yield "  http-request del-header Proxy"
    for name, value in _FORWARDED_HEADERS.items():
        action = "add-header" if name.startswith(_FORWARDED_PREFIX) else "set-header"  # adding is faster
        yield f"  http-request {action} {name} %[{value}]"
    yield f"  http-request add-header X-Forwarded-Port {HTTPS_PORT} if {{ var(txn.scheme) -m str https }}"
    yield f"  http-request add-header X-Forwarded-Port {HTTP_PORT} if {{ var(txn.scheme) -m str http }}"

    # The Host header has the port that the client used, which a router may have translated since.
    has_port = "{ req.hdr(host) -m sub : } { req.hdr(host) -m reg ^[^:]+:[0-9]{1,5}$ }"
    yield f"  http-request set-header X-Forwarded-Port %[req.hdr(host),field(2,:)] if {has_port}"
