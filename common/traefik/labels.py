"""Translates a service's Traefik labels into routes, with warnings for those that are not supported."""

from __future__ import annotations

import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from itertools import count
from typing import NamedTuple

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model.web import TLS_BOTH, TLS_HTTPS, TLS_OFF, WebRoute
from common.notation.fields import parse_bool_field
from common.specs.route_checks import check_web_route
from common.text.booleans import parse_bool
from common.traefik.fields import TraefikLabelFields
from common.traefik.middlewares import (
    IGNORED_MIDDLEWARES,
    REDIRECT,
    UNRESTRICTIVE,
    apply_traefik_middleware,
)
from common.traefik.precedence import (
    TLS_ENTRY_POINT,
    RouteCandidate,
    SkippedRouterScope,
    is_valid_route,
    select_routes,
    with_scope,
)
from common.traefik.rule import HostPathMatch, parse_traefik_rule, possible_rule_matches
from common.traefik.shared_middlewares import LABEL_PROVIDERS, is_traefik_enabled

_HTTP, _ROUTERS, _SERVICES, _MIDDLEWARES = "traefik.http.", "routers", "services", "middlewares"
# Traefik's choice of networks and containers does not apply here.
_IGNORED_LABELS = ("traefik.enable", "traefik.docker.", "traefik.swarm.", "traefik.constraint", "traefik.tags")
# Names of public entry points. Users choose the names, so any other may be restricted to a private network.
_PUBLIC_ENTRY_POINT = re.compile(r"((web|https?|secure|insecure|tls|ssl|public|external|80|443)[-_]?)+")
# Names of a harmless middleware that is often defined in Traefik's own files.
HTTPS_REDIRECT_NAME = re.compile(r"(redirect[-_]?(http[-_]?)?(to[-_]?)?https|https[-_]?redirect(scheme)?)$")
_LABEL_ADVICE = {
    ("traefik.tcp.", "traefik.udp."): ": publish the port, or use `tls: passthrough` in x-shoal.web",
    ("traefik.frontend.", "traefik.backend", "traefik.port"): ": replace the labels of Traefik 1 with x-shoal.web",
}
_PROTOCOLS = {"": "", "http": "", "h2c": "h2c", "https": "https"}
_MAX_MIDDLEWARES = 100  # per router; nested chains multiply
_MAX_ROUTES = 1000  # per service; rules without a host and redirects of paths multiply


class TraefikRoutes(NamedTuple):
    """Holds the routes. `notes` has a warning for each unsupported label and each skipped router.

    `priorities` has the priority of each route's router, by host and path.
    """

    routes: tuple[WebRoute, ...] = ()
    notes: tuple[str, ...] = ()
    priorities: Mapping[str, int] = {}


class TraefikMiddleware(NamedTuple):
    """Holds one middleware of a router. `label` is its label prefix, including the kind."""

    kind: str
    label: str
    fields: TraefikLabelFields


@lru_cache(maxsize=1000)
def translate_traefik_labels(labels: frozenset[tuple[str, str]]) -> TraefikRoutes:
    """Translate the labels that start with `traefik.` into routes."""
    return _Translator(dict(labels)).translate()


