"""Drives imports from Docker Compose: sends each record to its node, and stores the transition that follows from the report."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence

from common.errors import ShoalError
from common.model import Cluster
from common.model.compose_import import ComposeImport
from common.protocol.compose_import_api import ImportReport
from manager.controllers.runner import Controller
from manager.stacks.compose_import.transitions import advance_import, needs_node
from manager.state.stacks.compose_imports import active_imports, find_import
from manager.store.base import Change, ObjectChange, Store, StoreView
from manager.store.retry import commit_with_retry

POLL_INTERVAL = 0.2  # seconds
RETRY_DELAY = 2.0  # seconds
UNREACHABLE_TIMEOUT = 60.0  # seconds after which an unreachable node fails an uncommitted import

AdvanceOnNode = Callable[[ComposeImport], Awaitable[ImportReport]]


class ComposeImportController(Controller):
    """The keys are stack names."""

    name = "compose imports"
    duty = None
    kinds = (Cluster,)
    max_concurrent = 64
    retry_delays = (0.5, 5.0)  # the site may be down

    def __init__(self, store: Store, advance_on_node: AdvanceOnNode) -> None:
        self._store = store
        self._advance_on_node = advance_on_node
        self._unreachable_since: dict[str, float] = {}  # by import ID

    def start(self, view: StoreView) -> Iterable[str]:
        return [record.stack for record in active_imports(view)]

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return sorted(stack for stack, _ in _import_states(change.after) - _import_states(change.before))

    async def sync(self, key: str) -> float | None:
        await self._store.barrier()  # a former leader must not send the node an outdated state
        record = find_import(self._store.view(), key)
        if record is None or not record.is_active:
            return None
        report = await self._query_node(record) if needs_node(self._store.view(), record) else ImportReport()

        def build(view: StoreView) -> Sequence[Change]:
            return advance_import(view, record, report) if find_import(view, key) == record else []

        await commit_with_retry(self._store, build, leading=True)
        return RETRY_DELAY if report.error or record.id in self._unreachable_since else POLL_INTERVAL

    async def _query_node(self, record: ComposeImport) -> ImportReport:
        try:
            report = await self._advance_on_node(record)
        except ShoalError as error:
            now = asyncio.get_running_loop().time()
            if now - self._unreachable_since.setdefault(record.id, now) < UNREACHABLE_TIMEOUT:
                return ImportReport(message=f"waiting for node {record.node_name}")
            return ImportReport(error=error.message)
        self._unreachable_since.pop(record.id, None)
        return report


def _import_states(cluster: object) -> set[tuple[str, str]]:
    return {(each.stack, each.state) for each in cluster.compose_imports} if isinstance(cluster, Cluster) else set()
