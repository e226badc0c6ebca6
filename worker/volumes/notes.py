"""What lies beside a volume's data: from which of the volume's homes in the cluster it is."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

import msgspec

EPOCH_FILE = "home.json"
TRANSITION_DIR = "volume"  # a volume's folder beside a copy, while one becomes the other


class VolumeHandover(msgspec.Struct, frozen=True):
    """Node `to` has all that the volume had at this moment, and is to be its home with this number."""

    to: str
    number: int
    at: datetime


class EpochRecord(msgspec.Struct, frozen=True, kw_only=True):
    """`former`: the name of the volume whose data this was, before it was set aside. `given`: until somebody uses the volume again."""

    number: int
    former: str = ""
    given: VolumeHandover | None = None


def read_epoch_record(folder: Path) -> EpochRecord | None:
    try:
        return msgspec.json.decode((folder / EPOCH_FILE).read_bytes(), type=EpochRecord)
    except FileNotFoundError:
        return None
