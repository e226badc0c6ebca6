"""Defines the file, stored next to a volume's data, that records which epoch the data belongs to."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

import msgspec

EPOCH_FILE = "home.json"
TRANSITION_DIR = "volume"  # holds a volume inside its replica's directory during promotion or demotion


class VolumeHandover(msgspec.Struct, frozen=True):
    """Records that node `to` received all data as of time `at`, and is to become the primary of `epoch`."""

    to: str
    epoch: int = msgspec.field(name="number")
    at: datetime


class VolumeEpochRecord(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the epoch of a volume's data.
    `original_name` is set if the volume was set aside. `handover` records a completed handover until the volume is used again.
    """

    epoch: int = msgspec.field(name="number")
    original_name: str = msgspec.field(name="former", default="")
    handover: VolumeHandover | None = msgspec.field(name="given", default=None)


def read_epoch_record(directory: Path) -> VolumeEpochRecord | None:
    try:
        return msgspec.json.decode((directory / EPOCH_FILE).read_bytes(), type=VolumeEpochRecord)
    except FileNotFoundError:
        return None
