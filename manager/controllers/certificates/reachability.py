"""Brings a failing certificate's next order forward when one of its hostnames starts to reach the cluster.

Behind NAT without hairpinning, the cluster's public address does not respond to the leader, and only the CA can test it. A hostname
that moves to a silent address therefore gets an early order too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field

import structlog

from common.aio.backoff import backoff_delay
from common.model import WebCertificate
from manager.controllers.certificates import desired
from manager.controllers.certificates.persistence import update_certificate
from manager.controllers.runner import Controller
from manager.state.web.web_certificates import names_in_use
from manager.store.base import ObjectChange, PutObject, Store, StoreView
from manager.web_probe import HostnameReachability

PROBE_INTERVAL = 60.0  # seconds
MAX_CONCURRENT_CERTIFICATES = 20

ReachabilityProbe = Callable[[StoreView, str], Awaitable[HostnameReachability]]
log = structlog.get_logger()


@dataclass
class _ProbeHistory:
    """Holds the last result of each hostname, and how often the certificate's order was brought forward."""

    results: dict[str, bool] = field(default_factory=dict)
    silent_addresses: set[tuple[str, str]] = field(default_factory=set)  # (hostname, address), of all probes
    early_retries: int = 0
    paused_until: float = 0.0  # on the event loop's clock


class FailingHostnameProber(Controller):
    """Probes the hostnames of certificates whose last order failed. The keys are their IDs, so it is idle while none fails."""

    name = "failing hostnames"
    kinds = (WebCertificate,)
    max_concurrent = MAX_CONCURRENT_CERTIFICATES

    def __init__(self, store: Store, probe: ReachabilityProbe) -> None:
        self._store = store
        self._probe = probe
        self._histories: dict[str, _ProbeHistory] = {}

    def start(self, view: StoreView) -> Iterable[str]:
        return [certificate.id for certificate in view.all(WebCertificate) if self._needs_probes(certificate)]

    def _needs_probes(self, certificate: WebCertificate) -> bool:
        return bool(certificate.error) and not certificate.listing

    def keys(self, change: ObjectChange) -> Iterable[str]:
        versions = (change.before, change.after)
        states = {isinstance(each, WebCertificate) and self._needs_probes(each) for each in versions}
        return (change.object.id,) if len(states) > 1 else ()

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        certificate = view.get(WebCertificate, key)
        if certificate is None or not self._needs_probes(certificate):
            self._histories.pop(key, None)
            return None

        history = self._histories.setdefault(key, _ProbeHistory())
        now = asyncio.get_running_loop().time()
        if now < history.paused_until:
            return history.paused_until - now

        hostnames = [name for name in names_in_use(view, certificate) if not name.startswith("*.")]
        outcomes = await asyncio.gather(*(self._probe_hostname(view, name) for name in hostnames))
        results = dict(zip(hostnames, outcomes, strict=True))
        reaching = [name for name in hostnames if results[name].reaches_cluster]
        silent = {(name, address) for name in hostnames for address in results[name].silent_addresses}
        moved = [name for name, _ in silent - history.silent_addresses]
        was_fixed = any(history.results.get(name) is False for name in (*reaching, *moved))
        # The hostname may have been fixed before this leader's first probe. After one failure, the retry is imminent anyway.
        may_be_fixed = certificate.failures > 1 and any(name not in history.results for name in reaching)

        if was_fixed or may_be_fixed:
            log.info("hostname may reach the cluster now, retrying its certificate early", names=[*reaching, *moved])
            await self._retry_early(key, was_fixed=was_fixed)
            # A hostname that keeps flapping would otherwise use up the CA's limit on consecutive failures.
            max_pause = desired.MAX_RETRY_DELAY.total_seconds()
            history.paused_until = now + backoff_delay(history.early_retries, PROBE_INTERVAL, max_pause)
            history.early_retries += 1
        history.results = {name: result.reaches_cluster for name, result in results.items()}
        history.silent_addresses |= silent
        return PROBE_INTERVAL

    async def _probe_hostname(self, view: StoreView, name: str) -> HostnameReachability:
        return await self._probe(view, name)

    async def _retry_early(self, id: str, *, was_fixed: bool) -> None:
        now = self._store.view().now
        await update_certificate(
            self._store, id, lambda cert: [PutObject(desired.advance_retry(cert, now, was_fixed=was_fixed))]
        )
