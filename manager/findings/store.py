"""Reports an unavailable store. All other findings come from the stored state, which is then outdated."""

from __future__ import annotations

from common.errors import ShoalError, Unavailable
from common.masking import mask_credentials
from common.protocol.checkup import ERROR
from manager.context import Context
from manager.findings.finding import Finding, Kind

STORE_CHECK_TIMEOUT = 8.0  # seconds; longer than an election of the managers or of etcd
_QUORUM_REMEDY = (
    "start the managers that are down; if they have new addresses, run `shoal swarm join MANAGER` here; "
    "if they are permanently lost, see docs/guides/cluster.md on recovering from quorum loss"
)
_BACKEND_REMEDY = "fix this first: until then, nothing can be deployed and failed tasks are not replaced"


async def check_store(context: Context) -> Finding | None:
    """Bring the view up to date, or return why the store is unavailable."""
    try:
        await context.store.check_available(STORE_CHECK_TIMEOUT)
    except ShoalError as error:
        lacks_quorum = context.group.votes and isinstance(error, Unavailable)
        remedy = _QUORUM_REMEDY if lacks_quorum else _BACKEND_REMEDY
        return Finding(Kind.STORE, ERROR, "", f"store unavailable: {error.message}", remedy)
    return None


def describe_store_outage(failure: Finding, manager: str) -> str:
    """Word the failure for an alert. A manager cannot determine whether the others have a quorum without it."""
    if failure.remedy == _QUORUM_REMEDY:
        return f"the managers have lost their quorum, unless manager {manager} is only cut off from the others"
    return mask_credentials(f"manager {manager}: {failure.text}")


def add_store_failure(findings: list[Finding], failure: Finding | None) -> list[Finding]:
    """Put the failure first. It replaces the stored reachability of the managers, which would contradict it."""
    if failure is None:
        return findings
    return [failure, *(finding for finding in findings if finding.kind is not Kind.MANAGERS)]
