"""Runs a node's doctor checks, each in its own thread and with a timeout.

A check can hang indefinitely on a disk or a subprocess. A hung check is reported as incomplete and is not restarted while it is still
running.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial

from common.aio.daemon_thread import run_in_daemon_thread
from common.identity.store_certificates import with_store_certificates
from common.protocol.checkup import DoctorFinding, finding_for_failed_check, run_doctor_check, topic_of_check
from common.settings import DaemonSettings
from worker.api.diagnostics.checks import CHECKS, Check, NodeCheckContext
from worker.membership.membership import NodeMembership
from worker.membership.node_certificates import load_ca_certificate, load_server_certificate

CHECK_TIMEOUT = 5.0  # seconds


@dataclass(eq=False)
class NodeDoctor:
    settings: DaemonSettings
    membership: NodeMembership
    checks: Sequence[Check] = CHECKS
    extra_findings: Callable[[], Iterable[DoctorFinding]] = tuple
    get_proxy_pid: Callable[[], int] = lambda: 0
    claim_forwarding: Callable[[], Awaitable[None]] | None = None  # which a repair may turn on

    def __post_init__(self) -> None:
        store = with_store_certificates(self.settings)
        files = {
            "tls-cert": self.settings.tls_cert,
            "registry-cert": self.settings.registry_cert,
            "store-cert": store.store_cert,
        }
        self._server_certificates = {
            flag: cert for flag, path in files.items() if (cert := load_server_certificate(path))
        }
        ca_files = {"tls-ca": self.settings.tls_ca, "store-ca": store.store_ca}
        self._server_certificates |= {flag: ca for flag, path in ca_files.items() if (ca := load_ca_certificate(path))}
        self._running_checks: dict[tuple[Check, bool], Future[list[DoctorFinding]]] = {}

    async def run_checks(self, repair: bool) -> list[DoctorFinding]:
        if repair and self.claim_forwarding:
            await self.claim_forwarding()

        return [*await self.run_selected_checks(self.checks, repair), *self.extra_findings()]

    async def run_selected_checks(self, checks: Sequence[Check], repair: bool = False) -> list[DoctorFinding]:
        member = self.membership
        context = NodeCheckContext(
            self.settings, member.identity, member.error, self._server_certificates, repair, self.get_proxy_pid()
        )
        results = await asyncio.gather(*(self._run_check(check, context) for check in checks))
        return [finding for result in results for finding in result]

    async def _run_check(self, check: Check, context: NodeCheckContext) -> list[DoctorFinding]:
        """Run one check. Concurrent callers share the same run and result."""
        key = (check, context.repair)
        if key not in self._running_checks or self._running_checks[key].done():
            self._running_checks[key] = run_in_daemon_thread(partial(run_doctor_check, check, context), "checkup")
        done, _ = await asyncio.wait({asyncio.wrap_future(self._running_checks[key])}, timeout=CHECK_TIMEOUT)
        return (
            done.pop().result()
            if done
            else [finding_for_failed_check(topic_of_check(check), f"timed out after {CHECK_TIMEOUT:.0f} seconds")]
        )
