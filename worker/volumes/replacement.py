"""Makes the replacement of a volume by restored data atomic.

A replacement takes two renames: the volume is set aside, and the staging directory takes its name. Before the first, the volume's
records are saved in the staging directory. If that directory still exists after an error or a crash, the first rename is undone.
"""

from __future__ import annotations

import os
from pathlib import Path

from common.fs.durable import fsync_directory, write_file_atomically
from worker.volumes.epoch_record import EPOCH_FILE

UNDO_DIR = "replaced"
_ASIDE_FILE = "aside"  # holds "NAME/NEW NAME"; written last
_INFO_FILE = "volume.json"


def prepare_undo(staging: Path, name: str, aside: str) -> None:
    """Save what `undo_replacement` needs, so that it only has to rename files, which works on a full disk."""
    saved = staging / UNDO_DIR
    saved.mkdir()
    for file in (_INFO_FILE, EPOCH_FILE):
        write_file_atomically(saved / file, (staging.with_name(name) / file).read_bytes())
    write_file_atomically(saved / _ASIDE_FILE, f"{name}/{aside}".encode())
    fsync_directory(staging)


def undo_replacement(staging: Path) -> bool:
    """Put back the volume that `staging` was about to replace, and return whether there was one. It is safe to repeat."""
    saved = staging / UNDO_DIR
    if not (saved / _ASIDE_FILE).exists():
        return False

    volume, aside = map(staging.with_name, (saved / _ASIDE_FILE).read_text().split("/"))
    if aside.exists():
        os.rename(aside, volume)
        fsync_directory(volume.parent)
    for file in (_INFO_FILE, EPOCH_FILE):
        if (saved / file).exists():
            os.rename(saved / file, volume / file)
    fsync_directory(volume)
    (saved / _ASIDE_FILE).unlink()
    return True
