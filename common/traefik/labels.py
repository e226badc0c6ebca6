"""A service's labels → its web addresses, and in words what of them is not understood."""

from __future__ import annotations

import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import NamedTuple

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model.web import BOTH, HTTPS, PLAIN, WebAddress
from common.notation.fields import boolean
from common.traefik.fields import Fields
from common.traefik.middlewares import HARMLESS, REDIRECT, UNRESTRICTIVE, change
from common.traefik.rule import Place, find_possible_places, places
from common.webchecks import check_address

_HTTP, _ROUTERS, _SERVICES, _MIDDLEWARES = "traefik.http.", "routers", "services", "middlewares"
# Which network Traefik takes, and whether a container is one of its own, is no matter here.
_IDLE = ("traefik.enable", "traefik.docker.", "traefik.swarm.", "traefik.constraint", "traefik.tags")
# Names of entry points that everybody reaches. Users choose them, and others may be for their own network.
_OPEN = re.compile(r"((web|https?|secure|insecure|tls|ssl|public|external|80|443)[-_]?)+")
_SECURE = re.compile(r"(?<!in)secure|https|tls|ssl|443")
_TO_HTTPS = re.compile("redirect.*https|https.*redirect")  # middlewares that often stand elsewhere, and protect nothing
_OWN = ("docker", "swarm")  # providers of what stands in labels: NAME@docker
_PROTOCOLS = {"": "", "http": "", "h2c": "h2c", "https": "https"}
_BAR = ("users", "allow", "exact")  # fields that keep people out


class Found(NamedTuple):
    """`notes`: a sentence for each label that is not understood, and for each router that therefore gives no address."""

    addresses: tuple[WebAddress, ...] = ()
    notes: tuple[str, ...] = ()


class Step(NamedTuple):
    """A middleware of a router. `label`: up to its kind."""

    kind: str
    label: str
    fields: Fields


class Way(NamedTuple):
    """One router's way to an address. `onward`: to HTTPS, where another one answers."""

    address: WebAddress
    priority: int
    onward: bool
    entry_points: frozenset[str]


class Restriction(NamedTuple):
    """Requests that a skipped router might protect. Other routes must not serve them. No entry points means all of them."""

    place: Place
    priority: int
    entry_points: frozenset[str]

    def overrides(self, way: Way) -> bool:
        """Return whether Traefik could give some of the route's requests to the skipped router."""
        address, place = way.address, self.place
        if place.host not in ("", address.host) or not (way.onward or self._shares_entry_point(way)):
            return False
        if address.path == place.path:
            return True
        is_below = not place.exact and address.path.startswith(f"{place.path}/")
        return is_below and (way.onward or self.priority >= way.priority)

    def _shares_entry_point(self, way: Way) -> bool:
        if not self.entry_points or not way.entry_points or self.entry_points & way.entry_points:
            return True
        # Traefik's static configuration often redirects the whole HTTP entry point to the HTTPS one.
        return way.address.tls == PLAIN and any(map(_SECURE.search, self.entry_points))


@lru_cache(maxsize=1000)
def read(labels: frozenset[tuple[str, str]]) -> Found:
    """`labels`: those that begin with traefik."""
    return _Reader(dict(labels)).found()


