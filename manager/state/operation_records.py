"""Limits the records that the cluster keeps of finished operations, such as restores and imports."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeVar

from common.model.compose_import import ComposeImport
from common.model.volume_restore import VolumeRestore

Record = TypeVar("Record", ComposeImport, VolumeRestore)


def drop_oldest_finished(records: Sequence[Record], limit: int) -> list[Record]:
    """Return the active records and the last `limit` finished ones, in their order."""
    expired = [record for record in records if not record.is_active][:-limit]
    return [record for record in records if record not in expired]
