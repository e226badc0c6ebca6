"""Reading a container's log: its file in CRI format and the rotated ones.

Rotation (rotation.py) renames files: a reader goes by open descriptors and therefore loses nothing and repeats nothing.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import ExitStack, aclosing, contextmanager
from datetime import datetime
from pathlib import Path

from common.within import wait_event
from worker.runtime.base import LogLine
from worker.runtime.compressed import decompress_to_tempfile, first_timestamp, is_compressed
from worker.runtime.cri import CriParser, find_since_offset, find_tail_offset, has_record_before
from worker.runtime.inotify import Inotify
from worker.runtime.layout import BundleLayout
from worker.runtime.rotation import log_paths_newest_first, rotated_path
from worker.runtime.successor import get_inode as inode_of

_READ_BUDGET = 256 * 1024  # bytes read at once, by one reader; many share them
_MIN_READ_SIZE = 8 * 1024


class LogReadScheduler:
    """All readers of logs take turns, one read in each round of the event loop: however many there are, other work goes on between
    two of them, and what they hold until their clients take it stays as much."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._readers = 0

    @contextmanager
    def register_reader(self) -> Iterator[None]:
        self._readers += 1
        try:
            yield
        finally:
            self._readers -= 1

    async def read(self, files: _OpenLogFiles, parser: CriParser) -> list[LogLine] | None:
        """The next lines; None where there is nothing more now."""
        async with self._lock:
            data = files.read(max(_READ_BUDGET // self._readers, _MIN_READ_SIZE))
            lines = parser.feed(data) if data else None
            await asyncio.sleep(0)
            return lines


RunIteratorFactory = Callable[[], AsyncGenerator[None, None]]


async def current_run_only() -> AsyncGenerator[None, None]:
    """The present one alone."""
    yield


class ContainerLog:
    """Implements worker.runtime.base.LogReader. `layout` is the running container's, None where it does not run. Following ends with each
    of `runs` that ends last: by itself, with the present one."""

    def __init__(
        self,
        path: Path,
        inotify: Inotify,
        turns: LogReadScheduler,
        layout: Callable[[], BundleLayout | None] = lambda: None,
        runs: RunIteratorFactory = current_run_only,
    ) -> None:
        self._path = path
        self._inotify = inotify
        self._scheduler = turns
        self._layout = layout
        self._runs = runs

    async def read(
        self,
        *,
        follow: bool = False,
        tail: int = -1,
        since: datetime | None = None,
        until: datetime | None = None,
    ) -> AsyncIterator[LogLine]:
        async for batch in self.read_batches(follow=follow, tail=tail, since=_to_nanos(since), until=_to_nanos(until)):
            for line in batch:
                yield line

    async def read_batches(
        self, *, follow: bool = False, tail: int = -1, since: int | None = None, until: int | None = None
    ) -> AsyncIterator[list[LogLine]]:
        """The same in lists of what is there at a time; `since` and `until` in nanoseconds since the epoch, inclusive."""
        with self._scheduler.register_reader(), _OpenLogFiles(self._path) as files:
            if files.has_compressed_files():
                await asyncio.to_thread(files.open, tail, since)  # to expand them takes a while
            else:
                files.open(tail, since)
            if not follow and until is None:
                until = time.time_ns()  # a container that writes faster than we read must not keep us for ever
            async with aclosing(self._runs()) as runs:
                async for _ in runs:
                    async for lines in self._read_run(files, follow, until):
                        yield _filter_by_time(lines, since, until)
                        if until is not None and lines and lines[-1].nanos > until:
                            return
                    if not follow:
                        return

    async def _read_run(self, files: _OpenLogFiles, follow: bool, until: int | None) -> AsyncIterator[list[LogLine]]:
        """What is there, and with `follow` all that comes until the run ends, or the moment has come."""
        parser = CriParser()
        with self._watch_changes(follow, until) as changes:
            last = False
            while not last:
                last = not await changes.wait_for_change()
                while (lines := await self._scheduler.read(files, parser)) is not None:
                    yield lines
        yield parser.flush()

    @contextmanager
    def _watch_changes(self, follow: bool, until: int | None) -> Iterator[_ChangeWaiter]:
        """What to wait for between reads; nothing where the container does not run."""
        changes = _ChangeWaiter(until)
        layout = self._layout() if follow else None
        monitor = layout.monitor_pid() if layout else None
        with ExitStack() as stack:
            if monitor is not None and changes.watch_monitor_exit(monitor, stack):
                stack.callback(self._inotify.watch(self._path.parent, changes.event.set))
            yield changes


class _ChangeWaiter:
    """Says when there may be something new to read, and when nothing more can come."""

    def __init__(self, until: int | None) -> None:
        self.event = asyncio.Event()
        self.event.set()
        self._until = until
        self._following = False

    def watch_monitor_exit(self, monitor: int, stack: ExitStack) -> bool:
        """Stop following when this process ends. False where it has ended already."""
        try:
            fd = os.pidfd_open(monitor)
        except ProcessLookupError:
            return False
        loop = asyncio.get_running_loop()
        stack.callback(os.close, fd)
        loop.add_reader(fd, self._on_monitor_exit, loop, fd)
        stack.callback(loop.remove_reader, fd)
        self._following = True
        return True

    def _on_monitor_exit(self, loop: asyncio.AbstractEventLoop, fd: int) -> None:
        loop.remove_reader(fd)
        self._following = False
        self.event.set()

    async def wait_for_change(self) -> bool:
        """Wait for a change; False where the read that comes now is the last one."""
        if self._following:
            remaining = None if self._until is None else self._until / 1e9 - time.time()
            if not await wait_event(remaining, self.event):
                return False
        self.event.clear()
        return self._following


class _OpenLogFiles:
    """The open files of one log, oldest first. An open file's inode cannot be given to another: it tells files apart."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._files: list[tuple[int, int]] = []  # (inode, descriptor)
        self._current = 0  # index of the file that is being read

    def __enter__(self) -> _OpenLogFiles:
        return self

    def __exit__(self, *_: object) -> None:
        for _inode, fd in self._files:
            os.close(fd)

    def has_compressed_files(self) -> bool:
        """Whether there is a compressed file among those to be opened."""
        try:
            with rotated_path(self._path, 1).open("rb") as file:
                return is_compressed(file.fileno())
        except FileNotFoundError:
            return False

    def open(self, lines: int, since: int | None) -> None:
        """Open what is there, and go to where the last `lines` lines begin (-1: to somewhat before the moment `since`, or to the
        very beginning)."""
        self._refresh()
        if lines < 0 and since is not None:
            self._seek_to_time(since)
        missing = lines
        for index in range(len(self._files) - 1, -1, -1) if lines >= 0 else ():
            fd = self._files[index][1]
            start, missing = find_tail_offset(fd, missing) if missing else (os.fstat(fd).st_size, 0)
            os.lseek(fd, start, os.SEEK_SET)
            self._current = index
            if not missing:
                break

    def _seek_to_time(self, moment: int) -> None:
        for index in range(len(self._files) - 1, -1, -1):
            fd = self._files[index][1]
            self._current = index
            if index == 0 or has_record_before(fd, moment):
                os.lseek(fd, find_since_offset(fd, moment), os.SEEK_SET)
                return

    def read(self, most: int) -> bytes:
        """The next bytes, b"" where there are none now."""
        while True:
            self._refresh()
            # Looked for newer files first: what comes from this one now is all there is before theirs.
            data = _read_or_rewind(self._files[self._current][1], most) if self._files else b""
            if data or self._current + 1 >= len(self._files):
                return data
            self._current += 1

    def _refresh(self) -> None:
        """Open files that are new; close those that were rotated away and are read."""
        if self._files and self._files[-1][0] == inode_of(self._path):
            return
        known = {inode for inode, _ in self._files}
        listed = set()
        new = []
        for path in log_paths_newest_first(self._path):
            try:
                fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            except FileNotFoundError:
                continue
            inode = os.fstat(fd).st_ino
            if inode in known or inode in listed or self._is_compressed_duplicate(fd):
                os.close(fd)
            else:
                new.append((inode, decompress_to_tempfile(fd, path.parent) if is_compressed(fd) else fd))
            listed.add(inode)
        self._files += reversed(new)
        self._close_rotated_out(listed)

    def _is_compressed_duplicate(self, fd: int) -> bool:
        """It is compressed, and older than what is open: it was read before."""
        return bool(self._files) and is_compressed(fd) and first_timestamp(fd) <= first_timestamp(self._files[-1][1])

    def _close_rotated_out(self, listed: set[int]) -> None:
        while self._current > 0 and self._files[0][0] not in listed:
            os.close(self._files.pop(0)[1])
            self._current -= 1


def _read_or_rewind(fd: int, most: int) -> bytes:
    """The next bytes of a file; its first ones where somebody has emptied it, as logrotate's copytruncate does."""
    data = os.read(fd, most)
    if not data and os.lseek(fd, 0, os.SEEK_CUR) > os.fstat(fd).st_size:
        os.lseek(fd, 0, os.SEEK_SET)
        data = os.read(fd, most)
    return data


def _filter_by_time(lines: list[LogLine], since: int | None, until: int | None) -> list[LogLine]:
    if since is None and until is None:
        return lines
    return [x for x in lines if (since is None or x.nanos >= since) and (until is None or x.nanos <= until)]


def _to_nanos(moment: datetime | None) -> int | None:
    return None if moment is None else int(moment.timestamp() * 1_000_000) * 1000
