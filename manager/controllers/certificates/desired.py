"""Computes which certificates should exist and when each is due. This module does no I/O.

Hostnames added together share a certificate, to minimize orders. Hostnames that fail validation are split off, so that they do
not delay the others. A name that is split off keeps the chain and key that it had. A preview never shares an order with another
stack, and production never depends on a preview's certificate. The dashboard's certificate shares nothing with those of routes.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from common.aio.backoff import backoff_delay
from common.ids import random_object_id
from common.model import EPOCH, Service, WebCertificate, WebCertificateSpec, WebConfig
from common.model.web import DNS_01, HTTP_01
from common.web.service_routes import covers_hostname, registered_domain
from manager.controllers.certificates.account import AcmeError, AcmeProcessingError, AcmeUnreachableError
from manager.controllers.certificates.dns_wait import MAX_WAIT, ChallengePlan
from manager.state.previews.preview_wildcards import preview_groups_by_wildcard
from manager.state.stack_policy import (
    owner_policy,
)
from manager.state.vault import Vault
from manager.state.web.certificate_budget import (
    MAX_CERTIFICATES_PER_WEEK,
    WEEK,
    find_budget_wait,
    list_domain_certificates,
    list_issuance_times,
    next_time_within_limit,
)
from manager.state.web.certificate_records import new_certificate, split_certificate
from manager.state.web.dashboard_domain import find_dashboard_certificate, get_dashboard_domain
from manager.state.web.listed_hostnames import find_listed_certificate
from manager.state.web.web_certificates import (
    hostnames_needing_certificates,
    is_certificate_referenced,
    is_from_previous_ca,
    is_overdue,
    list_declared_certificates,
    list_route_certificates,
    names_in_use,
)
from manager.store.base import Change, DeleteObject, PutObject, StoreView
from manager.store.resource_keys import resource_key

MAX_NAMES_PER_CERTIFICATE = 25  # Let's Encrypt's limit for its shortest-lived certificates
# exponential backoff: five attempts in the first hour
MIN_RETRY_DELAY, MAX_RETRY_DELAY = (
    timedelta(minutes=2),
    timedelta(hours=12),
)
# Let's Encrypt allows a burst of five failed validations per hostname, and one more every 12 minutes.
MAX_FAILURE_BURST = 5
FAILURE_REFILL_INTERVAL = timedelta(minutes=12)
MAX_ORDER_RESUMPTIONS = 3  # after requests that got no response
SHORT_LIFETIME = timedelta(days=10)  # up to this lifetime, renew at 1/2; above it, at 2/3


class _Requester(NamedTuple):
    """Identifies who needs a hostname: production, a preview group, or one of its previews."""

    group: str = ""
    member: str = ""


_PRODUCTION = _Requester()


def reconcile_certificates(view: StoreView) -> Iterator[Change]:
    """Yield the changes that add missing certificates, and delete those that are no longer of use."""
    required = _hostnames_by_requester(view)
    production_names = {*required.get(_PRODUCTION, ())}
    yield from _reconcile_dashboard_certificate(view)

    certificates = []
    for certificate in list_route_certificates(view):
        has_expired = _retention_end(view, certificate) <= view.now and not certificate.dns_records
        if has_expired and not is_certificate_referenced(view, certificate):
            yield DeleteObject(certificate)
        elif owner_policy(view, certificate).group and production_names.intersection(certificate.spec.names):
            adopted = replace(certificate, preview_group="", ordered_at=EPOCH)
            certificates.append(adopted)
            yield PutObject(adopted)
        else:
            certificates.append(certificate)

    for requester in sorted(required):  # production and groups come before the previews that their wildcards cover
        usable = [each for each in certificates if requester.group or not owner_policy(view, each).group]
        for names in _batch_hostnames(_find_missing_hostnames(view, required[requester], usable)):
            new = replace(new_certificate(names), preview_group=requester.group)
            certificates.append(new)
            yield PutObject(new)


def _reconcile_dashboard_certificate(view: StoreView) -> Iterator[Change]:
    """Give the current domain a new certificate, and delete those of earlier domains once their DNS records are removed."""
    domain = get_dashboard_domain(view)
    current = find_dashboard_certificate(view)
    if domain and current is None:
        # Names are unique in the store, and a route's certificate for this hostname may still exist.
        spec = WebCertificateSpec(name=f"dashboard-{domain.id}.{domain.hostname}", names=[domain.hostname])
        yield PutObject(WebCertificate(id=random_object_id(), spec=spec, dashboard_domain_id=domain.id))

    for certificate in list_declared_certificates(view):
        is_retired = certificate.dashboard_domain_id and not names_in_use(view, certificate)
        if is_retired and not certificate.dns_records:
            yield DeleteObject(certificate)


def _retention_end(view: StoreView, certificate: WebCertificate) -> datetime:
    """Return until when an unreferenced certificate is kept: while it is valid, or while it counts against a group's budget."""
    return certificate.ordered_at + WEEK if owner_policy(view, certificate).group else certificate.not_after


