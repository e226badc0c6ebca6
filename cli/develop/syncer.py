"""Syncs files into one container on any node, then restarts it or runs its exec hooks."""

from __future__ import annotations

import json
import math
import os
import tarfile
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from pathlib import PurePosixPath
from threading import BoundedSemaphore, Thread
from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.execs import wait_exec_exit_code
from cli.api.urls import CLUSTER_PATH, object_path
from cli.copy.pack import HardLinks, tar_member
from cli.develop.changes import NEVER_SYNCED, PendingFileSync
from cli.develop.targets import FileSyncTarget
from cli.terminal.frames import StdioFrameDecoder
from common.aio.backoff import Backoff
from common.protocol.synced_files import REPLICATED_VOLUMES_HEADER

if TYPE_CHECKING:
    from common.responses.services import SyncRecordedJson

_STARTUP_FAILURE_WINDOW = 10.0  # seconds after the first sync in which a failure is blamed on missing files
_SYNC_SEMAPHORE = BoundedSemaphore(32)  # limits how many containers sync concurrently
ExecHook = dict[str, Any]


class ContainerFileSyncer:
    """Keeps one container in sync, using a separate thread so that an unresponsive node does not delay other containers.

    `name` is the task's name. `synced` and `started` are sequence numbers from when the container was discovered: `synced` is the last
    change that it had received, and `started` is the newest change in the log.
    """

    def __init__(
        self,
        client: DaemonClient,
        target: FileSyncTarget,
        name: str,
        synced: int,
        started: int,
        report: Callable[[str], None],
        *,
        is_remote: bool,
    ) -> None:
        self.target, self.synced_sequence, self.start_sequence = target, synced, started
        self.error = ""
        self._restart_pending = False  # the process has exited and must rerun with the changes
        self._first_synced_at = -math.inf  # when the container first received its files
        self._client, self._id, self._name, self._report = client, target.container, name, report
        self._is_remote = is_remote
        self._warnings: set[str] = set()
        self._thread: Thread | None = None
        self._backoff, self._retry_at = Backoff(1.0, 10.0), 0.0

    @property
    def can_sync(self) -> bool:
        return (self._thread is None or not self._thread.is_alive()) and time.monotonic() >= self._retry_at

    @property
    def needs_restart(self) -> bool:
        """Whether the process has exited and should run again now that its files are synced."""
        failed_early = (
            self.target.state == "failed" and time.monotonic() - self._first_synced_at < _STARTUP_FAILURE_WINDOW
        )
        return self.target.has_exited and (self._restart_pending or failed_early)

    def mark_task_replaced(self) -> None:
        """Record that a new task has been started in place of this one."""
        self._restart_pending, self._first_synced_at = False, -math.inf

    def start_sync(self, pending: PendingFileSync) -> None:
        if not (pending.files or pending.restart):
            self.synced_sequence = pending.until
            return
        self._thread = Thread(target=self._sync_with_limit, args=(pending,), daemon=True)
        self._thread.start()

    def _sync_with_limit(self, pending: PendingFileSync) -> None:
        with _SYNC_SEMAPHORE:
            self._apply_changes(pending)

    def _apply_changes(self, pending: PendingFileSync) -> None:
        try:
            self._sync_files(pending.files, pending.roots)
            actions = [f"{len(pending.files)} file{'s' * (len(pending.files) != 1)} synced"] if pending.files else []
            if self.synced_sequence == NEVER_SYNCED and pending.files:
                self._first_synced_at = time.monotonic()
            if self.target.has_exited:
                self._restart_pending = self._restart_pending or pending.restart
            elif (state := self._fetch_container_state()) == "exited" or (state == "created" and pending.commands):
                self._schedule_retry()  # wait for the task's state to update; hooks need a running process
                return
            elif state != "created":  # a process that has not started yet will see the new files
                actions += self._run_post_sync_actions(pending)
            self.synced_sequence = self.start_sequence = pending.until
            self.error = ""
            self._backoff.reset()
            if actions:
                self._report(f"{self._name}: {', '.join(actions)}")
        except CliError as error:
            self._record_failure(error.message)

    def _record_failure(self, error: str) -> None:
        if error != self.error:
            self._report(f"{self._name}: {error}")
        self.error = error
        self._schedule_retry()

    def _schedule_retry(self) -> None:
        self._retry_at = time.monotonic() + self._backoff.next_delay()

    def _sync_files(self, files: Mapping[str, str], roots: Collection[str]) -> None:
        uploads, removals = _split_uploads_and_removals(files, roots)
        version = self._record_sync() if self._is_remote and files else None
        path = object_path("containers", self._id, "archive")
        try:
            if removals:
                body = json.dumps({"Paths": removals}).encode()
                self._send_changes("POST", f"{path}/remove", {"syncedVersion": version}, body, "application/json")
        except ApiError as error:
            if error.status >= 500:
                raise
            self._report(f"{self._name}: failed to remove deleted files from the container: {error.reason}")
        if uploads:
            query = {"path": "/", "copyUIDGID": True, "keepLinks": True, "syncedVersion": version}
            self._send_changes("PUT", path, query, _pack_files(uploads), "application/x-tar")

    def _send_changes(
        self, method: str, path: str, query: dict[str, Any], body: bytes | Iterator[bytes], content_type: str
    ) -> None:
        query = {**query, "syncReplicated": True}
        with self._client.stream(method, path, query=query, body=body, content_type=content_type) as response:
            volumes = response.headers.get(REPLICATED_VOLUMES_HEADER.lower(), "").split()
        for volume in volumes:
            self._warn_once(f"after a failover, `shoal up` cannot restore the files synced into volume {volume}")

    def _warn_once(self, text: str) -> None:
        if text not in self._warnings:
            self._report(f"{self._name}: WARNING: {text}")
        self._warnings.add(text)

    def _record_sync(self) -> int:
        """Have the managers record the sync, so that the next deploy replaces the task. Return the task's service version."""
        path = CLUSTER_PATH + object_path("services", self.target.service, "synced")
        recorded: SyncRecordedJson = self._client.post(path, task=self.target.task)
        return recorded["Version"]

    def _fetch_container_state(self) -> str:
        return str(self._client.get(object_path("containers", self._id, "json"))["State"]["Status"])

    def _run_post_sync_actions(self, pending: PendingFileSync) -> Iterator[str]:
        """Restart the container and run the exec hooks as required, yielding a description of each action."""
        if pending.restart:
            self._client.post(object_path("containers", self._id, "restart"))
            yield "restarted"
        # a failed hook is not retried, since it would fail again
        self.synced_sequence = self.start_sequence = pending.until
        for hook in pending.commands:
            self._run_hook(hook)
            yield f"ran {' '.join(hook['Command'])}"

    def _run_hook(self, hook: ExecHook) -> None:
        """Run an exec hook and print its output. Raises CliError if it fails."""
        config = {"Cmd" if name == "Command" else name: value for name, value in hook.items()}
        exec_id = self._client.post(
            object_path("containers", self._id, "exec"), {**config, "AttachStdout": True, "AttachStderr": True}
        )["Id"]
        output, decoder = b"", StdioFrameDecoder()
        with self._client.hijack(object_path("exec", exec_id, "start"), {"Detach": False, "Tty": False}) as connection:
            while data := connection.read_some():
                output += b"".join(payload for _, payload in decoder.feed(data))
        for line in output.decode(errors="replace").splitlines():
            self._report(f"{self._name}: {line}")
        if code := wait_exec_exit_code(self._client, exec_id):
            raise CliError(f"command {' '.join(hook['Command'])[:200]!r} exited with code {code}")


