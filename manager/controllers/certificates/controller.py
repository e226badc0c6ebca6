"""Issues and renews certificates on the leader. After a leader change, the new leader resumes from the store."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from importlib import import_module

import structlog
from msgspec.structs import replace

from common.errors import ShoalError
from common.model import Cluster, Node, PreviewGroup, Service, WebCertificate
from common.model.duty import Duty
from manager.controllers.certificates import desired
from manager.controllers.certificates.account import AcmeError
from manager.controllers.certificates.deferral import FirstOrderGate
from manager.controllers.certificates.persistence import update_certificate
from manager.controllers.certificates.reachability import ReachabilityProbe
from manager.controllers.runner import ONLY_KEY, Controller
from manager.dispatcher.proxy_config import affected_proxy_object_ids
from manager.state.stack_policy import owner_policy
from manager.state.vault import Vault
from manager.state.web.certificate_budget import find_budget_wait
from manager.state.web.certificate_records import split_certificate
from manager.state.web.web_certificates import get_web_config, list_declared_certificates, names_in_use
from manager.store.base import ObjectChange, PutObject, Store, StoredObject, StoreView
from manager.store.retry import commit_with_retry

BATCH_DELAY = 2.0  # seconds; hostnames added within this window share a certificate
POLL_INTERVAL = 3600.0  # maximum seconds between checks, in case the clock is adjusted
ARI_CHECK_INTERVAL = 6 * 3600.0  # seconds between renewal information requests (RFC 9773)
MAX_CONCURRENT_ORDERS = 10
MAX_CONCURRENT_PREVIEW_ORDERS = 5
MAX_CONCURRENT_RETRIES = 3  # orders that failed before leave the remaining slots to the others
ISSUING_MODULE = "manager.controllers.certificates.issuing"  # imported on first use: its libraries take 20 MB

log = structlog.get_logger()


class CertificatePlanner(Controller):
    """Creates and deletes certificate records as the routes' hostnames change and certificates expire."""

    name, kinds = "certificate planner", (WebCertificate, Cluster, Service, Node, PreviewGroup)

    def __init__(self, store: Store) -> None:
        self._store = store

    def start(self, view: StoreView) -> Iterable[str]:
        return (ONLY_KEY,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (ONLY_KEY,) if any(affected_proxy_object_ids(change)) else ()

    async def sync(self, key: str) -> float | None:
        if any(desired.reconcile_certificates(self._store.view())):
            await asyncio.sleep(BATCH_DELAY)
            await commit_with_retry(self._store, desired.reconcile_certificates, leading=True)
        return POLL_INTERVAL if list_declared_certificates(self._store.view()) else None


class AcmeContactUpdater(Controller):
    """Sends a changed email address to the CA. If that fails, the next order sends it."""

    name, kinds = "ACME contact", (Cluster,)

    def __init__(self, store: Store, vault: Vault) -> None:
        self._store = store
        self._vault = vault

    def start(self, view: StoreView) -> Iterable[str]:
        return ()

    def keys(self, change: ObjectChange) -> Iterable[str]:
        emails = {cluster.web.email for cluster in (change.before, change.after) if isinstance(cluster, Cluster)}
        return (ONLY_KEY,) if len(emails) > 1 else ()

    async def sync(self, key: str) -> None:
        if get_web_config(self._store.view()).account:
            issuing = await asyncio.to_thread(import_module, ISSUING_MODULE)
            with suppress(AcmeError):
                await issuing.ensure_account(self._store, self._vault)


class CertificateIssuer(Controller):
    """Orders each certificate when it is due and a route uses it. The keys are certificate IDs."""

    name = "certificates"
    duty = Duty.WEB_CERTIFICATE
    kinds: tuple[type[StoredObject], ...] = (WebCertificate, Cluster, Service, PreviewGroup)
    max_concurrent = MAX_CONCURRENT_ORDERS

    def __init__(self, store: Store, vault: Vault, probe: ReachabilityProbe) -> None:
        self._store = store
        self._vault = vault
        self._first_orders = FirstOrderGate(store, vault, probe)
        self._next_ari_check: dict[str, float] = {}
        self._retrying: set[str] = set()

    def start(self, view: StoreView) -> Iterable[str]:
        return [certificate.id for certificate in list_declared_certificates(view)]

    def _is_responsible(self, view: StoreView, certificate: WebCertificate) -> bool:
        return not certificate.listing and not owner_policy(view, certificate).group

    def keys(self, change: ObjectChange) -> Iterable[str]:
        if isinstance(change.object, WebCertificate):
            return affected_proxy_object_ids(change)
        if not any(affected_proxy_object_ids(change)):
            return ()
        view = self._store.view()  # a route may use an idle certificate again, or the CA may have changed
        certificates = list_declared_certificates(view)
        return [cert.id for cert in certificates if desired.renewal_due_time(view, cert) <= view.now]

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        certificate = view.get(WebCertificate, key)
        if certificate is None or not self._is_responsible(view, certificate):
            self._next_ari_check.pop(key, None)
            self._first_orders.forget(key)
            return None
        if await self._clean_up_records(view, certificate):
            return 0.0
        if not (names := names_in_use(view, certificate)):
            return POLL_INTERVAL
        if (remaining := (desired.next_acme_order_time(view, certificate) - view.now).total_seconds()) > 0:
            await self._check_renewal_info(certificate)
            return min(remaining, POLL_INTERVAL)
        if idle := {*certificate.spec.names} - {*names}:
            await update_certificate(
                self._store, key, lambda cert: map(PutObject, split_certificate(cert, idle, self._vault))
            )
            return BATCH_DELAY

        return await self._order_unless_deferred(view, certificate)

    async def _order_unless_deferred(self, view: StoreView, certificate: WebCertificate) -> float:
        """Return the seconds until the next sync."""
        delay = await self._first_orders.check(view, certificate)
        if delay is None:
            delay = await self._order_if_slot_is_free(certificate)
        return BATCH_DELAY if delay is None else min(delay, POLL_INTERVAL)

    async def _clean_up_records(self, view: StoreView, certificate: WebCertificate) -> bool:
        """Take the next step to remove DNS records that no order needs. Return False if there is none."""
        if desired.has_abandoned_records(view, certificate):
            await update_certificate(
                self._store, certificate.id, lambda cert: [PutObject(desired.end_order(cert, view.now))]
            )
            return True
        if any(record.remove_at and record.remove_at <= view.now for record in certificate.dns_records):
            issuing = await asyncio.to_thread(import_module, ISSUING_MODULE)
            await issuing.remove_challenge_records(self._store, self._vault, certificate)
            return True
        return False

    async def _order_if_slot_is_free(self, certificate: WebCertificate) -> float | None:
        if not certificate.failures:
            return await self._issue_or_record_failure(certificate)
        if len(self._retrying) >= MAX_CONCURRENT_RETRIES:
            return None

        self._retrying.add(certificate.id)
        try:
            return await self._issue_or_record_failure(certificate)
        finally:
            self._retrying.remove(certificate.id)

    async def record_failure(self, key: str, message: str) -> None:
        view = self._store.view()
        certificate = view.get(WebCertificate, key)
        # If no order is due, the failure came from a renewal information request and is not recorded.
        if certificate and desired.next_acme_order_time(view, certificate) <= view.now:
            await self._record_order_failure(key, AcmeError(message))

    async def _record_order_failure(self, id: str, error: AcmeError) -> None:
        now = self._store.view().now
        await update_certificate(
            self._store, id, lambda cert: desired.record_order_failure(cert, now, error, self._vault)
        )

    async def _check_renewal_info(self, certificate: WebCertificate) -> None:
        now = asyncio.get_running_loop().time()
        if certificate.chain and not certificate.error and now >= self._next_ari_check.get(certificate.id, now):
            self._next_ari_check[certificate.id] = now + ARI_CHECK_INTERVAL
            issuing = await asyncio.to_thread(import_module, ISSUING_MODULE)
            with suppress(ShoalError):  # on failure, keep the planned renewal time
                await issuing.apply_renewal_info(self._store, self._vault, certificate)

    async def _issue_or_record_failure(self, certificate: WebCertificate) -> float | None:
        """Advance the order. If it waits for DNS records, return the seconds until its next step: a wait holds no slot."""
        issuing = await asyncio.to_thread(import_module, ISSUING_MODULE)
        config = get_web_config(self._store.view())
        try:
            delay: float | None = await issuing.obtain_acme_certificate(self._store, self._vault, certificate)
        except AcmeError as error:
            log.warning("failed to obtain certificate", names=certificate.spec.names, reason=error.message)
            if not desired.have_order_settings_changed(config, get_web_config(self._store.view())):
                await self._record_order_failure(certificate.id, error)
            return None
        return delay


class PreviewCertificateIssuer(CertificateIssuer):
    """Orders the certificates of previews within their budget. It has its own slots, so production's orders never wait for it."""

    name = "preview certificates"
    max_concurrent = MAX_CONCURRENT_PREVIEW_ORDERS

    def __init__(self, store: Store, vault: Vault, probe: ReachabilityProbe) -> None:
        super().__init__(store, vault, probe)
        self._budget_lock = asyncio.Lock()

    def _is_responsible(self, view: StoreView, certificate: WebCertificate) -> bool:
        return bool(owner_policy(view, certificate).group)

    async def _issue_or_record_failure(self, certificate: WebCertificate) -> float | None:
        if certificate.order or await self._reserve_budget(certificate):
            return await super()._issue_or_record_failure(certificate)
        return None

    async def _reserve_budget(self, certificate: WebCertificate) -> bool:
        """Count the order before it is placed. Return False if the budget is used up or the certificate was deleted."""
        async with self._budget_lock:
            view = self._store.view()
            if find_budget_wait(view, certificate):
                return False
            await update_certificate(
                self._store, certificate.id, lambda cert: [PutObject(replace(cert, ordered_at=view.now))]
            )
        return self._store.view().get(WebCertificate, certificate.id) is not None