def _hostnames_by_requester(view: StoreView) -> dict[_Requester, list[str]]:
    hostnames = {_Requester(group.spec.name): [name] for name, group in preview_groups_by_wildcard(view).items()}
    for name in hostnames_needing_certificates(view):
        services = view.find(Service, "uses", resource_key("certificate", name))
        requester = min(_find_requester(view, service) for service in services)
        hostnames.setdefault(requester, []).append(name)
    return hostnames


def _find_requester(view: StoreView, service: Service) -> _Requester:
    policy = owner_policy(view, service)
    return _Requester(policy.group, policy.member)


def _find_missing_hostnames(view: StoreView, required: list[str], certificates: list[WebCertificate]) -> list[str]:
    provided: set[str] = set()
    failing: set[str] = set()  # a failing or slow wildcard provides for no other name
    for certificate in certificates:
        is_failing = is_overdue(view, certificate) or certificate.is_dns_slow
        (failing if is_failing else provided).update(certificate.spec.names)

    missing = [name for name in required if name not in failing and not covers_hostname(provided, name)]
    missing = [name for name in missing if not find_listed_certificate(view, name)]  # the route is about to get it
    wildcards = {name.removeprefix("*.") for name in missing if name.startswith("*.")}
    return [name for name in missing if name.startswith("*.") or name.partition(".")[2] not in wildcards]


def _batch_hostnames(hostnames: list[str]) -> Iterator[list[str]]:
    for domain in sorted({*map(registered_domain, hostnames)}):
        names = [name for name in hostnames if registered_domain(name) == domain]
        for start in range(0, len(names), MAX_NAMES_PER_CERTIFICATE):
            yield names[start : start + MAX_NAMES_PER_CERTIFICATE]


def renewal_due_time(view: StoreView, certificate: WebCertificate) -> datetime:
    return EPOCH if is_from_previous_ca(view, certificate) else certificate.renew_at


def next_acme_order_time(view: StoreView, certificate: WebCertificate) -> datetime:
    """Return when to order or renew the certificate, allowing for backoff and the weekly rate limit."""
    at = max(renewal_due_time(view, certificate), certificate.retry_at)
    if at <= view.now and (wait := find_budget_wait(view, certificate)):
        return wait.until
    if certificate.listing or (certificate.chain and not is_from_previous_ca(view, certificate)):
        return at

    others = list_domain_certificates(view, registered_domain(certificate.spec.name))
    issued = list_issuance_times(other for other in others if not is_from_previous_ca(view, other))
    return max(at, next_time_within_limit(issued, MAX_CERTIFICATES_PER_WEEK, view.now))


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
    listing = certificate.listing
    if listing:
        is_renewal = certificate.chain and certificate.directory in ("", directory)
        listing = replace(listing, dns_problem="", first_issued_at=listing.first_issued_at if is_renewal else since)
    return replace(
        certificate,
        listing=listing,
        directory=directory,
        chain=chain,
        sealed_key=sealed_key,
        not_before=since,
        not_after=until,
        renew_at=renew_at or since + renew_after,
        order=b"",
        failures=0,
        error="",
        failed_challenge="",
        rate_limited_until=EPOCH,
        is_dns_slow=False,
        is_requested=False,
    )


