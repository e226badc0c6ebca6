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
from common.traefik.fields import TraefikLabelFields
from common.traefik.middlewares import IGNORED_MIDDLEWARES, REDIRECT, UNRESTRICTIVE, apply_traefik_middleware
from common.traefik.rule import HostPathMatch, parse_traefik_rule, possible_rule_matches

_HTTP, _ROUTERS, _SERVICES, _MIDDLEWARES = "traefik.http.", "routers", "services", "middlewares"
# Traefik's choice of networks and containers does not apply here.
_IGNORED_LABELS = ("traefik.enable", "traefik.docker.", "traefik.swarm.", "traefik.constraint", "traefik.tags")
# Names of public entry points. Users choose the names, so any other may be restricted to a private network.
_PUBLIC_ENTRY_POINT = re.compile(r"((web|https?|secure|insecure|tls|ssl|public|external|80|443)[-_]?)+")
_TLS_ENTRY_POINT = re.compile(r"(?<!in)secure|https|tls|ssl|443")
# harmless middlewares that are often defined elsewhere
_HTTPS_REDIRECT_NAME = re.compile("redirect.*https|https.*redirect")
_LABEL_PROVIDERS = ("docker", "swarm")  # providers that read labels, as in NAME@docker
_PROTOCOLS = {"": "", "http": "", "h2c": "h2c", "https": "https"}
_MAX_MIDDLEWARES = 100  # per router; nested chains multiply
_ACCESS_FIELDS = ("users", "allow", "exact")


class TraefikRoutes(NamedTuple):
    """Holds the routes. `notes` has a warning for each unsupported label and each skipped router."""

    routes: tuple[WebRoute, ...] = ()
    notes: tuple[str, ...] = ()


class TraefikMiddleware(NamedTuple):
    """Holds one middleware of a router. `label` is its label prefix, including the kind."""

    kind: str
    label: str
    fields: TraefikLabelFields


class TraefikRouteCandidate(NamedTuple):
    """Holds a route produced by one router. `redirect_only` means that the router only redirects to HTTPS."""

    route: WebRoute
    priority: int
    redirect_only: bool
    entry_points: frozenset[str]