class _Reader:
    def __init__(self, labels: Mapping[str, str]) -> None:
        self._labels = {name.lower(): value for name, value in labels.items()}
        self._sections = {kind: _section(labels, f"{_HTTP}{kind}.") for kind in (_ROUTERS, _SERVICES, _MIDDLEWARES)}
        known = (*(f"{_HTTP}{kind}." for kind in self._sections), *_IDLE)
        self._notes = [
            f"label {name} is not understood" for name in sorted(labels) if not name.lower().startswith(known)
        ]
        self._used: dict[str, Fields] = {}  # by the beginning of their labels
        self._restrictions: list[Restriction] = []

    def found(self) -> Found:
        if self._labels.get("traefik.enable", "true").lower() not in ("true", "1"):
            return Found()
        ways = [way for name in sorted(self._sections[_ROUTERS]) for way in self._ways(name)]
        addresses = self._block_restricted_paths(ways, self._joined(ways))
        self._notes += [
            f"{address.at} responds with status 503 because its access control is not supported: define it in x-shoal.web"
            for address in addresses
            if address.maintenance
        ]
        left = (f"label {label}.{name}".rstrip(".") for label, fields in self._used.items() for name in fields.left)
        return Found(addresses, (*self._notes, *(f"{label} is not understood" for label in left)))

    def _ways(self, name: str) -> list[Way]:
        """None where anything of the router cannot be kept that may protect the service."""
        used = dict(self._used)
        router = self._fields(_ROUTERS, name)
        try:
            tls, steps = _tls(router), [*self._steps(router.words("middlewares"))]
            onward = tls == PLAIN and any(step.kind == REDIRECT for step in steps)
            if onward and "regexp(" in router.text("rule").lower():
                return []  # from HTTP to HTTPS for all names: so it is here anyway
            where = places(router.text("rule"))
            target = replace(self._target(router), tls=tls)
            priority = _read_priority(router)
            changed = [replace(target, host=place.host, path=place.path, exact=place.exact) for place in where]
            return [Way(_through(steps, address), priority, onward, _read_entry_points(router)) for address in changed]
        except (ValueError, InvalidArgument) as error:
            if self._may_restrict_access(router):
                self._restrictions += _find_restrictions(router)
            self._used = used
            self._notes.append(f"{_HTTP}{_ROUTERS}.{name} gives no web address: {error}")
            return []

    def _may_restrict_access(self, router: Fields) -> bool:
        """Return whether the router could reject requests. A service such as noop@internal is one way to do that."""
        provider = router.text("service").lower().partition("@")[2]
        if _has_tls_options(router) or (provider and provider not in _OWN):
            return True
        try:
            return any(step.kind not in UNRESTRICTIVE for step in self._steps(router.words("middlewares")))
        except ValueError:
            return True

    def _block_restricted_paths(self, ways: Iterable[Way], joined: Iterable[WebAddress]) -> tuple[WebAddress, ...]:
        """Add a blocked route for each restricted path, whose requests would otherwise match a shorter path of any service."""
        routes = {address.at: address for address in joined}
        by_host = {way.address.host: way.address for way in ways}
        for host, path, _ in dict.fromkeys(
            restriction.place for restriction in self._restrictions if restriction.place.path
        ):
            for name in (host,) if host else by_host:
                sibling = by_host.get(name, WebAddress(tls=PLAIN))  # plain HTTP needs no certificate
                blocked = WebAddress(host=name, path=path, tls=sibling.tls, port=sibling.port, maintenance=True)
                if (blocked.at not in routes or routes[blocked.at].exact) and _is_valid(blocked):
                    routes[blocked.at] = blocked
        return tuple(routes.values())

    def _target(self, router: Fields) -> WebAddress:
        """What the router's service says of its tasks."""
        known = self._sections[_SERVICES]
        name, _, provider = router.text("service").lower().partition("@")
        if (provider and provider not in _OWN) or (name and known and name not in known):
            raise ValueError(f"service {router.text('service')} is none of these labels")
        if not name and len(known) > 1:
            raise ValueError(f"there are several services: it has to name one of {', '.join(known)}")
        if not known:
            return WebAddress()
        service = self._fields(_SERVICES, name or next(iter(known)))
        protocol = service.text("loadbalancer.server.scheme").lower()
        if protocol not in _PROTOCOLS:
            raise ValueError(f"its tasks speak {protocol}")
        if service.text("loadbalancer.passhostheader").lower() not in ("", "true"):
            service.missed("loadbalancer.passhostheader")
        sticky = service.on("loadbalancer.sticky")
        port = service.number("loadbalancer.server.port")
        return WebAddress(port=port, protocol=_PROTOCOLS[protocol], sticky=sticky)

    def _steps(self, names: Iterable[str], depth: int = 5) -> Iterator[Step]:
        for given in names:
            name, _, provider = given.lower().partition("@")
            if name not in self._sections[_MIDDLEWARES] and _TO_HTTPS.search(name):
                yield Step(REDIRECT, name, Fields({"scheme": "https"}))
                continue
            if name not in self._sections[_MIDDLEWARES] or (provider and provider not in _OWN) or not depth:
                raise ValueError(f"middleware {given} is not in the labels of this service")
            labels = self._sections[_MIDDLEWARES][name]
            for kind in dict.fromkeys(label.partition(".")[0].lower() for label in labels):
                label = f"{_HTTP}{_MIDDLEWARES}.{name}.{kind}"
                inner = {label[len(kind) + 1 :]: value for label, value in labels.items() if _is_of(kind, label)}
                fields = self._used.setdefault(label, Fields(inner))
                if kind == "chain":
                    yield from self._steps(fields.words("middlewares"), depth - 1)
                elif kind not in HARMLESS and not _is_off(fields):
                    yield Step(kind, label, fields)

    def _fields(self, section: str, name: str) -> Fields:
        return self._used.setdefault(f"{_HTTP}{section}.{name}", Fields(self._sections[section][name]))

    def _joined(self, ways: Iterable[Way]) -> Iterator[WebAddress]:
        """One address a place, as the router has it that would answer there. HTTP is left as it is where a router answers it."""
        places: defaultdict[str, list[Way]] = defaultdict(list)
        for way in ways:
            places[way.address.at].append(way)
        for at, there in places.items():
            answering = [way for way in there if not way.onward] or there
            first = max(answering, key=lambda way: (way.address.tls != PLAIN, way.priority)).address
            if any(getattr(way.address, name) != getattr(first, name) for way in answering for name in _BAR):
                self._notes.append(f"{at} is no web address: its routers let different people in")
                self._restrictions.append(Restriction(Place(first.host, first.path, exact=True), 0, frozenset()))
                continue
            if any(restriction.overrides(way) for restriction in self._restrictions for way in answering):
                first = replace(first, maintenance=True)
            kinds = {way.address.tls for way in there}
            yield replace(first, tls=BOTH if len(kinds) > 1 else first.tls)


