"""Orders the certificates of listed hostnames, behind those of declared routes and within the CA's limit per account.

1. No order starts while a declared route or the dashboard is about to place one.
2. Each name is in one of three queues, which have their own slots, so that neither an import nor wrong DNS delays a new customer.
   A name that does not seem to reach the cluster is still ordered, because only the CA's view counts.
3. Let's Encrypt allows an account 300 orders in three hours. Listed names share a token bucket with 250 of them, in which each
   queue leaves a reserve for those before it.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from common.model import EPOCH, Cluster, WebCertificate
from common.model.web import LETS_ENCRYPT
from manager.controllers.certificates import desired
from manager.controllers.certificates.controller import (
    ARI_CHECK_INTERVAL,
    BATCH_DELAY,
    POLL_INTERVAL,
    CertificateIssuer,
)
from manager.controllers.certificates.deferral import can_defer_order
from manager.controllers.certificates.persistence import update_certificate
from manager.controllers.certificates.reachability import ReachabilityProbe
from manager.state.vault import Vault
from manager.state.web.web_certificates import (
    get_web_config,
    is_from_previous_ca,
    list_declared_certificates,
    names_in_use,
)
from manager.store.base import ObjectChange, PutObject, Store, StoreView

BUCKET_SIZE = 250  # orders
REFILL_INTERVAL = timedelta(hours=3) / BUCKET_SIZE
MAX_BACKLOG_JITTER = 900.0  # seconds; thousands of names must not all wake up for each token


class OrderQueue(NamedTuple):
    name: str
    slots: int
    reserve: int


PROMPT = OrderQueue("listed certificates", slots=5, reserve=0)  # renewals, and names that are added one by one
BACKLOG = OrderQueue("backlog of listed certificates", slots=8, reserve=25)  # after an import or a change of CA
DOUBTFUL = OrderQueue("doubtful listed certificates", slots=2, reserve=200)


def select_queue(view: StoreView, certificate: WebCertificate) -> OrderQueue | None:
    """Return the queue of a listed hostname's order, or None for any other certificate.

    One failure does not make a name doubtful, because the CA may have been down, or the name may have been fixed since.
    """
    listing = certificate.listing
    if listing is None:
        return None
    if certificate.is_requested:
        return PROMPT
    if listing.dns_problem or certificate.failures > 1:
        return DOUBTFUL
    is_imported = listing.is_bulk and not certificate.chain
    return BACKLOG if is_imported or is_from_previous_ca(view, certificate) else PROMPT


class ListedOrderBudget:
    """Holds the token bucket, as the time at which it is full again, and the IDs of the certificates that are being ordered.

    A new leader restores the bucket from the time of each certificate's last order.
    """

    def __init__(self, view: StoreView) -> None:
        self.ordering: set[str] = set()
        self._full_at = EPOCH
        for ordered_at in sorted(each.ordered_at for each in view.find(WebCertificate, "origin", "listed")):
            self._take_token(min(ordered_at, view.now))

    def try_take(self, view: StoreView, reserve: int) -> float | None:
        """Take a token and return None, or return the seconds after which to try again."""
        if get_web_config(view).directory_url != LETS_ENCRYPT:
            return None

        available_at = self._full_at - (BUCKET_SIZE - reserve - 1) * REFILL_INTERVAL
        if available_at <= view.now:
            self._take_token(view.now)
            return None
        jitter = random.uniform(0, MAX_BACKLOG_JITTER) if reserve else 0.0
        return min((available_at - view.now).total_seconds() + jitter, POLL_INTERVAL)

    def _take_token(self, now: datetime) -> None:
        empty_bucket = now + BUCKET_SIZE * REFILL_INTERVAL
        self._full_at = min(max(self._full_at, now) + REFILL_INTERVAL, empty_bucket)


def is_declared_order_due(view: StoreView) -> bool:
    for certificate in list_declared_certificates(view):
        is_under_way = certificate.order or certificate.failures or certificate.is_deferred
        if is_under_way or certificate.preview_group or desired.renewal_due_time(view, certificate) > view.now:
            continue
        if names_in_use(view, certificate) and desired.next_acme_order_time(view, certificate) <= view.now:
            return True
    return False


class ListedCertificateIssuer(CertificateIssuer):
    kinds = (WebCertificate, Cluster)

    def __init__(
        self, store: Store, vault: Vault, probe: ReachabilityProbe, budget: ListedOrderBudget, queue: OrderQueue
    ) -> None:
        super().__init__(store, vault, probe)
        self._budget = budget
        self._queue = queue
        self.name = queue.name
        self.max_concurrent = queue.slots

    def start(self, view: StoreView) -> Iterable[str]:
        return [each.id for each in view.find(WebCertificate, "origin", "listed") if self._is_responsible(view, each)]

    def keys(self, change: ObjectChange) -> Iterable[str]:
        versions = (change.before, change.after)
        view = self._store.view()
        if any(isinstance(each, WebCertificate) and self._is_responsible(view, each) for each in versions):
            return (change.object.id,)
        directories = {each.web.directory_url for each in versions if isinstance(each, Cluster)}
        return self.start(view) if len(directories) > 1 else ()

    def _is_responsible(self, view: StoreView, certificate: WebCertificate) -> bool:
        return select_queue(view, certificate) is self._queue

    async def _check_renewal_info(self, certificate: WebCertificate) -> None:
        """Spread the first requests, so that a new leader's thousands do not fill the slots."""
        first_check = asyncio.get_running_loop().time() + random.uniform(0, ARI_CHECK_INTERVAL)
        self._next_ari_check.setdefault(certificate.id, first_check)
        await super()._check_renewal_info(certificate)

    async def _order_unless_deferred(self, view: StoreView, certificate: WebCertificate) -> float:
        assert certificate.listing is not None
        if not (certificate.listing.is_probed or certificate.chain):
            return POLL_INTERVAL  # the probe's result causes the next sync
        if certificate.listing.dns_problem and can_defer_order(view, certificate):
            return POLL_INTERVAL

        is_reaching_nodes = 0 <= (view.now - certificate.created_at).total_seconds() < BATCH_DELAY
        if is_reaching_nodes or certificate.id in self._budget.ordering or is_declared_order_due(view):
            return BATCH_DELAY
        if not certificate.order and (delay := self._budget.try_take(view, self._queue.reserve)) is not None:
            return delay

        self._budget.ordering.add(certificate.id)
        try:
            await update_certificate(
                self._store, certificate.id, lambda cert: [PutObject(replace(cert, ordered_at=view.now))]
            )
            await self._issue_or_record_failure(certificate)
        finally:
            self._budget.ordering.remove(certificate.id)
        return BATCH_DELAY


def create_listed_issuers(store: Store, vault: Vault, probe: ReachabilityProbe) -> list[ListedCertificateIssuer]:
    budget = ListedOrderBudget(store.view())
    return [ListedCertificateIssuer(store, vault, probe, budget, queue) for queue in (PROMPT, BACKLOG, DOUBTFUL)]