class SkippedRouterRestriction(NamedTuple):
    """Marks requests that a skipped router might protect, so no route may serve them. Empty `entry_points` means all."""

    scope: HostPathMatch
    priority: int
    entry_points: frozenset[str]

    def overrides(self, candidate: TraefikRouteCandidate) -> bool:
        """Return whether Traefik could give some of the route's requests to the skipped router."""
        route, scope = candidate.route, self.scope
        if scope.host not in ("", route.host) or not (candidate.redirect_only or self._shares_entry_point(candidate)):
            return False
        if route.path == scope.path:
            return True
        is_below = not scope.exact and route.path.startswith(f"{scope.path}/")
        return is_below and (candidate.redirect_only or self.priority >= candidate.priority)

    def _shares_entry_point(self, candidate: TraefikRouteCandidate) -> bool:
        if not self.entry_points or not candidate.entry_points or self.entry_points & candidate.entry_points:
            return True
        # Traefik's static configuration often redirects the whole HTTP entry point to the HTTPS one.
        return candidate.route.tls == TLS_OFF and any(map(_TLS_ENTRY_POINT.search, self.entry_points))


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
        self._notes = [
            f"label {name} is not supported" for name in sorted(labels) if not name.lower().startswith(prefixes)
        ]
        self._used: dict[str, TraefikLabelFields] = {}  # by label prefix
        self._restrictions: list[SkippedRouterRestriction] = []

    def translate(self) -> TraefikRoutes:
        if self._labels.get("traefik.enable", "true").lower() not in ("true", "1"):
            return TraefikRoutes()
        candidates = [
            candidate for name in sorted(self._sections[_ROUTERS]) for candidate in self._translate_router(name)
        ]
        routes = self._block_restricted_paths(candidates, self._merge_candidates(candidates))
        self._notes += [
            f"{route.host_path} responds with status 503 because its access control is not supported: define it in x-shoal.web"
            for route in routes
            if route.maintenance
        ]
        unread = (
            f"label {label}.{name}".rstrip(".") for label, fields in self._used.items() for name in fields.unread_labels
        )
        return TraefikRoutes(routes, (*self._notes, *(f"{label} is not supported" for label in unread)))

    def _translate_router(self, name: str) -> list[TraefikRouteCandidate]:
        """Return a router's routes, or none if it has an unsupported setting that may protect the service."""
        used = dict(self._used)
        router = self._fields(_ROUTERS, name)
        try:
            tls, steps = _tls_mode(router), [*self._resolve_middlewares(router.get_list("middlewares"))]
            redirects = tls == TLS_OFF and any(step.kind == REDIRECT for step in steps)
            if redirects and "regexp(" in router.get_str("rule").lower():
                return []  # a catch-all redirect to HTTPS, which is already the default
            matches = parse_traefik_rule(router.get_str("rule"))
            target = replace(self._backend_settings(router), tls=tls)
            priority = _read_priority(router)
            routes = [replace(target, host=match.host, path=match.path, exact=match.exact) for match in matches]
            return [
                TraefikRouteCandidate(_apply_middlewares(steps, route), priority, redirects, _read_entry_points(router))
                for route in routes
            ]
        except (ValueError, InvalidArgument) as error:
            if self._may_restrict_access(router):
                self._restrictions += _find_restrictions(router)
            self._used = used
            self._notes.append(f"{_HTTP}{_ROUTERS}.{name} is skipped: {error}")
            return []

    def _may_restrict_access(self, router: TraefikLabelFields) -> bool:
        """Return whether the router could reject requests. A service such as noop@internal is one way to do that."""
        provider = router.get_str("service").lower().partition("@")[2]
        if _has_tls_options(router) or (provider and provider not in _LABEL_PROVIDERS):
            return True
        try:
            return any(
                step.kind not in UNRESTRICTIVE for step in self._resolve_middlewares(router.get_list("middlewares"))
            )
        except ValueError:
            return True

    def _block_restricted_paths(
        self, candidates: Iterable[TraefikRouteCandidate], merged: Iterable[WebRoute]
    ) -> tuple[WebRoute, ...]:
        """Add a blocked route for each restricted path. Otherwise, any service with a shorter path prefix could get its requests."""
        routes = {route.host_path: route for route in merged}
        by_host = {candidate.route.host: candidate.route for candidate in candidates}
        for host, path, _ in dict.fromkeys(
            restriction.scope for restriction in self._restrictions if restriction.scope.path
        ):
            for name in (host,) if host else by_host:
                sibling = by_host.get(name, WebRoute(tls=TLS_OFF))  # plain HTTP needs no certificate
                blocked = WebRoute(host=name, path=path, tls=sibling.tls, port=sibling.port, maintenance=True)
                if (blocked.host_path not in routes or routes[blocked.host_path].exact) and _is_valid(blocked):
                    routes[blocked.host_path] = blocked
        return tuple(routes.values())

    def _backend_settings(self, router: TraefikLabelFields) -> WebRoute:
        """Return a route with the backend settings of the router's service."""
        services = self._sections[_SERVICES]
        name, _, provider = router.get_str("service").lower().partition("@")
        if (provider and provider not in _LABEL_PROVIDERS) or (name and services and name not in services):
            raise ValueError(f"service {router.get_str('service')} is not defined in these labels")
        if not name and len(services) > 1:
            raise ValueError(f"several services are defined, so the router must name one of {', '.join(services)}")
        if not services:
            return WebRoute()
        service = self._fields(_SERVICES, name or next(iter(services)))
        protocol = service.get_str("loadbalancer.server.scheme").lower()
        if protocol not in _PROTOCOLS:
            raise ValueError(f"backend scheme {protocol} is not supported")
        if service.get_str("loadbalancer.passhostheader").lower() not in ("", "true"):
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
            if name not in self._sections[_MIDDLEWARES] and _HTTPS_REDIRECT_NAME.search(name):
                yield TraefikMiddleware(REDIRECT, name, TraefikLabelFields({"scheme": "https"}))
                continue
            if name not in self._sections[_MIDDLEWARES] or (provider and provider not in _LABEL_PROVIDERS) or not depth:
                raise ValueError(f"middleware {reference} is not defined in this service's labels")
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

    def _merge_candidates(self, candidates: Iterable[TraefikRouteCandidate]) -> Iterator[WebRoute]:
        """Yield one route per host and path, from the router that Traefik would pick. Plain HTTP stays enabled if a router serves it."""
        groups: defaultdict[str, list[TraefikRouteCandidate]] = defaultdict(list)
        for c in candidates:
            groups[c.route.host_path].append(c)
        for host_path, group in groups.items():
            serving = [c for c in group if not c.redirect_only] or group
            route = max(serving, key=lambda c: (c.route.tls != TLS_OFF, c.priority)).route
            if any(getattr(c.route, name) != getattr(route, name) for c in serving for name in _ACCESS_FIELDS):
                self._notes.append(f"{host_path} is not routed because its routers have different access rules")
                self._restrictions.append(
                    SkippedRouterRestriction(HostPathMatch(route.host, route.path, exact=True), 0, frozenset())
                )
                continue
            if any(restriction.overrides(c) for restriction in self._restrictions for c in serving):
                route = replace(route, maintenance=True)
            tls_modes = {c.route.tls for c in group}
            yield replace(route, tls=TLS_BOTH if len(tls_modes) > 1 else route.tls)


def _find_restrictions(router: TraefikLabelFields) -> Iterator[SkippedRouterRestriction]:
    try:
        priority = _read_priority(router)
    except ValueError:
        priority = sys.maxsize
    for match in possible_rule_matches(router.get_str("rule")):
        # If no route can express the path, restrict the whole host.
        has_valid_path = _is_valid(WebRoute(host="localhost", path=match.path))
        yield SkippedRouterRestriction(
            match if has_valid_path else HostPathMatch(match.host), priority, _read_entry_points(router)
        )


def _read_priority(router: TraefikLabelFields) -> int:
    """Return the router's priority, which defaults to the length of its rule. Raises ValueError."""
    return router.get_int("priority") or len(router.get_str("rule"))


def _read_entry_points(router: TraefikLabelFields) -> frozenset[str]:
    return frozenset(name.lower() for name in router.get_list("entrypoints"))


def _has_tls_options(router: TraefikLabelFields) -> bool:
    options = router.get_str("tls.options").lower()
    return bool(options) and not options.startswith("default")


def _is_valid(route: WebRoute) -> bool:
    try:
        check_web_route(route)
    except InvalidArgument:
        return False
    return True


def _apply_middlewares(steps: Iterable[TraefikMiddleware], route: WebRoute) -> WebRoute:
    """Apply the middlewares to a route. Raises ValueError naming an unsupported one."""
    for step in steps:
        if route.redirect:
            break  # redirected requests never reach later middlewares
        try:
            route = apply_traefik_middleware(step.kind, step.fields, route)
        except (ValueError, InvalidArgument) as error:
            raise ValueError(f"{step.label}: {error}") from None
    check_web_route(route)
    return route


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
    secure = [name for name in names if _TLS_ENTRY_POINT.search(name)]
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