def separate_dashboard_key(issued: WebCertificate, vault: Vault) -> WebCertificate:
    """Move the key of a newly issued dashboard certificate to the field that no release sends to nodes."""
    if not issued.dashboard_domain_id:
        return issued
    return replace(issued, sealed_key=vault.seal(issued.id, b""), sealed_dashboard_key=issued.sealed_key)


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
    limited_until = certificate.rate_limited_until
    if error.failed_challenge:  # a token bucket, stored as the time at which it next holds a token
        full_bucket = now - (MAX_FAILURE_BURST - 1) * FAILURE_REFILL_INTERVAL
        limited_until = max(limited_until, full_bucket) + FAILURE_REFILL_INTERVAL
    limited_until = max(limited_until, error.retry_after or EPOCH)

    delay = backoff_delay(certificate.failures, MIN_RETRY_DELAY, MAX_RETRY_DELAY)
    return replace(
        certificate,
        order=certificate.order if _can_resume_order(certificate, error) else b"",
        failures=certificate.failures + 1,
        error=error.message,
        failed_challenge=error.failed_challenge or certificate.failed_challenge,
        retry_at=max(now + delay, limited_until),
        rate_limited_until=limited_until,
        is_requested=False,
    )


def _can_resume_order(certificate: WebCertificate, error: AcmeError) -> bool:
    if isinstance(error, AcmeUnreachableError):  # a new order would have to wait for its DNS records again
        return certificate.failures < MAX_ORDER_RESUMPTIONS
    return isinstance(error, AcmeProcessingError)


def advance_retry(certificate: WebCertificate, now: datetime, *, was_fixed: bool) -> WebCertificate:
    """Return the certificate with its next order as early as the CA's limits allow.

    If a hostname `was_fixed`, its past failures no longer count: the backoff starts again, in case the CA still sees the old address.
    """
    advanced = replace(certificate, retry_at=min(certificate.retry_at, max(now, certificate.rate_limited_until)))
    if not was_fixed:
        return advanced
    failed_challenge = "" if certificate.failed_challenge == HTTP_01 else certificate.failed_challenge
    return replace(advanced, failures=min(certificate.failures, 1), failed_challenge=failed_challenge)


def delays_other_hostnames(certificate: WebCertificate, plan: ChallengePlan, now: datetime) -> bool:
    """Return whether to stop other hostnames from waiting for the order. During a renewal, the old chain serves them."""
    return plan.is_slow and not certificate.is_dns_slow and certificate.not_after <= now + MAX_WAIT


def isolate_slow_names(certificate: WebCertificate, plan: ChallengePlan, vault: Vault) -> list[Change]:
    """Return the changes that leave the hostnames whose DNS records are late in a certificate of their own."""
    if len(plan.waiting) == len(certificate.spec.names):
        return [PutObject(replace(certificate, is_dns_slow=True))]

    ready, slow = split_certificate(certificate, plan.waiting, vault)
    if plan.http:  # its next order must not wait for DNS again
        ready = replace(ready, failed_challenge=DNS_01)
    return [PutObject(ready), PutObject(replace(slow, is_dns_slow=True))]


def has_abandoned_records(view: StoreView, certificate: WebCertificate) -> bool:
    """Return whether DNS records are published for an order that has ended, or that will not continue soon."""
    if not certificate.active_records:
        return False
    if not certificate.order or not names_in_use(view, certificate):
        return True
    return next_acme_order_time(view, certificate) > view.now + MAX_WAIT


def end_order(certificate: WebCertificate, now: datetime) -> WebCertificate:
    """Return the certificate without a pending order, and with that order's DNS records due for removal."""
    records = [replace(record, remove_at=record.remove_at or now) for record in certificate.dns_records]
    return replace(certificate, order=b"", dns_records=records)


def have_order_settings_changed(before: WebConfig, after: WebConfig) -> bool:
    """Return whether an order that failed with the settings `before` could succeed with `after`."""
    fields = ("directory_url", "roots", "email", "profile", "binding", "sealed_binding_key", "dns", "sealed_dns")
    return any(getattr(before, field) != getattr(after, field) for field in fields)


def apply_settings_change(view: StoreView, before: WebConfig, after: WebConfig) -> Iterator[Change]:
    """Yield the changes that retry failed orders with the new settings, and that record the CA of older releases' certificates."""
    if not have_order_settings_changed(before, after):
        return
    for certificate in view.all(WebCertificate):
        updated = replace(certificate, failed_challenge="", rate_limited_until=EPOCH)
        if certificate.error:
            updated = replace(updated, failures=0, error="", retry_at=EPOCH)
        if certificate.active_records and (before.dns, before.sealed_dns) != (after.dns, after.sealed_dns):
            updated = replace(updated, order=b"")
        if certificate.chain and not certificate.directory and before.directory_url != after.directory_url:
            updated = replace(updated, directory=before.directory_url)
        if updated != certificate:
            yield PutObject(updated)
