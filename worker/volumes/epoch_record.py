"""Defines the file, stored next to a volume's data, that records the lineage and the epoch of that data.

common/model/volume_copy.py explains both terms.
"""

from __future__ import annotations

from datetime import datetime
from pathlib import Path
from typing import NamedTuple

import msgspec

from common.ids import random_hex_id

EPOCH_FILE = "home.json"
TRANSITION_DIR = "volume"  # holds a volume inside its replica's directory during promotion or demotion


class VolumeIdentity(NamedTuple):
    """Identifies a volume's data. `lineage` is "" if an earlier release wrote it, and `epoch` is 0 if no cluster has placed it."""

    lineage: str = ""
    epoch: int = 0


class VolumeHandover(msgspec.Struct, frozen=True):
    """Records that node `to` received all data as of time `at`, and is to become the primary of `epoch`."""

    to: str
    epoch: int = msgspec.field(name="number")
    at: datetime


class VolumeEpochRecord(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the identity of a volume's data (see `VolumeIdentity`).

    - `original_name`: set if the volume was set aside.
    - `handover`: a completed handover, until the volume is used again.
    - `restored_at`: when a user restored this data, until the node becomes its primary.
    """

    epoch: int = msgspec.field(name="number")
    original_name: str = msgspec.field(name="former", default="")
    handover: VolumeHandover | None = msgspec.field(name="given", default=None)
    lineage: str = ""
    restored_at: datetime | None = None


def new_lineage_id() -> str:
    return random_hex_id()[:16]


def read_epoch_record(directory: Path) -> VolumeEpochRecord | None:
    try:
        return msgspec.json.decode((directory / EPOCH_FILE).read_bytes(), type=VolumeEpochRecord)
    except FileNotFoundError:
        return None
