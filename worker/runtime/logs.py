"""Reads a container's CRI-format log, including its rotated files.

Rotation (worker/runtime/rotation.py) renames files. Readers hold open descriptors, so they neither lose nor repeat lines.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import ExitStack, aclosing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from common.aio.shielded_thread import run_in_thread_shielded
from common.aio.timeouts import wait_event
from common.protocol.log_context import NO_CONTEXT, LogContext
from worker.runtime.base import LogBatches, LogLine
from worker.runtime.cri import CriLogParser, LogTailScanner, find_log_offset_since, has_log_record_before
from worker.runtime.inotify import Inotify
from worker.runtime.layout import OciBundleLayout
from worker.runtime.log_compression import decompress_to_tempfile, first_log_timestamp, is_compressed
from worker.runtime.log_context import ContextLineParser, ContextWindow
from worker.runtime.log_handoff import get_inode
from worker.runtime.log_search import SEARCH_BLOCK_SIZE, MatchingLineParser, compile_search_pattern
from worker.runtime.rotation import log_paths_newest_first, rotated_log_path

_READ_BUDGET = 1024 * 1024  # bytes per read, divided among the active readers
_MAX_READ_SIZE = 256 * 1024
_MIN_READ_SIZE = 8 * 1024


class LogReadScheduler:
    """Limits all log readers together to one read per event loop iteration.

    Other tasks run between reads, and the readers share one buffer budget, however many there are.
    """

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._search_lock = asyncio.Lock()
        self._readers = 0

    @contextmanager
    def register_reader(self) -> Iterator[None]:
        self._readers += 1
        try:
            yield
        finally:
            self._readers -= 1

    async def read(self, files: _OpenLogFiles, parser: CriLogParser) -> list[LogLine] | None:
        """Return the next lines, or None if no data is available now."""
        async with self._lock:
            share = max(_READ_BUDGET // self._readers, _MIN_READ_SIZE)
            data = files.read(min(share, _MAX_READ_SIZE))
            lines = parser.feed(data) if data else None
            await asyncio.sleep(0)
            return lines

    async def search(self, files: _OpenLogFiles, parser: MatchingLineParser) -> list[LogLine] | None:
        """Like `read`, but in threads, because a user's pattern can take long. Searches take turns."""
        if files.is_at_end():
            await asyncio.sleep(0)
            return None
        async with self._search_lock:
            return await run_in_thread_shielded(parser.search, partial(files.read, SEARCH_BLOCK_SIZE))


RunIteratorFactory = Callable[[], AsyncGenerator[None, None]]


async def follow_current_run_only() -> AsyncGenerator[None, None]:
    """Yield once, so that following stops when the current run ends."""
    yield


@dataclass(eq=False)
class ContainerLog:
    """Implements worker.runtime.base.LogReader.

    `layout` returns the container's OciBundleLayout, or None if it is not running. `runs` yields once for each run to follow; by
    default only the current one.
    """

    path: Path
    inotify: Inotify
    scheduler: LogReadScheduler
    layout: Callable[[], OciBundleLayout | None] = lambda: None
    runs: RunIteratorFactory = follow_current_run_only

    async def read_batches(
        self,
        *,
        follow: bool = False,
        tail: int = -1,
        since: int | None = None,
        until: int | None = None,
        pattern: str = "",
        context: LogContext = NO_CONTEXT,
    ) -> LogBatches:
        """Yield the lines in batches as they become available. `since` and `until` are inclusive, in nanoseconds since the epoch.

        `pattern` is a regular expression that selects among those lines, and `context` adds those around each match. With
        `follow`, an empty batch marks the end of each run's backlog.
        """
        with self.scheduler.register_reader(), _OpenLogFiles(self.path) as files:
            await files.open(tail, since)
            if not follow and until is None:
                until = time.time_ns()  # terminate even if the container writes faster than we read
            window = ContextWindow(context, since, until)
            async with aclosing(self.runs()) as runs:
                async for _ in runs:
                    parser = _create_parser(pattern, window)
                    async with aclosing(self._read_run(files, parser, follow, until)) as batches:
                        async for lines in batches:
                            selected = _filter_by_time(lines, since, until)
                            if selected or not lines:
                                yield selected
                            if until is not None and lines and lines[-1].nanos > until:
                                return
                    if not follow:
                        return

    async def _read_run(
        self, files: _OpenLogFiles, parser: CriLogParser, follow: bool, until: int | None
    ) -> LogBatches:
        """Yield the existing lines and, with `follow`, new ones until the run ends or `until` is reached."""
        if isinstance(parser, MatchingLineParser):
            read = partial(self.scheduler.search, files, parser)
        else:
            read = partial(self.scheduler.read, files, parser)
        with self._watch_changes(follow, until) as changes:
            last = False
            is_backlog = True
            while not last:
                last = not await changes.wait_for_change()
                while (lines := await read()) is not None:
                    if lines:
                        yield lines
                if is_backlog and not last:
                    yield []
                is_backlog = False
        if lines := parser.flush():
            yield lines

    @contextmanager
    def _watch_changes(self, follow: bool, until: int | None) -> Iterator[_ChangeWaiter]:
        """Yield a waiter for new log data. It never waits unless `follow` is set and the container is running."""
        changes = _ChangeWaiter(until)
        layout = self.layout() if follow else None
        monitor = layout.monitor_pid() if layout else None
        with ExitStack() as stack:
            if monitor is not None and changes.watch_monitor_exit(monitor, stack):
                stack.callback(self.inotify.watch(self.path.parent, changes.event.set))
            yield changes


