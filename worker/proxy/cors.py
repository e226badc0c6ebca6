"""Renders a route's CORS rules (Fetch standard, section 3.2). It performs no I/O.

The proxy is the only source of CORS headers on such a route: it removes those of the tasks.
"""

from __future__ import annotations

from collections.abc import Iterator

from common.model import WebRoute
from common.model.service import SECOND
from worker.proxy import quoting

_IS_ALLOWED = "{ var(txn.origin) -m found }"
_IS_PREFLIGHT = "{ var(txn.preflight_method) -m found }"


def cors_header_rules(route: WebRoute) -> Iterator[str]:
    """Yield the rules that add CORS headers. They precede access control, so that scripts can also read the proxy's errors."""
    if not route.cors_origins:
        return
    yield "  http-after-response del-header Access-Control- -m beg"
    if "*" in route.cors_origins:
        yield "  http-request set-var(txn.origin) str(*)"
    else:
        yield from quoting.acl_lines("cors_origin req.fhdr(origin) -m str -i", route.cors_origins)
        yield "  http-request set-var(txn.origin) req.fhdr(origin) if cors_origin"
        yield "  http-after-response add-header Vary Origin"
    yield _header_rule("Allow-Origin", "%[var(txn.origin)]")
    if route.cors_credentials:
        yield _header_rule("Allow-Credentials", "true")
    if route.cors_expose_headers:
        yield _header_rule("Expose-Headers", _list_value(route.cors_expose_headers))


def cors_preflight_rules(route: WebRoute) -> Iterator[str]:
    """Yield the rules that respond to preflight requests. They precede authentication, because a preflight has no credentials."""
    if not route.cors_origins:
        return
    is_cross_origin_options = "METH_OPTIONS { req.fhdr(origin) -m found }"
    yield f"  http-request set-var(txn.preflight_method) req.fhdr(access-control-request-method) if {is_cross_origin_options}"
    yield f"  http-request set-var(txn.preflight_headers) req.fhdr(access-control-request-headers) if {_IS_PREFLIGHT}"
    yield f"  http-request return status 204 if {_IS_PREFLIGHT}"
    yield _header_rule(
        "Allow-Methods", _list_value(route.cors_methods) or "%[var(txn.preflight_method)]", _IS_PREFLIGHT
    )
    if route.cors_headers:
        yield _header_rule("Allow-Headers", _list_value(route.cors_headers), _IS_PREFLIGHT)
    else:
        yield _header_rule("Allow-Headers", "%[var(txn.preflight_headers)]", "{ var(txn.preflight_headers) -m found }")
    if route.cors_max_age:
        yield _header_rule("Max-Age", str(route.cors_max_age // SECOND), _IS_PREFLIGHT)


def _header_rule(name: str, value: str, condition: str = "") -> str:
    return f"  http-after-response set-header Access-Control-{name} {value} if {_IS_ALLOWED} {condition}".rstrip()


def _list_value(items: list[str]) -> str:
    return quoting.quote_haproxy_log_format(", ".join(items)) if items else ""