class _Translator:
    def __init__(self, labels: Mapping[str, str]) -> None:
        self._labels = {name.lower(): value for name, value in labels.items()}
        self._sections = {
            kind: _group_labels(labels, f"{_HTTP}{kind}.") for kind in (_ROUTERS, _SERVICES, _MIDDLEWARES)
        }
        prefixes = (*(f"{_HTTP}{kind}." for kind in self._sections), *_IGNORED_LABELS)
        self._notes = [_describe_label(name) for name in sorted(labels) if not name.lower().startswith(prefixes)]
        self._used: dict[str, TraefikLabelFields] = {}  # by label prefix
        self._candidates: list[RouteCandidate] = []
        self._skipped: list[SkippedRouterScope] = []
        rules = (TraefikLabelFields(router).get_str("rule") for router in self._sections[_ROUTERS].values())
        self._hosts = sorted({match.host for rule in rules for match in possible_rule_matches(rule)} - {""})

    def translate(self) -> TraefikRoutes:
        if not is_traefik_enabled(self._labels):
            return TraefikRoutes()
        for name in sorted(self._sections[_ROUTERS]):
            self._add_router(name)
        if sum(not each.scope.host for each in self._skipped) * len(self._hosts) > _MAX_ROUTES:
            self._skipped.append(SkippedRouterScope(HostPathMatch(""), sys.maxsize, frozenset(), is_protected=True))
            self._skipped = [each for each in self._skipped if each.scope.host or not each.scope.path]
        selected, notes = select_routes(self._candidates, self._skipped)
        if self._candidates and "traefik.enable" not in self._labels:
            notes.append(
                "the service is exposed although label traefik.enable is not set: set it to true, or to false to remove the routes"
            )
        unread = (
            f"{label}.{name}".rstrip(".") for label, fields in self._used.items() for name in fields.unread_labels
        )
        return TraefikRoutes(
            tuple(candidate.route for candidate in selected),
            (*self._notes, *notes, *map(_describe_label, unread)),
            {candidate.route.host_path: candidate.priority for candidate in selected},
        )

    def _add_router(self, name: str) -> None:
        """Add a router's routes. If it has an unsupported setting, record the requests that it could match instead."""
        used = dict(self._used)
        router = self._fields(_ROUTERS, name)
        try:
            self._candidates += [*self._translate_router(name, router)]
        except (ValueError, InvalidArgument, RecursionError) as error:
            self._skipped += self._skipped_scopes(router)
            self._used = used
            self._notes.append(f"{_HTTP}{_ROUTERS}.{name} is skipped: {error}")

    def _translate_router(self, name: str, router: TraefikLabelFields) -> Iterator[RouteCandidate]:
        """Yield a router's routes. Raises ValueError or InvalidArgument if they cannot express it."""
        tls, steps = _tls_mode(router), [*self._resolve_middlewares(router.get_list("middlewares"))]
        rule = router.get_str("rule")
        if self._only_redirects_to_https(router) and not any(match.host for match in possible_rule_matches(rule)):
            return  # a catch-all redirect to HTTPS, which is already the default
        matches, target = parse_traefik_rule(rule), replace(self._backend_settings(router), tls=tls)
        priority, entry_points = _read_priority(router), _read_entry_points(router)
        # A route for any host would also take requests for the hostnames of other services and users.
        hosts = self._hosts or ["localhost"]
        scopes = (m._replace(host=host) for m in matches for host in ([m.host] if m.host else hosts))
        routes = (route for scope in scopes for route in _apply_middlewares(steps, with_scope(target, scope)))
        for total, route in enumerate(routes, len(self._candidates) + 1):
            if total > _MAX_ROUTES:
                raise ValueError(f"the labels produce more than {_MAX_ROUTES} routes")
            yield RouteCandidate(route, priority, tls == TLS_OFF and route.tls == TLS_HTTPS, entry_points)
        if not all(match.host for match in matches):
            self._notes.append(
                f"{_HTTP}{_ROUTERS}.{name} applies only to {', '.join(hosts)}: add Host(`NAME`) to its rule for other hostnames"
            )

    def _skipped_scopes(self, router: TraefikLabelFields) -> Iterator[SkippedRouterScope]:
        is_protected = self._may_restrict_access(router)
        if not is_protected and self._only_redirects_to_https(router):
            return
        try:
            priority = _read_priority(router)
        except ValueError:
            priority = sys.maxsize
        try:
            tls = _tls_mode(router)
        except ValueError:
            tls = TLS_OFF
        for match in possible_rule_matches(router.get_str("rule")):
            # If no route can express the path, the scope is the whole host.
            has_valid_path = is_valid_route(WebRoute(host="localhost", path=match.path))
            scope = match if has_valid_path else HostPathMatch(match.host)
            yield SkippedRouterScope(scope, priority, _read_entry_points(router), is_protected, tls)

    def _only_redirects_to_https(self, router: TraefikLabelFields) -> bool:
        try:
            steps = self._resolve_middlewares(router.get_list("middlewares"))
            return _tls_mode(router) == TLS_OFF and any(step.kind == REDIRECT for step in steps)
        except ValueError:
            return False

    def _may_restrict_access(self, router: TraefikLabelFields) -> bool:
        """Return whether the router could reject requests. A service such as noop@internal is one way to do that."""
        provider = router.get_str("service").lower().partition("@")[2]
        if _has_tls_options(router) or (provider and provider not in LABEL_PROVIDERS):
            return True
        try:
            return any(
                step.kind not in UNRESTRICTIVE for step in self._resolve_middlewares(router.get_list("middlewares"))
            )
        except ValueError:
            return True

    def _backend_settings(self, router: TraefikLabelFields) -> WebRoute:
        """Return a route with the backend settings of the router's service."""
        services = self._sections[_SERVICES]
        name, _, provider = router.get_str("service").lower().partition("@")
        if (provider and provider not in LABEL_PROVIDERS) or (name and services and name not in services):
            raise ValueError(f"service {router.get_str('service')} is not defined in these labels")
        if not name and len(services) > 1:
            raise ValueError(f"several services are defined, so the router must name one of {', '.join(services)}")
        if not services:
            return WebRoute()
        service = self._fields(_SERVICES, name or next(iter(services)))
        protocol = service.get_str("loadbalancer.server.scheme").lower()
        if protocol not in _PROTOCOLS:
            raise ValueError(f"backend scheme {protocol} is not supported")
        if not parse_bool(service.get_str("loadbalancer.passhostheader"), empty=True):
            service.mark_unsupported("loadbalancer.passhostheader")
        sticky = service.is_enabled("loadbalancer.sticky")
        port = service.get_int("loadbalancer.server.port")
        return WebRoute(port=port, protocol=_PROTOCOLS[protocol], sticky=sticky)

    def _resolve_middlewares(
        self, names: Iterable[str], depth: int = 5, visits: Iterator[int] | None = None
    ) -> Iterator[TraefikMiddleware]:
        visits = visits or count(1)
        for reference in names:
            if next(visits) > _MAX_MIDDLEWARES:
                raise ValueError(f"it has more than {_MAX_MIDDLEWARES} middlewares, including those in chains")
            name, _, provider = reference.lower().partition("@")
            if name not in self._sections[_MIDDLEWARES] and HTTPS_REDIRECT_NAME.search(name):
                yield TraefikMiddleware(REDIRECT, name, TraefikLabelFields({"scheme": "https"}))
                continue
            if provider and provider not in LABEL_PROVIDERS:
                raise ValueError(
                    f"middleware {reference} is defined outside of labels: define it in this service's labels"
                )
            if name not in self._sections[_MIDDLEWARES]:
                raise ValueError(
                    f"middleware {reference} has no definition that this service can use, or several different ones: "
                    "define it on one service of this stack"
                )
            if not depth:
                raise ValueError(f"middleware {reference} is in a chain that is nested too deeply")
            labels = self._sections[_MIDDLEWARES][name]
            for kind in dict.fromkeys(label.partition(".")[0].lower() for label in labels):
                label = f"{_HTTP}{_MIDDLEWARES}.{name}.{kind}"
                inner = {label[len(kind) + 1 :]: value for label, value in labels.items() if _has_kind(kind, label)}
                fields = self._used.setdefault(label, TraefikLabelFields(inner))
                if kind == "chain":
                    yield from self._resolve_middlewares(fields.get_list("middlewares"), depth - 1, visits)
                elif kind not in IGNORED_MIDDLEWARES and not _is_disabled(fields):
                    yield TraefikMiddleware(kind, label, fields)

    def _fields(self, section: str, name: str) -> TraefikLabelFields:
        return self._used.setdefault(f"{_HTTP}{section}.{name}", TraefikLabelFields(self._sections[section][name]))


