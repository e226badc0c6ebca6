"""The format of what lies below the root folder: a daemon reads its own and older ones, and changes nothing of a newer one.

Raise FORMAT with a change after which an older version would misread or lose something of any file there, and keep reading what
tests/data/ has of each release.
"""

from __future__ import annotations

from pathlib import Path

import msgspec
import structlog

from common.durable import write_file
from common.errors import Conflict
from common.version import VERSION

FORMAT_VERSION = 1
log = structlog.get_logger()


class FormatStamp(msgspec.Struct, frozen=True):
    """`shoal`: the version that wrote there last."""

    format: int = FORMAT_VERSION
    shoal: str = "0.1.0"  # which wrote no stamp


def check_data_format(root: Path) -> None:
    """Compare the folder's stamp with this version, and renew it. Raises Conflict where a newer format is there."""
    path = root / "format.json"
    try:
        found: FormatStamp | None = msgspec.json.decode(path.read_bytes(), type=FormatStamp)
    except (FileNotFoundError, msgspec.MsgspecError):  # torn by a power cut: what is there was read until then
        found = FormatStamp() if (root / "swarm").exists() else None
    if found is not None and found.format > FORMAT_VERSION:
        raise Conflict(
            f"the root folder {root} was written by Shoal {found.shoal}, in a format that this version ({VERSION}) does not know. "
            f"Nothing was changed: install Shoal {found.shoal} or a newer version, or choose another folder by --root"
        )
    if found == (now := FormatStamp(FORMAT_VERSION, VERSION)):
        return
    if found is not None:
        log.info("the data of another version is used as it is", written_by=found.shoal, version=VERSION)
    try:
        write_file(path, msgspec.json.encode(now))
    except OSError as error:  # a full disk keeps no daemon from its containers
        log.warning("the format of the root folder could not be noted", error=str(error))
