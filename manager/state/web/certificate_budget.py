"""Divides the CA's weekly limit per registered domain between production, previews and listed hostnames.

A preview's certificate takes a share of the budget before each order, by storing `ordered_at`. Its record is kept for a week from
then, so the count survives the removal of previews and groups, and leader changes. A retry reuses the certificate's share.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from typing import NamedTuple

from common.model import EPOCH, Service, WebCertificate
from common.model.preview import DEFAULT_MAX_CERTIFICATES
from common.model.web import LETS_ENCRYPT
from common.web.service_routes import registered_domain
from manager.state.previews.previews import find_preview_group
from manager.state.stack_policy import owner_policy
from manager.state.web.web_certificates import get_web_config, is_from_previous_ca, list_declared_certificates
from manager.store.base import StoreView

WEEK = timedelta(days=7)
MAX_CERTIFICATES_PER_WEEK = 45  # per domain; Let's Encrypt allows 50, excluding renewals
MAX_PREVIEW_ORDERS = DEFAULT_MAX_CERTIFICATES  # for all groups together, on a domain that production shares
# Previews and listed hostnames never take the last certificates, even if production has used more than its share.
PRODUCTION_RESERVE = 10


class BudgetWait(NamedTuple):
    until: datetime
    reason: str


def list_issuance_times(certificates: Iterable[WebCertificate]) -> list[datetime]:
    chains = {(each.not_before, each.chain) for each in certificates}  # certificates that were split share a chain
    return [not_before for not_before, _ in chains]


def list_domain_certificates(view: StoreView, domain: str) -> list[WebCertificate]:
    return [each for each in list_declared_certificates(view) if registered_domain(each.spec.name) == domain]


def next_time_within_limit(times: Iterable[datetime], limit: int, now: datetime) -> datetime:
    """Return when fewer than `limit` of the times are in the past week, or EPOCH if that is already so."""
    recent = sorted(time for time in times if time > now - WEEK)
    return recent[-limit] + WEEK if len(recent) >= limit else EPOCH


def find_budget_wait(view: StoreView, certificate: WebCertificate) -> BudgetWait | None:
    """Return why and until when the certificate of a preview or a listed hostname cannot be ordered, or None."""
    if certificate.listing:
        return _find_listed_wait(view, certificate)
    if not certificate.preview_group:
        return None
    if _is_group_wildcard(view, certificate) and certificate.chain:
        return None  # all previews depend on this renewal, and the CA does not count it

    waits = (*_group_waits(view, certificate), *_domain_waits(view, certificate))
    return max((wait for wait in waits if wait.until > view.now), default=None)


def _find_listed_wait(view: StoreView, certificate: WebCertificate) -> BudgetWait | None:
    is_renewal = certificate.chain and not is_from_previous_ca(view, certificate)
    if is_renewal or certificate.order or get_web_config(view).directory_url != LETS_ENCRYPT:
        return None

    domain = registered_domain(certificate.spec.name)
    issued = (
        each for each in view.find(WebCertificate, "issued_domain", domain) if not is_from_previous_ca(view, each)
    )
    times = [each.listing.first_issued_at if each.listing else each.not_before for each in issued]
    limit = MAX_CERTIFICATES_PER_WEEK - PRODUCTION_RESERVE
    wait = _wait_for_limit(view, times, limit, f"{domain} has reached the CA's weekly limit")
    return wait if wait.until > view.now else None


def _is_group_wildcard(view: StoreView, certificate: WebCertificate) -> bool:
    group = find_preview_group(view, certificate.preview_group)
    return group is not None and certificate.spec.name == f"*.{group.spec.domain}"


def _group_waits(view: StoreView, certificate: WebCertificate) -> Iterator[BudgetWait]:
    name = certificate.preview_group
    group = find_preview_group(view, name)
    if group is None or not group.has_certificate_limit or _is_group_wildcard(view, certificate):
        return

    limit = group.spec.max_certificates
    if not limit:
        yield BudgetWait(view.now + WEEK, f"preview group {name} allows no certificate orders")
        return

    others = (
        each for each in list_declared_certificates(view) if each.preview_group == name and each.id != certificate.id
    )
    times = [each.ordered_at for each in others if not _is_group_wildcard(view, each)]
    yield _wait_for_limit(view, times, limit, f"preview group {name} has reached its limit of {limit} per week")


def _domain_waits(view: StoreView, certificate: WebCertificate) -> Iterator[BudgetWait]:
    domain = registered_domain(certificate.spec.name)
    others = [each for each in list_domain_certificates(view, domain) if each.id != certificate.id]
    times = [each.ordered_at for each in others if each.preview_group]
    if all(each.preview_group for each in others) and not _has_production_route(view, domain):
        yield _wait_for_limit(view, times, MAX_CERTIFICATES_PER_WEEK, f"{domain} has reached the CA's weekly limit")
        return

    group = find_preview_group(view, certificate.preview_group)
    limit = max(MAX_PREVIEW_ORDERS, group.spec.max_certificates if group else 0)
    reason = f"the rest of the weekly limit for {domain} is reserved for production"
    yield _wait_for_limit(view, times, limit, reason)

    production = (each for each in others if not each.preview_group and not is_from_previous_ca(view, each))
    times += list_issuance_times(production)
    yield _wait_for_limit(view, times, MAX_CERTIFICATES_PER_WEEK - PRODUCTION_RESERVE, reason)


def _has_production_route(view: StoreView, domain: str) -> bool:
    """Routes without a certificate of the cluster count too: with TLS passthrough, the service orders its own."""
    for index in ("host", "redirect"):
        hostnames = (name for name in view.sizes(Service, index) if registered_domain(name) == domain)
        services = (service for name in hostnames for service in view.find(Service, index, name))
        if any(not owner_policy(view, service).group for service in services):
            return True
    return False


def _wait_for_limit(view: StoreView, times: Iterable[datetime], limit: int, reason: str) -> BudgetWait:
    until = next_time_within_limit(times, limit, view.now)
    return BudgetWait(until, f"{reason}; the next order is possible at {until:%Y-%m-%d %H:%M} UTC")
