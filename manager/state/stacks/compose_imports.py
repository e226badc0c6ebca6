"""Reads and stores the records of imports from Docker Compose. A stack has at most one."""

from __future__ import annotations

from msgspec.structs import replace

from common.model import Cluster
from common.model.compose_import import ComposeImport
from manager.state.operation_records import drop_oldest_finished
from manager.store.base import Change, PutObject, StoreView

MAX_FINISHED_IMPORTS = 50


def active_imports(view: StoreView) -> list[ComposeImport]:
    return [record for cluster in view.all(Cluster) for record in cluster.compose_imports if record.is_active]


def find_import(view: StoreView, stack: str) -> ComposeImport | None:
    records = (record for cluster in view.all(Cluster) for record in cluster.compose_imports)
    return next((record for record in records if record.stack == stack), None)


def store_import(view: StoreView, record: ComposeImport) -> Change:
    """Return the change that replaces the stack's record, and drops the oldest finished ones."""
    cluster = next(iter(view.all(Cluster)))
    others = [other for other in cluster.compose_imports if other.stack != record.stack]
    kept = drop_oldest_finished(others, MAX_FINISHED_IMPORTS)
    return PutObject(replace(cluster, compose_imports=[*kept, record]))