def _create_parser(pattern: str, window: ContextWindow) -> CriLogParser:
    if not pattern:
        return CriLogParser()
    if window.context == NO_CONTEXT:
        return MatchingLineParser(compile_search_pattern(pattern))
    return ContextLineParser(compile_search_pattern(pattern), window)


class _ChangeWaiter:
    """Signals when a log may have new data and when no more can arrive."""

    def __init__(self, until: int | None) -> None:
        self.event = asyncio.Event()
        self.event.set()
        self._until = until
        self._following = False

    def watch_monitor_exit(self, monitor: int, stack: ExitStack) -> bool:
        """Stop following when the monitor exits. Return False if it already has."""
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
        """Wait for a change. Return False if the next read is the last one."""
        if self._following:
            remaining = None if self._until is None else self._until / 1e9 - time.time()
            if not await wait_event(remaining, self.event):
                return False
        self.event.clear()
        return self._following


class _OpenLogFiles:
    """Holds the open files of one log, oldest first. Inodes identify them, since an open file's inode cannot be reused."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._files: list[tuple[int, int]] = []  # (inode, descriptor)
        self._current = 0  # index of the file being read

    def __enter__(self) -> _OpenLogFiles:
        return self

    def __exit__(self, *_: object) -> None:
        for _inode, fd in self._files:
            os.close(fd)

    def _has_compressed_files(self) -> bool:
        """Return whether the newest rotated file is compressed."""
        try:
            with rotated_log_path(self._path, 1).open("rb") as file:
                return is_compressed(file.fileno())
        except FileNotFoundError:
            return False

    async def open(self, lines: int, since: int | None) -> None:
        """Open the files and seek to the last `lines` lines. If `lines` is -1, seek to shortly before `since`, if given."""
        if self._has_compressed_files():
            await run_in_thread_shielded(self._refresh)  # decompression is slow
        else:
            self._refresh()

        if lines >= 0:
            await self._seek_to_tail(lines)
        elif since is not None:
            await run_in_thread_shielded(self._seek_to_time, since)

    async def _seek_to_tail(self, lines: int) -> None:
        """Scan one block at a time, so that a log without newlines neither occupies a thread nor delays a cancellation."""
        scanner = LogTailScanner(lines)
        for index in range(len(self._files) - 1, -1, -1):
            fd = self._files[index][1]
            start = os.fstat(fd).st_size
            while lines and start and not scanner.is_done:
                start = await run_in_thread_shielded(scanner.scan_block, fd, start)
            os.lseek(fd, start, os.SEEK_SET)
            self._current = index
            if scanner.is_done or not lines:
                return

    def _seek_to_time(self, since: int) -> None:
        for index in range(len(self._files) - 1, -1, -1):
            fd = self._files[index][1]
            self._current = index
            if index == 0 or has_log_record_before(fd, since):
                os.lseek(fd, find_log_offset_since(fd, since), os.SEEK_SET)
                return

    def is_at_end(self) -> bool:
        """Return whether the newest file is open and has been read completely."""
        if not self._files:
            return False
        inode, fd = self._files[self._current]
        return inode == get_inode(self._path) and os.lseek(fd, 0, os.SEEK_CUR) == os.fstat(fd).st_size

    def read(self, most: int) -> bytes:
        """Return the next bytes, or b"" if none are available now."""
        while True:
            self._refresh()
            # The refresh precedes the read, so if a newer file is open, EOF means that this file is complete.
            data = _read_or_rewind(self._files[self._current][1], most) if self._files else b""
            if data or self._current + 1 >= len(self._files):
                return data
            self._current += 1

    def _refresh(self) -> None:
        """Open new files, and close those that have been read and rotated out."""
        if self._files and self._files[-1][0] == get_inode(self._path):
            return
        opened = {inode for inode, _ in self._files}
        listed = set()
        new = []
        for path in log_paths_newest_first(self._path):
            try:
                fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            except FileNotFoundError:
                continue
            inode = os.fstat(fd).st_ino
            if inode in opened or inode in listed or self._is_compressed_duplicate(fd):
                os.close(fd)
            else:
                new.append((inode, decompress_to_tempfile(fd, path.parent) if is_compressed(fd) else fd))
            listed.add(inode)
        self._files += reversed(new)
        self._close_rotated_out(listed)

    def _is_compressed_duplicate(self, fd: int) -> bool:
        """Return whether `fd` is the compressed version of a file that was opened earlier."""
        return (
            bool(self._files)
            and is_compressed(fd)
            and first_log_timestamp(fd) <= first_log_timestamp(self._files[-1][1])
        )

    def _close_rotated_out(self, listed: set[int]) -> None:
        while self._current > 0 and self._files[0][0] not in listed:
            os.close(self._files.pop(0)[1])
            self._current -= 1


def _read_or_rewind(fd: int, size: int) -> bytes:
    """Read the next bytes. Restart from the beginning if the file was truncated, as by logrotate's copytruncate."""
    data = os.read(fd, size)
    if not data and os.lseek(fd, 0, os.SEEK_CUR) > os.fstat(fd).st_size:
        os.lseek(fd, 0, os.SEEK_SET)
        data = os.read(fd, size)
    return data


def _filter_by_time(lines: list[LogLine], since: int | None, until: int | None) -> list[LogLine]:
    if since is None and until is None:
        return lines
    return [x for x in lines if (since is None or x.nanos >= since) and (until is None or x.nanos <= until)]
