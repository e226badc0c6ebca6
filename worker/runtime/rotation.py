"""Rotates the logs of running containers: log becomes log.1, log.1 becomes log.2, and so on.

conmon starts a new file when the log reaches its size limit, with or without a daemon. worker/runtime/log_handoff.py blocks conmon
until the daemon has preserved the full file.

If conmon cannot be blocked, as for containers of earlier releases, the log is hard-linked as log.0 from the start. Once conmon has
replaced the log with a new file, log.0 becomes log.1. This fallback loses data if a container fills several files before the daemon
notices.
"""

from __future__ import annotations

import asyncio
import itertools
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import structlog

from worker.runtime.base import ContainerLaunchSpec
from worker.runtime.inotify import Inotify
from worker.runtime.log_compression import LogCompressor
from worker.runtime.log_handoff import LEASE_BREAK_SIGNAL, LogRotationHandoff, get_inode, link_atomically

_RETRY_DELAY = 10.0  # seconds
log = structlog.get_logger()


class LogRotator:
    """Rotates the registered logs. Call `start_up()` on the main thread, because a signal announces a full log."""

    def __init__(self, inotify: Inotify) -> None:
        self._inotify = inotify
        self._logs: dict[str, _RotatingLog] = {}

    def start_up(self) -> None:
        asyncio.get_running_loop().add_signal_handler(LEASE_BREAK_SIGNAL, self._rotate_full_logs)

    def _rotate_full_logs(self) -> None:
        for log in self._logs.values():
            log.rotate_if_full()

    def prepare_log_path(self, launch: ContainerLaunchSpec) -> Path | None:
        """Return the log path to pass to a new container's monitor."""
        if launch.log is None or not _should_rotate(launch):
            return launch.log
        return _RotatingLog(launch.log, launch).prepare()

    def add(self, launch: ContainerLaunchSpec) -> None:
        """Start rotating a created container's log, if it has a size limit and more than one file."""
        self.remove(launch.id)
        if launch.log is not None and _should_rotate(launch):
            self._logs[launch.id] = log = _RotatingLog(launch.log, launch)
            log.start(self._inotify)

    def remove(self, id: str) -> None:
        if log := self._logs.pop(id, None):
            log.stop()

    def close(self) -> None:
        for id in tuple(self._logs):
            self.remove(id)
        asyncio.get_running_loop().remove_signal_handler(LEASE_BREAK_SIGNAL)


def _should_rotate(launch: ContainerLaunchSpec) -> bool:
    return launch.log_max_size > 0 and launch.log_max_files > 1


class _RotatingLog:
    def __init__(self, path: Path, launch: ContainerLaunchSpec) -> None:
        self._path = path
        self._max_files = launch.log_max_files
        self._handoff = LogRotationHandoff(path, self._preserve_full_log)
        self._compressor = LogCompressor(path.parent, self._rotated_paths) if launch.log_compress else None
        self._unwatch: Callable[[], None] | None = None
        self._retry_timer: asyncio.TimerHandle | None = None

    def _rotated_paths(self) -> list[Path]:
        return [rotated_log_path(self._path, number) for number in range(1, self._max_files)]

    def prepare(self) -> Path:
        if not self._handoff.try_create_links():
            return self._path
        rotated_log_path(self._path, 0).unlink(missing_ok=True)  # left by an earlier release
        return self._handoff.monitor_log_path

    def start(self, inotify: Inotify) -> None:
        if self._handoff.monitor_log_path.is_symlink():
            self._run_or_retry(self._handoff.acquire_lease)
        else:
            self._unwatch = inotify.watch(self._path.parent, self._rotate_by_hard_link, writes=False)
            self._rotate_by_hard_link()

    def rotate_if_full(self) -> None:
        if self._handoff.is_monitor_blocked():
            self._run_or_retry(self._handoff.rotate)

    def _run_or_retry(self, step: Callable[[], None]) -> None:
        """Run a rotation step. On failure, unblock the monitor and retry later, so that a full disk does not stall the container."""
        try:
            step()
        except OSError as error:
            log.warning("failed to rotate log, will retry", file=str(self._path), error=str(error))
            self._handoff.release_lease()
            self._retry_timer = asyncio.get_running_loop().call_later(
                _RETRY_DELAY, self._run_or_retry, self._handoff.acquire_lease
            )
        self._compress()

    def _preserve_full_log(self) -> None:
        _shift_files(self._rotated_paths())
        with suppress(FileNotFoundError):  # the log was deleted externally
            link_atomically(self._path, rotated_log_path(self._path, 1))

    def _rotate_by_hard_link(self) -> None:
        rotate_by_hard_link(self._path, self._max_files)
        self._compress()

    def _compress(self) -> None:
        if self._compressor:
            self._compressor.compress_next()

    def stop(self) -> None:
        self._handoff.release_lease()
        if self._unwatch:
            self._unwatch()
        if self._retry_timer:
            self._retry_timer.cancel()
        if self._compressor:
            self._compressor.stop()


def rotate_by_hard_link(log: Path, max_files: int) -> None:
    """If `log` is no longer the same file as log.0, rotate the numbered files and link `log` as log.0. Idempotent."""
    link = rotated_log_path(log, 0)
    if get_inode(log) in (None, get_inode(link)):
        return
    _shift_files([rotated_log_path(log, number) for number in range(max_files)])
    with suppress(FileNotFoundError):
        os.link(log, link)


def _shift_files(names: Sequence[Path]) -> None:
    """Rename each file to the next name in `names`, overwriting the last one."""
    for older, newer in itertools.pairwise(reversed(names)):
        with suppress(FileNotFoundError):
            os.rename(newer, older)


def log_paths_newest_first(log: Path) -> Iterator[Path]:
    """Yield the possible paths of a log's files, newest first. Two paths may refer to the same file."""
    yield log
    yield rotated_log_path(log, 0)
    for number in itertools.count(1):
        path = rotated_log_path(log, number)
        if not path.exists():
            return
        yield path


def rotated_log_path(log: Path, number: int) -> Path:
    return log.with_name(f"{log.name}.{number}")
