"""Responds to a manager's doctor requests, which cover this node's network, its data path or the whole node."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence

from msgspec.structs import replace

from common.errors import ShoalError
from common.protocol.checkup import WARNING, DoctorFinding
from common.protocol.doctor import NetworkDifference
from common.protocol.wire import NetworkReport, NetworkRequest, is_digest_mismatch
from worker.network.base import ClusterNetworks

NETWORK_CHECK_TIMEOUT = 45.0  # seconds, in a whole-node check; managers give up after 60


async def build_doctor_report(
    networks: ClusterNetworks,
    request: NetworkRequest,
    digest: str,
    wait_applied: Callable[[], Awaitable[object]],
    checkup: Callable[[bool], Awaitable[Sequence[DoctorFinding]]],
) -> NetworkReport:
    """Build the report once earlier assignments are applied. A whole-node check responds even if the network check hangs."""
    if request.data_path is not None:
        try:
            return NetworkReport(id=request.id, data_path=await networks.probe_data_path(request.data_path))
        except (ShoalError, OSError, ValueError) as error:
            return NetworkReport(id=request.id, error=f"cannot send test packets: {error}")
    if not request.all_checks:
        await wait_applied()
        return await build_network_report(networks, request, digest)
    started = time.time()
    findings = [*await checkup(request.repair)]
    if request.dns_provider:
        findings += await asyncio.to_thread(check_dns_provider_packages, request.dns_provider)
    try:
        async with asyncio.timeout(NETWORK_CHECK_TIMEOUT):
            await wait_applied()
            report = await build_network_report(networks, request, digest)
    except TimeoutError:
        report = NetworkReport(
            id=request.id, error=f"the network check timed out after {NETWORK_CHECK_TIMEOUT:.0f} seconds"
        )
    return replace(report, findings=findings, started_at=started, finished_at=time.time())


def check_dns_provider_packages(provider: str) -> list[DoctorFinding]:
    """Check that this manager could complete DNS-01 challenges as the leader."""
    # imported lazily to save memory
    from common.web.dns_provider_packages import list_missing_packages, provider_install_command

    missing = list_missing_packages(provider)
    if not missing:
        return []
    text = f"DNS provider {provider} lacks the Python package {', '.join(missing)}, so this manager cannot use DNS-01"
    hint = f"run `{provider_install_command(provider)}` as root on that node"
    return [DoctorFinding(level=WARNING, topic="web", text=text, next=hint)]


async def build_network_report(networks: ClusterNetworks, request: NetworkRequest, digest: str) -> NetworkReport:
    """Diagnose the networks. `digest` identifies the assignments that the worker held when the request arrived."""
    try:
        names, differences = await networks.diagnose(request.networks, repair=request.repair)
    except (ShoalError, OSError) as error:
        return NetworkReport(id=request.id, error=f"the network check failed: {error}")
    return NetworkReport(
        id=request.id, networks=[*names], differences=[*_check_assignment_digest(request, digest), *differences]
    )


def _check_assignment_digest(request: NetworkRequest, digest: str) -> list[NetworkDifference]:
    if not is_digest_mismatch(request.digest, digest):
        return []
    text = "this node's assignments differ from the manager's: they will be resent in the next session"
    return [NetworkDifference(subject="assignments", text=text)]