def _describe_label(label: str) -> str:
    advice = next((text for prefixes, text in _LABEL_ADVICE.items() if label.lower().startswith(prefixes)), "")
    return f"label {label} is not supported{advice}"


def _read_priority(router: TraefikLabelFields) -> int:
    """Return the router's priority, which defaults to the length of its rule. Raises ValueError."""
    return router.get_int("priority") or len(router.get_str("rule"))


def _read_entry_points(router: TraefikLabelFields) -> frozenset[str]:
    return frozenset(name.lower() for name in router.get_list("entrypoints"))


def _has_tls_options(router: TraefikLabelFields) -> bool:
    options = router.get_str("tls.options").lower()
    return bool(options) and not options.startswith("default")


def _apply_middlewares(steps: Iterable[TraefikMiddleware], route: WebRoute) -> list[WebRoute]:
    """Return the route with the middlewares applied, and a route for each path that they redirect.

    Raises ValueError naming an unsupported middleware.
    """
    path_routes: list[WebRoute] = []
    for step in steps:
        if route.redirect:
            break  # redirected requests never reach later middlewares
        try:
            route, *added = apply_traefik_middleware(step.kind, step.fields, route)
            path_routes += added
        except (ValueError, InvalidArgument) as error:
            raise ValueError(f"{step.label}: {error}") from None
    for each in (routes := [route, *path_routes]):
        check_web_route(each)
    return routes


def _tls_mode(router: TraefikLabelFields) -> str:
    """Infer the TLS mode from the router's settings and the user-chosen names of its entry points."""
    names = [name.lower() for name in router.get_list("entrypoints")]
    for name in ("tls.certresolver", "tls.domains", "rulesyntax"):
        router.get_str(name), router.get_nested(name)
    if _has_tls_options(router):
        raise ValueError(
            f"tls.options {router.get_str('tls.options')} is not supported and may require client certificates"
        )
    if unknown := next((name for name in names if not _PUBLIC_ENTRY_POINT.fullmatch(name)), ""):
        raise ValueError(f"entry point {unknown} may be private: use web, websecure, http or https")
    secure = [name for name in names if TLS_ENTRY_POINT.search(name)]
    if router.is_enabled("tls") or secure == names:
        return TLS_HTTPS
    return TLS_BOTH if secure else TLS_OFF


def _group_labels(labels: Mapping[str, str], prefix: str) -> dict[str, dict[str, str]]:
    """Group the labels that start with the prefix by object name, keyed by the rest of the label."""
    groups: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for label, value in sorted(labels.items()):
        if label.lower().startswith(prefix):
            name, _, rest = label[len(prefix) :].partition(".")
            groups[name.lower()][rest] = value
    return dict(groups)


def _has_kind(kind: str, label: str) -> bool:
    return label.partition(".")[0].lower() == kind


def _is_disabled(fields: TraefikLabelFields) -> bool:
    """Return whether a middleware is disabled, as in compress=false."""
    return parse_bool_field("the middleware", fields.get_str("") or "true") is False
