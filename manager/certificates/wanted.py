"""Which certificates there are to be, and when each is due. Pure functions of a view.

Names that come together share a certificate, so that few are asked for. One whose proof fails is parted from the others, which do not wait
for it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.backoff import backoff_delay
from common.ids import object_id
from common.model import WebCertificate, WebCertificateSpec
from common.model.beyond import WEB
from common.webaddresses import acme_hostnames, covers_hostname, explicit_routes
from manager.dispatcher.web import services_with_routes
from manager.store.base import Change, Delete, Put, View
from manager.validation.releases import find_outdated_manager

MAX_NAMES_PER_CERTIFICATE = 25  # names in one certificate: what Let's Encrypt takes for its shortest ones
WEEK = timedelta(days=7)
MAX_CERTIFICATES_PER_WEEK = 45  # certificates of one domain: Let's Encrypt gives 50, renewals beside them
MIN_RETRY_DELAY, MAX_RETRY_DELAY = (
    timedelta(minutes=2),
    timedelta(hours=12),
)  # until what failed is tried again: five times in the first hour
SHORT_LIFETIME = timedelta(
    days=10
)  # a certificate that lives no longer is renewed at half its life, others at two thirds


def required_hostnames(view: View) -> list[str]:
    """All names that need a certificate from the authority."""
    return acme_hostnames(
        address for service in services_with_routes(view) for address in explicit_routes(service.spec)
    )


def reconcile_certificates(view: View) -> Iterator[Change]:
    """New certificates to ask for, and those that nobody needs any more. None as long as a manager could not read the log then."""
    if find_outdated_manager(view, WEB):
        return
    wanted, known = required_hostnames(view), [*view.all(WebCertificate)]
    for certificate in known:
        if not names_still_needed(certificate, wanted):
            yield Delete(certificate)
    missing = [
        name for name in wanted if not any(covers_hostname(certificate.spec.names, name) for certificate in known)
    ]
    wildcards = {name.removeprefix("*.") for name in missing if name.startswith("*.")}
    missing = [name for name in missing if name.startswith("*.") or name.partition(".")[2] not in wildcards]
    for domain in sorted({*map(registered_domain, missing)}):
        together = [name for name in missing if registered_domain(name) == domain]
        for first in range(0, len(together), MAX_NAMES_PER_CERTIFICATE):
            yield Put(_new_certificate(together[first : first + MAX_NAMES_PER_CERTIFICATE]))


def _new_certificate(together: list[str]) -> WebCertificate:
    return WebCertificate(id=object_id(), spec=WebCertificateSpec(name=together[0], names=together))


def names_still_needed(certificate: WebCertificate, wanted: Collection[str]) -> list[str]:
    """Its names that are still wanted, by themselves or for others that a * stands for."""
    return [
        name
        for name in certificate.spec.names
        if name in wanted or (name.startswith("*.") and any(other.partition(".")[2] == name[2:] for other in wanted))
    ]


def registered_domain(name: str) -> str:
    """What authorities count certificates by, about: with the ending of some countries it is one label more."""
    return ".".join(name.split(".")[-2:])


def next_order_time(view: View, certificate: WebCertificate) -> datetime:
    """When to ask for it, or for the next one."""
    at = max(certificate.renew_at, certificate.next_try)
    if certificate.chain:
        return at
    domain = registered_domain(certificate.spec.name)
    given = sorted(
        one.since
        for one in view.all(WebCertificate)
        if one.chain and registered_domain(one.spec.name) == domain and one.since > view.now - WEEK
    )
    return max(at, given[-MAX_CERTIFICATES_PER_WEEK] + WEEK) if len(given) >= MAX_CERTIFICATES_PER_WEEK else at


def record_issuance(
    certificate: WebCertificate,
    names: list[str],
    chain: str,
    sealed_key: bytes,
    life: tuple[datetime, datetime],
    renew_at: datetime | None,
) -> WebCertificate:
    """With a new chain, good from the first to the second time of `life`. `renew_at`: what the authority advises."""
    since, until = life
    part = (until - since) / 2 if until - since <= SHORT_LIFETIME else (until - since) * 2 / 3
    return replace(
        certificate,
        spec=WebCertificateSpec(name=names[0], names=names),
        chain=chain,
        sealed_key=sealed_key,
        since=since,
        until=until,
        renew_at=renew_at or since + part,
        order=b"",
        failures=0,
        trouble="",
    )


def record_failure(
    certificate: WebCertificate,
    now: datetime,
    trouble: str,
    bad: Iterable[str] = (),
    not_before: datetime | None = None,
) -> list[Change]:
    """`bad`: names that could not be proved. The others go on without them, at once."""
    later = replace(
        certificate,
        order=b"",
        failures=certificate.failures + 1,
        trouble=trouble,
        next_try=max(now + backoff_delay(certificate.failures, MIN_RETRY_DELAY, MAX_RETRY_DELAY), not_before or now),
    )
    good = [name for name in certificate.spec.names if name not in {*bad}]
    if not good or len(good) == len(certificate.spec.names):
        return [Put(later)]
    apart = [name for name in certificate.spec.names if name not in good]
    parted = replace(
        later,
        id=object_id(),
        version=type(later.version)(),
        spec=_new_certificate(apart).spec,
        chain="",
        sealed_key=b"",
    )
    return [Put(replace(certificate, spec=WebCertificateSpec(name=good[0], names=good), order=b"")), Put(parted)]
