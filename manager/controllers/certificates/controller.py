"""Issues and renews certificates on the leader. After a leader change, the new leader resumes from the store."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from importlib import import_module

import structlog

from common.errors import ShoalError
from common.model import Cluster, Node, Service, WebCertificate
from manager.controllers.certificates import desired
from manager.controllers.certificates.account import AcmeError
from manager.controllers.certificates.persistence import update_certificate
from manager.controllers.runner import ONLY_KEY, Controller
from manager.dispatcher.proxy_config import affected_proxy_object_ids
from manager.state.vault import Vault
from manager.store.base import ObjectChange, Store, StoreView
from manager.store.retry import commit_with_retry

BATCH_DELAY = 2.0  # seconds; hostnames added within this window share a certificate
POLL_INTERVAL = 3600.0  # maximum seconds between checks, in case the clock is adjusted
ARI_CHECK_INTERVAL = 6 * 3600.0  # seconds between renewal information requests (RFC 9773)
ISSUING_MODULE = "manager.controllers.certificates.issuing"  # imported on first use: its libraries take 20 MB

log = structlog.get_logger()


class CertificatePlanner(Controller):
    """Creates and deletes certificate records as the routes' hostnames change."""

    name, kinds = "certificate planner", (WebCertificate, Cluster, Service, Node)

    def __init__(self, store: Store) -> None:
        self._store = store

    def start(self, view: StoreView) -> Iterable[str]:
        return (ONLY_KEY,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (ONLY_KEY,) if any(affected_proxy_object_ids(change)) or _has_node_support_changed(change) else ()

    async def sync(self, key: str) -> None:
        if any(desired.reconcile_certificates(self._store.view())):
            await asyncio.sleep(BATCH_DELAY)
            await commit_with_retry(self._store, desired.reconcile_certificates, leading=True)


class CertificateIssuer(Controller):
    """Orders each certificate when it is due. The keys are certificate IDs."""

    name, kinds, max_concurrent = "certificates", (WebCertificate,), 3

    def __init__(self, store: Store, vault: Vault) -> None:
        self._store = store
        self._vault = vault
        self._next_ari_check: dict[str, float] = {}

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        if (certificate := view.get(WebCertificate, key)) is None:
            self._next_ari_check.pop(key, None)
            return None
        if (remaining := (desired.next_acme_order_time(view, certificate) - view.now).total_seconds()) > 0:
            await self._check_renewal_info(certificate)
            return min(remaining, POLL_INTERVAL)
        if names := desired.hostnames_still_needed(certificate, desired.hostnames_needing_certificates(view)):
            await self._issue_or_record_failure(certificate, names)
        return BATCH_DELAY  # without names, the planner is about to delete the record

    async def record_failure(self, key: str, message: str) -> None:
        view = self._store.view()
        certificate, now = view.get(WebCertificate, key), view.now
        # If no order is due, the failure came from a renewal information request and is not recorded.
        if certificate and desired.next_acme_order_time(view, certificate) <= now:
            await update_certificate(self._store, key, lambda cert: desired.record_order_failure(cert, now, message))

    async def _check_renewal_info(self, certificate: WebCertificate) -> None:
        now = asyncio.get_running_loop().time()
        if certificate.chain and now >= self._next_ari_check.get(certificate.id, now):
            self._next_ari_check[certificate.id] = now + ARI_CHECK_INTERVAL
            issuing = await asyncio.to_thread(import_module, ISSUING_MODULE)
            with suppress(ShoalError):  # on failure, keep the planned renewal time
                await issuing.apply_renewal_info(self._store, self._vault, certificate)

    async def _issue_or_record_failure(self, certificate: WebCertificate, names: list[str]) -> None:
        issuing = await asyncio.to_thread(import_module, ISSUING_MODULE)
        try:
            await issuing.obtain_acme_certificate(self._store, self._vault, certificate, names)
        except AcmeError as error:
            log.warning("failed to obtain certificate", names=names, reason=error.message)
            now, failure = self._store.view().now, (error.message, error.failed_names, error.retry_after)
            await update_certificate(
                self._store, certificate.id, lambda cert: desired.record_order_failure(cert, now, *failure)
            )


def _has_node_support_changed(change: ObjectChange) -> bool:
    """Return whether a node's role or features changed, which may mean that all managers can now read certificate records."""
    states = [
        (node.spec.role, node.description.features) for node in (change.before, change.after) if isinstance(node, Node)
    ]
    return states[:1] != states[1:]
