"""Records the progress of a recovery, so that a second attempt can distinguish its own volumes from those that it must not touch."""

from __future__ import annotations

from pathlib import Path

import msgspec

from common.fs.durable import ensure_private_dir, write_file_atomically
from worker.images.layout import translate_disk_full

JOURNAL_FILE = "recovery.json"


class RecoveryJournal(msgspec.Struct, frozen=True, kw_only=True):
    """Names the cluster that is being or was recovered. `snapshots` holds the snapshot ID of each volume until the recovery ends."""

    cluster_id: str = ""
    snapshots: dict[str, str] = {}


def read_recovery_journal(directory: Path) -> RecoveryJournal:
    try:
        return msgspec.json.decode((directory / JOURNAL_FILE).read_bytes(), type=RecoveryJournal)
    except (FileNotFoundError, msgspec.MsgspecError):
        return RecoveryJournal()


def write_recovery_journal(directory: Path, journal: RecoveryJournal) -> None:
    with translate_disk_full("the recovery"):
        ensure_private_dir(directory)
        write_file_atomically(directory / JOURNAL_FILE, msgspec.json.encode(journal))
