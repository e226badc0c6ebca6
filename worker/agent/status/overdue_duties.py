"""Reports the daemon's overdue duties to the managers. While there are none, the node's description does not change."""

from __future__ import annotations

from msgspec.structs import replace

from common.aio.duties import DutyLedger
from common.model import NodeDescription


class OverdueDutyReporter:
    def __init__(self, ledger: DutyLedger) -> None:
        self._ledger = ledger

    def describe(self, node: NodeDescription) -> NodeDescription:
        overdue = self._ledger.list_overdue()
        return replace(node, overdue_duties=overdue) if overdue else node