def _split_uploads_and_removals(files: Mapping[str, str], roots: Collection[str]) -> tuple[dict[str, str], list[str]]:
    """Split files into those to upload and those to remove first.

    Replacing a directory with a file or symlink also deletes its contents, so those paths are not listed for removal.
    """
    deleted = {target for target, path in files.items() if _is_deleted(path, roots)}
    uploads = {target: path for target, path in sorted(files.items()) if target not in deleted}
    non_dirs = {target for target, path in uploads.items() if os.path.islink(path) or not os.path.isdir(path)}
    return uploads, [
        target for target in _outermost_paths(deleted) if non_dirs.isdisjoint(map(str, PurePosixPath(target).parents))
    ]


def _is_deleted(path: str, roots: Collection[str]) -> bool:
    """Return whether a file was deleted or its parent directory became a symlink. An inaccessible file may still exist."""
    parent = path
    while parent not in roots:
        parent = os.path.dirname(parent)
        if parent not in roots and os.path.islink(parent):
            return True
    try:
        os.lstat(path)
    except (FileNotFoundError, NotADirectoryError):
        return True
    except OSError:
        return False
    return False


def _outermost_paths(paths: Iterable[str]) -> Iterator[str]:
    last = ""
    for path in sorted(paths, key=lambda path: path.split("/")):
        if not last or not path.startswith(f"{last}/"):
            last = path
            yield path


def _pack_files(files: Mapping[str, str]) -> Iterator[bytes]:
    hard_links: HardLinks = {}
    for target, path in files.items():
        try:
            yield from tar_member(hard_links, path, target, keep_owner=False)
        except FileNotFoundError:
            continue  # the next scan reports the deletion
        except OSError as error:
            raise CliError(f"cannot read {path}: {error.strerror or error}") from None
    yield bytes(2 * tarfile.BLOCKSIZE)
