"""Computes which certificates should exist and when each is due. This module does no I/O.

Hostnames added together share a certificate, to minimize orders. Hostnames that fail validation are split off, so that they do
not delay the others.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.aio.backoff import backoff_delay
from common.ids import random_object_id
from common.model import WebCertificate, WebCertificateSpec
from common.model.feature_gates import WEB
from common.web.service_routes import acme_hostnames, covers_hostname, explicit_web_routes
from manager.dispatcher.proxy_config import services_with_routes
from manager.store.base import Change, DeleteObject, PutObject, StoreView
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


def hostnames_needing_certificates(view: StoreView) -> list[str]:
    """Return all hostnames that need an ACME certificate."""
    return acme_hostnames(
        route for service in services_with_routes(view) for route in explicit_web_routes(service.spec)
    )


def reconcile_certificates(view: StoreView) -> Iterator[Change]:
    """Yield the changes that add missing certificates and delete unneeded ones. Yield none if a manager is outdated."""
    if find_outdated_manager(view, WEB):
        return
    required, existing = hostnames_needing_certificates(view), [*view.all(WebCertificate)]
    for certificate in existing:
        if not hostnames_still_needed(certificate, required):
            yield DeleteObject(certificate)
    missing = [
        name for name in required if not any(covers_hostname(certificate.spec.names, name) for certificate in existing)
    ]
    wildcards = {name.removeprefix("*.") for name in missing if name.startswith("*.")}
    missing = [name for name in missing if name.startswith("*.") or name.partition(".")[2] not in wildcards]
    for domain in sorted({*map(registered_domain, missing)}):
        names = [name for name in missing if registered_domain(name) == domain]
        for start in range(0, len(names), MAX_NAMES_PER_CERTIFICATE):
            yield PutObject(_new_certificate(names[start : start + MAX_NAMES_PER_CERTIFICATE]))


def _new_certificate(names: list[str]) -> WebCertificate:
    return WebCertificate(id=random_object_id(), spec=WebCertificateSpec(name=names[0], names=names))


def hostnames_still_needed(certificate: WebCertificate, required: Collection[str]) -> list[str]:
    """Return the certificate's names that are still needed, either directly or as a wildcard that covers a needed name."""
    return [
        name
        for name in certificate.spec.names
        if name in required
        or (name.startswith("*.") and any(other.partition(".")[2] == name[2:] for other in required))
    ]


def registered_domain(name: str) -> str:
    """Approximate the registered domain, the unit of CA rate limits. The result is too short under suffixes like co.uk."""
    return ".".join(name.split(".")[-2:])


def next_acme_order_time(view: StoreView, certificate: WebCertificate) -> datetime:
    """Return when to order or renew the certificate, allowing for backoff and the weekly rate limit."""
    at = max(certificate.renew_at, certificate.retry_at)
    if certificate.chain:
        return at
    domain = registered_domain(certificate.spec.name)
    issued = sorted(
        other.not_before
        for other in view.all(WebCertificate)
        if other.chain and registered_domain(other.spec.name) == domain and other.not_before > view.now - WEEK
    )
    return max(at, issued[-MAX_CERTIFICATES_PER_WEEK] + WEEK) if len(issued) >= MAX_CERTIFICATES_PER_WEEK else at


def record_issuance(
    certificate: WebCertificate,
    names: list[str],
    chain: str,
    sealed_key: bytes,
    validity: tuple[datetime, datetime],
    renew_at: datetime | None,
) -> WebCertificate:
    """Return the certificate with a new chain. `validity` is its validity period, and `renew_at` is the CA's suggested renewal time."""
    since, until = validity
    renew_after = (until - since) / 2 if until - since <= SHORT_LIFETIME else (until - since) * 2 / 3
    return replace(
        certificate,
        spec=WebCertificateSpec(name=names[0], names=names),
        chain=chain,
        sealed_key=sealed_key,
        not_before=since,
        not_after=until,
        renew_at=renew_at or since + renew_after,
        order=b"",
        failures=0,
        error="",
    )


def record_order_failure(
    certificate: WebCertificate,
    now: datetime,
    error: str,
    failed: Iterable[str] = (),
    not_before: datetime | None = None,
) -> list[Change]:
    """Return the changes that record a failed order and schedule a retry.

    Hostnames that failed validation (`failed`) move to a separate certificate, and the others are retried immediately.
    """
    deferred = replace(
        certificate,
        order=b"",
        failures=certificate.failures + 1,
        error=error,
        retry_at=max(now + backoff_delay(certificate.failures, MIN_RETRY_DELAY, MAX_RETRY_DELAY), not_before or now),
    )
    valid = [name for name in certificate.spec.names if name not in {*failed}]
    if not valid or len(valid) == len(certificate.spec.names):
        return [PutObject(deferred)]
    invalid = [name for name in certificate.spec.names if name not in valid]
    split = replace(
        deferred,
        id=random_object_id(),
        version=type(deferred.version)(),
        spec=_new_certificate(invalid).spec,
        chain="",
        sealed_key=b"",
    )
    return [
        PutObject(replace(certificate, spec=WebCertificateSpec(name=valid[0], names=valid), order=b"")),
        PutObject(split),
    ]
