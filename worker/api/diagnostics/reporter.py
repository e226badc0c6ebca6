"""Reports this node's failed disk and certificate checks in its description. While the results stay the same, nothing is sent."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable

from msgspec.structs import replace

from common.aio.timeouts import sleep_aligned
from common.model import NodeDescription
from common.model.node import NodeCheckFailure
from common.protocol.checkup import DoctorFinding, select_failed_checks
from worker.api.diagnostics.checks import check_certificates, check_disk

REPORTED_CHECKS = (check_disk, check_certificates)
CHECK_INTERVAL = 30.0  # seconds


class FailedCheckReporter:
    def __init__(self, run_checks: Callable[[], Awaitable[Iterable[DoctorFinding]]]) -> None:
        self._run_checks = run_checks
        self._failures: list[NodeCheckFailure] | None = None

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(node, failed_checks=self._failures)

    async def run(self) -> None:
        while True:
            self._failures = [*select_failed_checks(await self._run_checks())]
            await sleep_aligned(CHECK_INTERVAL)
