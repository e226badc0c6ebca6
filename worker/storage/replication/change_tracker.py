"""Tracks which files of a large volume change, so that a pass does not have to walk all of them.

One fanotify mark covers the volume's file system, and events wait in the kernel's bounded queue until a pass starts. They identify
inodes, so a write through any hard link is seen; the index selects those of the volume (scan_plan.py). Writes through mmap and
asynchronous I/O cause no event until the file is closed, so every file that a writer has open or mapped counts as changed.
"""

from __future__ import annotations

import ctypes
import errno
import os
import re
import struct
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from io import FileIO
from pathlib import Path

from worker.runtime.syscalls import open_directory
from worker.storage.replication.scan_plan import MAX_PLANNED_PATHS, FilesystemChanges

TRACKABLE_FILESYSTEMS = ("ext4", "xfs", "btrfs")  # all writes to these pass through this kernel
AUDIT_INTERVAL = 3600.0  # seconds between full walks, which find the mmap writes of processes outside containers

# from linux/fanotify.h
_INIT_FLAGS = 0x1 | 0x2 | 0x200 | 0x400 | 0x800  # CLOEXEC, NONBLOCK, REPORT_FID, REPORT_DIR_FID, REPORT_NAME
_MARK_FLAGS = 0x1 | 0x100  # ADD, FILESYSTEM
_INODE_EVENTS = 0x2 | 0x4 | 0x8  # MODIFY, ATTRIB, CLOSE_WRITE
_NAME_EVENTS = 0x40 | 0x80 | 0x100 | 0x200  # MOVED_FROM, MOVED_TO, CREATE, DELETE
_FAN_ONDIR = 0x40000000
_FAN_Q_OVERFLOW = 0x4000
_INFO_TYPE_DFID_NAME = 2
_EVENT = struct.Struct("=I2xHQ")  # length, length of the header, mask
_INFO = struct.Struct("=BxH8x")  # type, length
_HANDLE = struct.Struct("=I4x")  # length of the rest

_SHARED_MAPPING = re.compile(rb"s [0-9a-f]+ [0-9a-f]+:[0-9a-f]+ (\d+)")
_libc = ctypes.CDLL(None, use_errno=True)


class VolumeChangeTracker:
    """Reports the changes since the previous pass. Its methods block, and must not be called concurrently."""

    def __init__(self) -> None:
        self._events: FileIO | None = None
        self._root = (0, 0)  # device and inode
        self._is_complete = False  # the index has every change that is no longer in the queue
        self._last_full_walk = time.monotonic()

    @property
    def is_active(self) -> bool:
        return self._events is not None

    def is_audit_due(self) -> bool:
        return self.is_active and time.monotonic() - self._last_full_walk > AUDIT_INTERVAL

    def close(self) -> None:
        if self._events is not None:
            self._events.close()
        self._events = None
        self._is_complete = False

    def take_changes(
        self, directory: Path, writer_pids: Iterable[int], *, audit: bool = False
    ) -> FilesystemChanges | None:
        """Return the changes, or None if the pass must walk everything. Call `confirm` once the pass has finished."""
        try:
            with open_directory(directory) as root_fd:
                changes = self._collect(root_fd, writer_pids)
        except OSError:  # the queue overflowed, or the kernel cannot track this file system
            changes = None
            self.close()
            with suppress(OSError), open_directory(directory) as root_fd:
                self._watch(root_fd)
        if audit or not self._is_complete:
            changes = None
            self._last_full_walk = time.monotonic()
        self._is_complete = False
        return changes

    def confirm(self) -> None:
        self._is_complete = self.is_active

    def _watch(self, root_fd: int) -> FileIO:
        status = os.fstat(root_fd)
        if self._events is None or self._root != (status.st_dev, status.st_ino):
            self.close()
            self._events = _mark_filesystem(root_fd)
            self._root = (status.st_dev, status.st_ino)
        return self._events

    def _collect(self, root_fd: int, writer_pids: Iterable[int]) -> FilesystemChanges:
        events = self._watch(root_fd)
        # Open files come first, so that a file that is closed meanwhile has its event in the queue.
        inodes = {inode for pid in writer_pids for inode in _iter_open_inodes(pid, self._root[0])}
        records: set[tuple[bytes, bytes]] = set()
        count = 0
        while data := events.read(1 << 18):
            batch = {*_parse_events(data)}
            records |= batch
            count += len(batch)
            if count > 2 * MAX_PLANNED_PATHS:
                raise OSError(errno.EOVERFLOW, "events arrive faster than they can be read")

        resolved = {handle: _resolve_inode(root_fd, handle) for handle in {handle for handle, _ in records}}
        inodes.update(filter(None, resolved.values()))
        names = [(resolved[handle], os.fsdecode(name)) for handle, name in records if name and resolved[handle]]
        return FilesystemChanges([*inodes], names)


def _mark_filesystem(root_fd: int) -> FileIO:
    events = FileIO(_check(_libc.fanotify_init(_INIT_FLAGS, os.O_RDONLY)))
    mask = ctypes.c_uint64(_INODE_EVENTS | _NAME_EVENTS | _FAN_ONDIR)
    try:
        _check(_libc.fanotify_mark(events.fileno(), _MARK_FLAGS, mask, root_fd, None))
    except OSError:
        events.close()
        raise
    return events


def _parse_events(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield each file handle with the name that was added to or removed from that directory, or b""."""
    end = 0
    while end < len(data):
        event_length, header_length, mask = _EVENT.unpack_from(data, end)
        if mask & _FAN_Q_OVERFLOW:
            raise OSError(errno.EOVERFLOW, "the kernel dropped events")
        position = end + header_length
        end += event_length
        while position < end:
            info_type, info_length = _INFO.unpack_from(data, position)
            body = data[position + _INFO.size : position + info_length]
            handle_length = _HANDLE.size + _HANDLE.unpack_from(body)[0]
            name = b""
            if info_type == _INFO_TYPE_DFID_NAME and mask & _NAME_EVENTS:
                name = body[handle_length:].partition(b"\0")[0]
            yield body[:handle_length], name
            position += info_length


def _resolve_inode(root_fd: int, handle: bytes) -> int:
    """Return a handle's inode number, or 0 if it was deleted, which an event of its directory reports."""
    fd = _libc.open_by_handle_at(root_fd, handle, os.O_PATH | os.O_CLOEXEC)
    if fd < 0 and ctypes.get_errno() in (errno.ESTALE, errno.ENOENT):
        return 0
    _check(fd)
    try:
        return os.fstat(fd).st_ino
    finally:
        os.close(fd)


def _iter_open_inodes(pid: int, device: int) -> Iterator[int]:
    with suppress(FileNotFoundError, ProcessLookupError):  # the process has exited
        for name in os.listdir(f"/proc/{pid}/fd"):
            with suppress(FileNotFoundError):
                status = os.stat(f"/proc/{pid}/fd/{name}")
                if status.st_dev == device:
                    yield status.st_ino
        yield from map(int, _SHARED_MAPPING.findall(Path(f"/proc/{pid}/maps").read_bytes()))


def _check(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
