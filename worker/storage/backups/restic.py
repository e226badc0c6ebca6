"""Runs restic with a target's credentials, and translates its failures into actionable errors."""

from __future__ import annotations

import os
import pwd
import re
import sys
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing, nullcontext
from pathlib import Path
from typing import Any

import msgspec

from common.errors import Conflict, Forbidden, NoSpace, NotFound, ShoalError, Unavailable
from common.fs.durable import ensure_private_dir
from common.model import Target
from common.model.target import NODES_PREFIX
from common.settings import DaemonSettings
from worker.images.jobs import child_process_environment
from worker.peers.client import PeerClient
from worker.storage.backups.repo_client import BackupRepoClient
from worker.storage.backups.restic_proxy import ResticProxy
from worker.storage.backups.subprocesses import (
    create_stderr_file,
    interrupt_process,
    read_stderr_tail,
    require_backup_tools,
    spawn_process,
)

# since restic 0.17; earlier versions always exit with 1
_EXIT_NO_REPOSITORY, _EXIT_LOCKED, _EXIT_WRONG_KEY = 10, 11, 12
DELETE_FORBIDDEN_MESSAGE = "blob not removed, server response: 403"
_KNOWN_ERRORS: Sequence[tuple[str, int, type[ShoalError], str]] = (  # stderr text, exit code, error type, message
    ("wrong password", _EXIT_WRONG_KEY, Forbidden, "wrong key for the repository at {place}: pass the correct one with --key-file"),
    ("is there a repository at", _EXIT_NO_REPOSITORY, NotFound, "the repository at {place} does not exist or is unreadable: {said}"),
    ("already locked", _EXIT_LOCKED, Conflict,
     "the repository at {place} is locked by another operation: try again later. A failed node's lock expires after 30 minutes"),
    ("no space left on device", 0, NoSpace, "no space left on the disk that holds {place}: free some space, or choose another target"),
    (DELETE_FORBIDDEN_MESSAGE, 0, Forbidden,
        "the server at {place} does not allow deletion: remove `keep` from the backup schedule, and delete old backups on the server"),
    ("host key verification failed", 0, Unavailable,
     "SSH host key verification failed for {place}: connect to the server once with ssh as root on this node, then try again"),
    ("permission denied (", 0, Forbidden, (
        "SSH authentication failed for {place}: authorize the SSH key of this node's root user on the server"
    )),
)  # fmt: skip
_ERROR_PREFIX = re.compile(r"^(Fatal: |Error: )+")


class ResticRunner:
    """Runs restic on one repository, with `hostname` as its host name.
    `peers` is needed for cluster-hosted repositories. `failed_nodes` holds the errors of the hosting nodes that missed writes in
    the last run.
    """

    def __init__(
        self, settings: DaemonSettings, hostname: str, target: Target, peers: PeerClient | None = None
    ) -> None:
        self.failed_nodes: Mapping[BackupRepoClient, Exception] = {}
        self._peers = peers
        self._cache_dir = settings.root / "backups" / "cache"
        self._chroot_dir = settings.state / "backups"
        self._hostname = hostname
        self._target = target
        self.location = target.location

    async def stream_lines(
        self, *arguments: str, name: str = "", directory: Path | None = None
    ) -> AsyncGenerator[bytes, None]:
        """Run restic and yield its output lines. `directory` is mounted at /volumes/NAME. Raises ShoalError on failure.
        If the repository is locked, stale locks are removed and the command runs once more. `restic unlock` removes a lock only if its
        process on this node has exited, or if it was not refreshed for 30 minutes. Live processes refresh their locks every 5 minutes.
        """
        try:
            async with aclosing(self._run_once(*arguments, name=name, directory=directory)) as output:
                async for line in output:
                    yield line
        except Conflict:
            async for _ in self._run_once("unlock"):
                pass
            async with aclosing(self._run_once(*arguments, name=name, directory=directory)) as output:
                async for line in output:
                    yield line

    async def _run_once(
        self, *arguments: str, name: str = "", directory: Path | None = None
    ) -> AsyncGenerator[bytes, None]:
        require_backup_tools("restic")
        ensure_private_dir(self._cache_dir)
        ensure_private_dir(self._chroot_dir)
        wrapper = [
            sys.executable,
            "-m",
            "worker.storage.backups.inside",
            str(os.getpid()),
            self._hostname,
            str(self._chroot_dir),
        ]
        command = [*wrapper, name, str(directory or ""), "restic", *arguments]
        proxy = (
            ResticProxy(self._peers, self._target, lambda: interrupt_process(process))
            if self._peers and self._target.repository.startswith(NODES_PREFIX)
            else None
        )
        async with proxy.serve() if proxy else nullcontext(self._target.repository) as address:
            with create_stderr_file() as file:
                async with spawn_process(*command, env=self._environment(address), stderr_fd=file.fileno()) as process:
                    assert process.stdout is not None
                    async for line in process.stdout:
                        yield line.rstrip(b"\n")
                    code = await process.wait()
                self.failed_nodes = proxy.failed_nodes if proxy else {}
                if code:
                    raise (proxy and proxy.failure) or translate_restic_error(
                        code, read_stderr_tail(file), self.location
                    )

    async def run(self, *arguments: str) -> bytes:
        return b"\n".join([line async for line in self.stream_lines(*arguments)])

    async def stream_json(self, *arguments: str, name: str, directory: Path) -> AsyncGenerator[dict[str, Any], None]:
        async for line in self.stream_lines("--json", *arguments, name=name, directory=directory):
            if line.startswith(b"{"):
                yield msgspec.json.decode(line, type=dict[str, Any])

    def _environment(self, address: str) -> dict[str, str]:
        return {
            "HOME": pwd.getpwuid(os.getuid()).pw_dir,  # for ssh and rclone
            **self._target.environment,
            **child_process_environment(),
            "RESTIC_REPOSITORY": address,
            "RESTIC_PASSWORD": self._target.key,
            "RESTIC_CACHE_DIR": str(self._cache_dir),
            "RESTIC_PROGRESS_FPS": "2",
        }


def translate_restic_error(code: int, stderr: str, location: str) -> ShoalError:
    detail = " ".join(
        _ERROR_PREFIX.sub("", line) for line in stderr.partition("\nIs there a")[0].splitlines() if line.strip()
    )
    for pattern, exit_code, kind, template in _KNOWN_ERRORS:
        if code == exit_code or pattern in stderr.lower():
            return kind(template.format(place=location, said=detail))
    return ShoalError(f"restic exited with code {code} for the repository at {location}: {detail}")
