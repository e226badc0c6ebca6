"""Computes which certificates should exist and when each is due. This module does no I/O.

Hostnames added together share a certificate, to minimize orders. Hostnames that fail validation are split off, so that they do
not delay the others.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.aio.backoff import backoff_delay
from common.ids import object_id
from common.model import WebCertificate, WebCertificateSpec
from common.model.feature_gates import WEB
from common.web.service_routes import acme_hostnames, covers_hostname, explicit_routes
from manager.dispatcher.proxy_config import services_with_routes
from manager.store.base import Change, Delete, Put, View
from manager.validation.version_skew import find_outdated_manager

MAX_NAMES_PER_CERTIFICATE = 25  # Let's Encrypt's limit for its shortest-lived certificates
WEEK = timedelta(days=7)
MAX_CERTIFICATES_PER_WEEK = 45  # per domain; Let's Encrypt allows 50, excluding renewals
# exponential backoff: five attempts in the first hour
MIN_RETRY_DELAY, MAX_RETRY_DELAY = (
    timedelta(minutes=2),
    timedelta(hours=12),
)
SHORT_LIFETIME = timedelta(days=10)  # up to this lifetime, renew at 1/2; above it, at 2/3


def required_hostnames(view: View) -> list[str]:
    """Return all hostnames that need an ACME certificate."""
    return acme_hostnames(
        address for service in services_with_routes(view) for address in explicit_routes(service.spec)
    )


def reconcile_certificates(view: View) -> Iterator[Change]:
    """Yield the changes that add missing certificates and delete unneeded ones, unless a manager is too old to read them."""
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
    """Return the certificate's names that are still needed, either directly or as a wildcard that covers a needed name."""
    return [
        name
        for name in certificate.spec.names
        if name in wanted or (name.startswith("*.") and any(other.partition(".")[2] == name[2:] for other in wanted))
    ]


def registered_domain(name: str) -> str:
    """Approximate the registered domain, by which CAs apply rate limits. Under suffixes such as co.uk it has one more label."""
    return ".".join(name.split(".")[-2:])


def next_order_time(view: View, certificate: WebCertificate) -> datetime:
    """Return when to order or renew the certificate, allowing for backoff and the weekly rate limit."""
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
    """Return the certificate with a new chain. `life` is its validity period, and `renew_at` is the CA's suggested renewal time."""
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
    """Return the changes that record a failed order and schedule a retry.

    Hostnames that failed validation (`bad`) move to a separate certificate, and the others are retried immediately.
    """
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
