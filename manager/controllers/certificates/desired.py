"""Computes which certificates should exist and when each is due. This module does no I/O.

Hostnames added together share a certificate, to minimize orders. Hostnames that fail validation are split off, so that they do
not delay the others. A name that is split off keeps the chain and key that it had.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from datetime import datetime, timedelta

from msgspec.structs import replace

from common.aio.backoff import backoff_delay
from common.ids import random_object_id
from common.model import EPOCH, WebCertificate, WebCertificateSpec, WebConfig
from common.web.service_routes import covers_hostname
from manager.controllers.certificates.account import AcmeError
from manager.state.vault import Vault
from manager.state.web_certificates import (
    hostnames_needing_certificates,
    is_certificate_referenced,
    is_from_previous_ca,
    is_overdue,
)
from manager.store.base import Change, DeleteObject, PutObject, StoreView

MAX_NAMES_PER_CERTIFICATE = 25  # Let's Encrypt's limit for its shortest-lived certificates
WEEK = timedelta(days=7)
MAX_CERTIFICATES_PER_WEEK = 45  # per domain; Let's Encrypt allows 50, excluding renewals
# exponential backoff: five attempts in the first hour
MIN_RETRY_DELAY, MAX_RETRY_DELAY = (
    timedelta(minutes=2),
    timedelta(hours=12),
)
SHORT_LIFETIME = timedelta(days=10)  # up to this lifetime, renew at 1/2; above it, at 2/3


def reconcile_certificates(view: StoreView) -> Iterator[Change]:
    """Yield the changes that add missing certificates, and delete those that are neither valid nor referenced."""
    provided: set[str] = set()
    failing: set[str] = set()  # a failing wildcard provides for no other name
    for certificate in view.all(WebCertificate):
        if certificate.not_after <= view.now and not is_certificate_referenced(view, certificate):
            yield DeleteObject(certificate)
        else:
            (failing if is_overdue(view, certificate) else provided).update(certificate.spec.names)
    required = hostnames_needing_certificates(view)
    missing = [name for name in required if name not in failing and not covers_hostname(provided, name)]
    wildcards = {name.removeprefix("*.") for name in missing if name.startswith("*.")}
    missing = [name for name in missing if name.startswith("*.") or name.partition(".")[2] not in wildcards]
    for domain in sorted({*map(registered_domain, missing)}):
        names = [name for name in missing if registered_domain(name) == domain]
        for start in range(0, len(names), MAX_NAMES_PER_CERTIFICATE):
            yield PutObject(_new_certificate(names[start : start + MAX_NAMES_PER_CERTIFICATE]))


def _new_certificate(names: list[str]) -> WebCertificate:
    return WebCertificate(id=random_object_id(), spec=WebCertificateSpec(name=names[0], names=names))


def registered_domain(name: str) -> str:
    """Approximate the registered domain, the unit of CA rate limits. The result is too short under suffixes like co.uk."""
    return ".".join(name.split(".")[-2:])


def renewal_due_time(view: StoreView, certificate: WebCertificate) -> datetime:
    return EPOCH if is_from_previous_ca(view, certificate) else certificate.renew_at


def next_acme_order_time(view: StoreView, certificate: WebCertificate) -> datetime:
    """Return when to order or renew the certificate, allowing for backoff and the weekly rate limit."""
    at = max(renewal_due_time(view, certificate), certificate.retry_at)
    if certificate.chain and not is_from_previous_ca(view, certificate):
        return at
    domain = registered_domain(certificate.spec.name)
    chains = {  # certificates that were split share a chain
        (other.not_before, other.chain)
        for other in view.all(WebCertificate)
        if other.not_before > view.now - WEEK
        and registered_domain(other.spec.name) == domain
        and not is_from_previous_ca(view, other)
    }
    issued = sorted(not_before for not_before, _ in chains)
    return max(at, issued[-MAX_CERTIFICATES_PER_WEEK] + WEEK) if len(issued) >= MAX_CERTIFICATES_PER_WEEK else at


def record_issuance(
    certificate: WebCertificate,
    directory: str,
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
        directory=directory,
        chain=chain,
        sealed_key=sealed_key,
        not_before=since,
        not_after=until,
        renew_at=renew_at or since + renew_after,
        order=b"",
        failures=0,
        error="",
    )


def record_order_failure(certificate: WebCertificate, now: datetime, error: AcmeError, vault: Vault) -> list[Change]:
    """Return the changes that record a failed order and schedule a retry.

    The hostnames that caused the failure move to a separate certificate, and the others are retried immediately. If the CA rejected
    a hostname without naming it, both halves of the certificate are retried, until the hostname is alone.
    """
    names = certificate.spec.names
    failed = [name for name in names if name in error.failed_names]
    if 0 < len(failed) < len(names):
        others, split = split_certificate(certificate, failed, vault)
        return [PutObject(others), PutObject(_schedule_retry(split, now, error))]
    if error.is_hostname_rejected and not failed and len(names) > 1:
        return [*map(PutObject, split_certificate(certificate, names[len(names) // 2 :], vault))]
    return [PutObject(_schedule_retry(certificate, now, error))]


def _schedule_retry(certificate: WebCertificate, now: datetime, error: AcmeError) -> WebCertificate:
    delay = backoff_delay(certificate.failures, MIN_RETRY_DELAY, MAX_RETRY_DELAY)
    retry_at = max(now + delay, error.retry_after or now)
    return replace(certificate, order=b"", failures=certificate.failures + 1, error=error.message, retry_at=retry_at)


def split_certificate(
    certificate: WebCertificate, names: Collection[str], vault: Vault
) -> tuple[WebCertificate, WebCertificate]:
    """Return the certificate without `names`, and a new one for `names` with the same chain and key."""
    kept = [name for name in certificate.spec.names if name not in names]
    new = _new_certificate([name for name in certificate.spec.names if name in names])
    key = certificate.sealed_key and vault.seal(new.id, vault.unseal(certificate.id, certificate.sealed_key))
    return (
        replace(certificate, spec=WebCertificateSpec(name=kept[0], names=kept), order=b""),
        replace(certificate, id=new.id, version=new.version, spec=new.spec, sealed_key=key, order=b""),
    )


def have_order_settings_changed(before: WebConfig, after: WebConfig) -> bool:
    """Return whether an order that failed with the settings `before` could succeed with `after`."""
    fields = ("directory_url", "roots", "email", "profile", "binding", "sealed_binding_key", "dns", "sealed_dns")
    return any(getattr(before, field) != getattr(after, field) for field in fields)


def apply_settings_change(view: StoreView, before: WebConfig, after: WebConfig) -> Iterator[Change]:
    """Yield the changes that retry failed orders with the new settings, and that record the CA of older releases' certificates."""
    if not have_order_settings_changed(before, after):
        return
    for certificate in view.all(WebCertificate):
        updated = replace(certificate, failures=0, error="", retry_at=EPOCH) if certificate.error else certificate
        if certificate.chain and not certificate.directory and before.directory_url != after.directory_url:
            updated = replace(updated, directory=before.directory_url)
        if updated != certificate:
            yield PutObject(updated)
