"""Maps paths between a volume and its snapshots, and parses the output of `restic ls`."""

from __future__ import annotations

import posixpath
import stat
from collections.abc import AsyncGenerator, AsyncIterator
from datetime import UTC, datetime

import msgspec

from common.errors import InvalidArgument
from common.project_paths import CONTENT_NAME, path_of_volume, stack_of_project_volume
from worker.storage.backups.inside import VOLUMES_ROOT

MAX_PATH_LENGTH = 4096  # characters
_GO_MODE_BITS = {1 << 23: stat.S_ISUID, 1 << 22: stat.S_ISGID, 1 << 20: stat.S_ISVTX}
_UNIX_EPOCH = datetime.fromtimestamp(0, UTC)


class BackupFile(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Describes a file in a backup. `path` is relative to what containers mount, which itself is "."."""

    path: str
    type: str
    size: int
    mode: int
    uid: int = msgspec.field(name="UID")
    gid: int = msgspec.field(name="GID")
    modified: datetime


class _ResticNode(msgspec.Struct, frozen=True):
    """Holds a line of `restic ls --json`. The first line describes the snapshot, and has no `path`."""

    path: str = ""
    type: str = ""
    size: int = 0
    mode: int = 0
    uid: int = 0
    gid: int = 0
    mtime: str = ""


class BackupPath:
    """Locates a file in the snapshots of a volume.

    Users give paths relative to what containers mount. The volume of a project path keeps that in a subdirectory.
    """

    def __init__(self, volume: str, path: str) -> None:
        """Raises InvalidArgument."""
        if not volume or "/" in volume or "\0" in volume or volume.startswith("."):
            raise InvalidArgument(
                f"invalid volume name {volume!r}: list the volumes with `shoal volume snapshots TARGET`"
            )
        parts = [part for part in path.split("/") if part not in ("", ".")]
        if ".." in parts or "\0" in path or len(path) > MAX_PATH_LENGTH:
            raise InvalidArgument(f"invalid path {path!r}: must be a path inside the volume, without '..'")

        self.volume = volume
        self.relative = "/".join(parts) or "."
        self.root = f"{VOLUMES_ROOT}/{volume}"
        root_name = volume
        if stack := stack_of_project_volume(volume):
            self.root += f"/{CONTENT_NAME}"
            root_name = posixpath.basename(path_of_volume(stack, volume) or "")
        if root_name in ("", ".", ".."):
            root_name = volume
        self.absolute = "/".join([self.root, *parts])
        self.name = parts[-1] if parts else root_name


async def parse_file_listing(output: AsyncIterator[bytes], root: str) -> AsyncGenerator[list[BackupFile], None]:
    """Yield batches of the files in the output of `restic ls --json`, with paths relative to `root`."""
    decoder = msgspec.json.Decoder(_ResticNode)
    rest = b""
    async for chunk in output:
        *lines, rest = (rest + chunk).split(b"\n")
        nodes = [decoder.decode(line) for line in lines if line.startswith(b"{")]
        if files := [_describe_file(node, root) for node in nodes if f"{node.path}/".startswith(f"{root}/")]:
            yield files


def _describe_file(node: _ResticNode, root: str) -> BackupFile:
    special_bits = sum(bit for go_bit, bit in _GO_MODE_BITS.items() if node.mode & go_bit)
    return BackupFile(
        path=node.path[len(root) + 1 :] or ".",
        type=node.type,
        size=node.size,
        mode=node.mode & 0o777 | special_bits,
        uid=node.uid,
        gid=node.gid,
        modified=_parse_time(node.mtime),
    )


def _parse_time(text: str) -> datetime:
    try:
        return datetime.fromisoformat(text).astimezone(UTC)
    except (ValueError, OverflowError):  # a file can have any time, such as the year 0
        return _UNIX_EPOCH