def _find_restrictions(router: Fields) -> Iterator[Restriction]:
    try:
        priority = _read_priority(router)
    except ValueError:
        priority = sys.maxsize
    for place in find_possible_places(router.text("rule")):
        # A path that no route can express is covered by restricting its whole host.
        has_valid_path = _is_valid(WebAddress(host="localhost", path=place.path))
        yield Restriction(place if has_valid_path else Place(place.host), priority, _read_entry_points(router))


def _read_priority(router: Fields) -> int:
    """Return the router's priority, which defaults to the length of its rule. Raises ValueError."""
    return router.number("priority") or len(router.text("rule"))


def _read_entry_points(router: Fields) -> frozenset[str]:
    return frozenset(name.lower() for name in router.words("entrypoints"))


def _has_tls_options(router: Fields) -> bool:
    options = router.text("tls.options").lower()
    return bool(options) and not options.startswith("default")


def _is_valid(address: WebAddress) -> bool:
    try:
        check_address(address)
    except InvalidArgument:
        return False
    return True


def _through(steps: Iterable[Step], address: WebAddress) -> WebAddress:
    """Raises ValueError with the middleware that is not understood."""
    for step in steps:
        if address.redirect:
            break  # such requests never come to what is behind
        try:
            address = change(step.kind, step.fields, address)
        except (ValueError, InvalidArgument) as error:
            raise ValueError(f"{step.label}: {error}") from None
    check_address(address)
    return address


def _tls(router: Fields) -> str:
    """Entry points have names of their users' choice."""
    names = [name.lower() for name in router.words("entrypoints")]
    for name in ("tls.certresolver", "tls.domains", "rulesyntax"):
        router.text(name), router.below(name)
    if _has_tls_options(router):
        raise ValueError(f"tls.options {router.text('tls.options')} may ask clients for certificates")
    if strange := next((name for name in names if not _OPEN.fullmatch(name)), ""):
        raise ValueError(f"entry point {strange} may be for few people only: known are web, websecure, http and https")
    secure = [name for name in names if _SECURE.search(name)]
    if router.on("tls") or secure == names:
        return HTTPS
    return BOTH if secure else PLAIN


def _section(labels: Mapping[str, str], begin: str) -> dict[str, dict[str, str]]:
    """By name: the rest of each label, with its value."""
    found: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for label, value in sorted(labels.items()):
        if label.lower().startswith(begin):
            name, _, rest = label[len(begin) :].partition(".")
            found[name.lower()][rest] = value
    return dict(found)


def _is_of(kind: str, label: str) -> bool:
    return label.partition(".")[0].lower() == kind


def _is_off(fields: Fields) -> bool:
    """compress=false"""
    return boolean("it", fields.text("") or "true") is False
