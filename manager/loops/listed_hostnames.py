"""Decides which service serves each name from `hostnames_from`, and keeps a certificate record for the name.

1. Declared routes, previews' domains and the dashboard win, whenever they appear.
2. Of several services that list a name, the one that serves it keeps it. Another takes over only if it has listed the name
   recently, as during a move. A staging copy of the list must not get production's visitors while production is down.
3. The certificate follows the name between a list and a declared route, in the same commit, so that visitors notice nothing.
4. A certificate that is no longer used is kept for a week.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta

from msgspec.structs import replace

from common.model import EPOCH, Cluster, ListedHostname, PreviewGroup, Service, ServiceSpec, WebCertificate, WebRoute
from common.model.web import CertificateListing
from common.web.hostname_lists import find_listing_route
from common.web.service_routes import explicit_web_routes, login_hostnames, route_hostnames, terminates_tls
from manager.loops.base import Requeue
from manager.state.vault import Vault
from manager.state.web.certificate_records import new_certificate, split_certificate
from manager.state.web.listed_hostnames import describe_unavailable_hostname, find_listed_certificate
from manager.store.base import Change, DeleteObject, ObjectChange, PutObject, StoredObject, StoreView
from manager.store.resource_keys import resource_key

CERTIFICATE_RETENTION = timedelta(days=7)
HANDOVER_WINDOW = timedelta(hours=1)
_NAME, _WILDCARD, _SERVICE, _ALL = "name", "wildcard", "service", "all"
_LISTED_ELSEWHERE = "another service listed it first: once that one no longer does, remove it and list it again"


class ListedHostnameLoop:
    """Keys are "name:HOSTNAME". The others select several names: "wildcard:*.DOMAIN", "service:ID" and "all"."""

    name = "listed hostnames"
    serial = False
    kinds = (ListedHostname, WebCertificate, Service, Cluster, PreviewGroup)

    def __init__(self, vault: Vault) -> None:
        self._vault = vault

    def keys(self, change: ObjectChange) -> Iterable[str]:
        versions = (change.before, change.after)
        match change.object:
            case ListedHostname(hostname=hostname):
                return (f"{_NAME}:{hostname}",)
            case WebCertificate() as certificate:
                return (f"{_NAME}:{certificate.spec.name}",) if certificate.listing else ()
            case Service(id=id):
                return _service_keys(id, *map(_spec_of, versions))
            case Cluster():
                domains = [each.dashboard_domain for each in versions if isinstance(each, Cluster)]
                changed = filter(None, domains) if domains[0] != domains[-1] else ()
                return [f"{_NAME}:{domain.hostname}" for domain in changed]
        return (_ALL,)

    def start(self, view: StoreView) -> Iterable[str]:
        yield from (f"{_SERVICE}:{service.id}" for service in view.all(Service) if service.hostname_list)
        yield from _all_name_keys(view)

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, subject = key.partition(":")
        if kind == _NAME:
            return [*self._reconcile_name(view, subject)]
        if kind == _ALL:
            return [Requeue(name_key, view.now) for name_key in _all_name_keys(view)]

        service = view.get(Service, subject)
        if service and service.hostname_list and not find_listing_route(service.spec):
            # This comes first, so that the status never describes entries that are deleted.
            return [PutObject(replace(service, hostname_list=None)), Requeue(key, view.now)]
        return [Requeue(f"{_NAME}:{entry.hostname}", view.now) for entry in view.find(ListedHostname, kind, subject)]

    def _reconcile_name(self, view: StoreView, hostname: str) -> Iterator[Change | Requeue]:
        routes: dict[str, WebRoute] = {}  # by entry ID
        entries = []
        for entry in view.find(ListedHostname, "hostname", hostname):
            service = view.get(Service, entry.service_id)
            if service and (route := find_listing_route(service.spec)):
                routes[entry.id] = route
                entries.append(entry)
            elif service is None or service.hostname_list is None:
                yield DeleteObject(entry)

        reason = describe_unavailable_hostname(view, hostname) if entries else ""
        candidates = [entry for entry in entries if not _has_missed_handover(view, entry)]
        winner = None
        if candidates and not reason:
            winner = min(candidates, key=lambda entry: (not entry.is_served, entry.created_at))

        for entry in candidates:
            ignored_reason = "" if entry is winner else reason or _LISTED_ELSEWHERE
            decided = replace(entry, is_served=entry is winner, ignored_reason=ignored_reason)
            if decided != entry:
                yield PutObject(decided)

        if winner and terminates_tls(routes[winner.id]):
            yield from map(PutObject, self._acquire_certificate(view, winner))
        elif certificate := find_listed_certificate(view, hostname):
            yield from _release_certificate(view, certificate)

    def _acquire_certificate(self, view: StoreView, entry: ListedHostname) -> Iterator[WebCertificate]:
        hostname = entry.hostname
        certificate = find_listed_certificate(view, hostname)
        if certificate and certificate.listing:
            if certificate.listing.unused_since:
                yield replace(certificate, listing=replace(certificate.listing, unused_since=None))
            return

        declared = (each for each in view.find(WebCertificate, "hostname", hostname) if not each.dashboard_domain_id)
        certificate = max(declared, key=lambda each: each.spec.name == hostname, default=new_certificate([hostname]))
        if len(certificate.spec.names) > 1:
            remainder, certificate = split_certificate(certificate, [hostname], self._vault)
            yield _with_unique_name(view, remainder)
        listing = CertificateListing(is_bulk=entry.is_bulk)
        yield replace(certificate, listing=listing, preview_group="", order=b"", is_deferred=False)


def _has_missed_handover(view: StoreView, entry: ListedHostname) -> bool:
    return entry.ignored_reason == _LISTED_ELSEWHERE and view.now - entry.created_at > HANDOVER_WINDOW


def _with_unique_name(view: StoreView, certificate: WebCertificate) -> WebCertificate:
    """Two certificates can have one hostname, but the store would reject the commit if both were named after it."""
    if all(other.id == certificate.id for other in view.find(WebCertificate, "name", certificate.spec.name)):
        return certificate
    return replace(certificate, spec=replace(certificate.spec, name=f"{certificate.id}.{certificate.spec.name}"))


def _release_certificate(view: StoreView, certificate: WebCertificate) -> Iterator[Change | Requeue]:
    assert certificate.listing is not None
    hostname = certificate.spec.name
    unused_since = certificate.listing.unused_since

    if view.size(Service, "uses", resource_key("certificate", hostname)):
        yield PutObject(replace(certificate, listing=None, ordered_at=EPOCH))
    elif not certificate.chain and certificate.ordered_at == EPOCH:
        yield DeleteObject(certificate)
    elif unused_since is None:
        yield PutObject(replace(certificate, listing=replace(certificate.listing, unused_since=view.now)))
    elif view.now >= unused_since + CERTIFICATE_RETENTION:
        yield DeleteObject(certificate)
    else:
        yield Requeue(f"{_NAME}:{hostname}", unused_since + CERTIFICATE_RETENTION)


def _spec_of(service: StoredObject | None) -> ServiceSpec:
    return service.spec if isinstance(service, Service) else ServiceSpec()


def _service_keys(service_id: str, before: ServiceSpec, after: ServiceSpec) -> Iterator[str]:
    if before is after:
        return
    old, new = explicit_web_routes(before), explicit_web_routes(after)
    if old == new:
        return

    for name in sorted({*route_hostnames((*old, *new)), *login_hostnames((*old, *new))}):
        yield f"{_WILDCARD if name.startswith('*') else _NAME}:{name}"
    if find_listing_route(before) != find_listing_route(after):
        yield f"{_SERVICE}:{service_id}"


def _all_name_keys(view: StoreView) -> list[str]:
    certified = (certificate.spec.name for certificate in view.find(WebCertificate, "origin", "listed"))
    return [f"{_NAME}:{name}" for name in dict.fromkeys((*view.sizes(ListedHostname, "hostname"), *certified))]
