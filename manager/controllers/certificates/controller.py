"""Issues and renews certificates on the leader. After a leader change, the new leader resumes from the store."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from importlib import import_module

import structlog

from common.errors import ShoalError
from common.model import Node, WebCertificate
from manager.api.context import Context
from manager.controllers.certificates import desired
from manager.controllers.certificates.account import AcmeError
from manager.controllers.certificates.persistence import commit_with_retry, update_certificate
from manager.dispatcher.proxy_config import affected_ids
from manager.store.base import ObjectChange

BATCH_DELAY = 2.0  # seconds; hostnames added within this window share a certificate
POLL_INTERVAL = 3600.0  # maximum seconds between checks, in case the clock is adjusted
MAX_CONCURRENT_ORDERS = 3
ARI_CHECK_INTERVAL = 6 * 3600.0  # seconds between renewal information requests (RFC 9773)
ISSUING_MODULE = "manager.controllers.certificates.issuing"  # imported on first use: its libraries take 20 MB

log = structlog.get_logger()


class CertificateController:
    """Keeps certificates issued while this manager is the leader. `run()` runs for the lifetime of the manager."""

    def __init__(self, context: Context) -> None:
        self._store = context.store
        self._vault = context.vault
        self._changed = asyncio.Event()
        self._order_slots = asyncio.Semaphore(MAX_CONCURRENT_ORDERS)
        self._last_ari_check: dict[str, float] = {}

    async def run(self) -> None:
        while True:
            await self._store.wait_for_leadership(True)
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(self._watch_store()), group.create_task(self._run_as_leader())]
                await self._store.wait_for_leadership(False)
                for task in tasks:
                    task.cancel()

    async def _watch_store(self) -> None:
        async for event in self._store.watch():
            if any(any(affected_ids(change)) or _has_node_support_changed(change) for change in event.changes):
                self._changed.set()

    async def _run_as_leader(self) -> None:
        async with asyncio.TaskGroup() as group:
            running: dict[str, asyncio.Task[None]] = {}
            while True:
                running = {id: task for id, task in running.items() if not task.done()}
                await self._reconcile_and_wait(group, running)

    async def _reconcile_and_wait(self, group: asyncio.TaskGroup, running: dict[str, asyncio.Task[None]]) -> None:
        """Start the orders and ARI checks that are due, then wait for the next deadline or change."""
        self._changed.clear()
        delay = POLL_INTERVAL
        if any(desired.reconcile_certificates(self._store.view())):
            await asyncio.sleep(BATCH_DELAY)
            try:
                await commit_with_retry(self._store, desired.reconcile_certificates)
            except ShoalError:
                delay = BATCH_DELAY
        view = self._store.view()
        for certificate in view.all(WebCertificate):
            remaining = (desired.next_order_time(view, certificate) - view.now).total_seconds()
            if certificate.id not in running and remaining <= 0:
                running[certificate.id] = group.create_task(
                    self._obtain_certificate(certificate.id), name="obtain certificate"
                )
            elif remaining > 0:
                delay = min(delay, remaining)
                if certificate.chain and certificate.id not in running and self._claim_ari_check(certificate.id):
                    running[certificate.id] = group.create_task(
                        self._check_renewal_info(certificate), name="check renewal info"
                    )
        with suppress(TimeoutError):
            async with asyncio.timeout(delay):
                await self._changed.wait()

    def _claim_ari_check(self, id: str) -> bool:
        now = asyncio.get_running_loop().time()
        if now < self._last_ari_check.get(id, -ARI_CHECK_INTERVAL) + ARI_CHECK_INTERVAL:
            return False
        self._last_ari_check[id] = now
        return True

    async def _check_renewal_info(self, certificate: WebCertificate) -> None:
        async with self._order_slots:
            issuing = await asyncio.to_thread(import_module, ISSUING_MODULE)
            with suppress(ShoalError):  # on failure, keep the planned renewal time
                await issuing.apply_renewal_info(self._store, self._vault, certificate)

    async def _obtain_certificate(self, id: str) -> None:
        """Order a certificate and record the outcome in the store. Errors local to this manager are retried after a short delay."""
        async with self._order_slots:
            view = self._store.view()
            certificate = view.get(WebCertificate, id)
            if certificate is None:
                return
            names = desired.names_still_needed(certificate, desired.required_hostnames(view))
            try:
                await self._issue_or_record_failure(certificate, names)
            except ShoalError as error:
                log.warning("certificate order interrupted, retrying", names=names, reason=error.message)
                await asyncio.sleep(BATCH_DELAY)
                self._changed.set()

    async def _issue_or_record_failure(self, certificate: WebCertificate, names: list[str]) -> None:
        issuing = await asyncio.to_thread(import_module, ISSUING_MODULE)
        try:
            await issuing.issue(self._store, self._vault, certificate, names)
        except AcmeError as error:
            log.warning("failed to obtain certificate", names=names, reason=error.message)
            now, failure = self._store.view().now, (error.message, error.failed_names, error.retry_after)
            await update_certificate(
                self._store, certificate.id, lambda cert: desired.record_failure(cert, now, *failure)
            )


def _has_node_support_changed(change: ObjectChange) -> bool:
    """Return whether a node's role or features changed, which may mean that all managers can now read certificate records."""
    states = [
        (node.spec.role, node.description.features) for node in (change.before, change.after) if isinstance(node, Node)
    ]
    return states[:1] != states[1:]
