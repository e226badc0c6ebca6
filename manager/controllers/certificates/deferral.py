"""Defers a development node's first HTTP-01 order until its hostnames reach the node.

A laptop deploys production's compose file, whose hostnames lead to production. Orders for them could only fail, and would count
against the CA's limits. Renewals, orders with a DNS provider and those that `shoal web renew` requests are never deferred.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from common.aio.backoff import backoff_delay
from common.model import WebCertificate
from common.model.web import LETS_ENCRYPT
from manager.controllers.certificates.persistence import update_certificate
from manager.controllers.certificates.reachability import ReachabilityProbe
from manager.state.vault import Vault
from manager.state.web.certificate_records import split_certificate
from manager.state.web.web_certificates import get_web_config
from manager.store.base import PutObject, Store, StoreView
from manager.validation.node_policy import is_development_cluster

MIN_PROBE_INTERVAL = 2.0  # seconds
MAX_PROBE_INTERVAL = 300.0  # seconds


def can_defer_order(view: StoreView, certificate: WebCertificate) -> bool:
    if certificate.chain or certificate.order or certificate.is_requested:
        return False
    return is_development_cluster(view) and not get_web_config(view).dns


class FirstOrderGate:
    """Probes the hostnames of an order that is due, and records whether it is deferred."""

    def __init__(self, store: Store, vault: Vault, probe: ReachabilityProbe) -> None:
        self._store = store
        self._vault = vault
        self._probe = probe
        self._failed_probes: dict[str, int] = {}  # by certificate ID

    def forget(self, certificate_id: str) -> None:
        self._failed_probes.pop(certificate_id, None)

    async def check(self, view: StoreView, certificate: WebCertificate) -> float | None:
        """Return None if the order may be placed, or else the seconds until the next check."""
        unreachable = await self._find_unreachable(view, certificate)
        if not unreachable:
            self.forget(certificate.id)
            if certificate.is_deferred:
                await update_certificate(
                    self._store, certificate.id, lambda cert: [PutObject(replace(cert, is_deferred=False))]
                )
            return None

        failures = self._failed_probes.get(certificate.id, 0)
        self._failed_probes[certificate.id] = failures + 1
        if failures:  # the first probe can precede the start of the proxy
            await update_certificate(self._store, certificate.id, lambda cert: self._defer(cert, unreachable))
        return backoff_delay(failures, MIN_PROBE_INTERVAL, MAX_PROBE_INTERVAL)

    async def _find_unreachable(self, view: StoreView, certificate: WebCertificate) -> list[str]:
        if not can_defer_order(view, certificate):
            return []
        names = certificate.spec.names
        are_reachable = await asyncio.gather(*(self._is_reachable(view, name) for name in names))
        return [name for name, is_reachable in zip(names, are_reachable, strict=True) if not is_reachable]

    async def _is_reachable(self, view: StoreView, hostname: str) -> bool:
        result = await self._probe(view, hostname.replace("*", "shoal"))
        if result.is_loopback and get_web_config(view).directory_url == LETS_ENCRYPT:
            return False  # an entry in /etc/hosts, which the CA does not see
        return result.reaches_cluster

    def _defer(self, certificate: WebCertificate, unreachable: Sequence[str]) -> Iterator[PutObject]:
        """Yield the changes that defer these hostnames, and leave the others in an order of their own."""
        names = [name for name in certificate.spec.names if name in unreachable]
        if not names:
            return
        if len(names) < len(certificate.spec.names):
            reachable, certificate = split_certificate(certificate, names, self._vault)
            yield PutObject(replace(reachable, is_deferred=False))
        elif certificate.is_deferred:
            return
        yield PutObject(replace(certificate, is_deferred=True, failures=0, error=""))
