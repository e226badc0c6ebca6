"""Runs restic with a target's credentials, and translates its failures into actionable errors."""

from __future__ import annotations

import asyncio
import os
import pwd
import re
from asyncio.subprocess import Process
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any, BinaryIO

import msgspec

from common.aio.duties import watch_progress
from common.errors import Conflict, Forbidden, NoSpace, NotFound, ShoalError, Unavailable
from common.fs.durable import ensure_private_dir
from common.host.child_process import python_command
from common.masking import mask_credentials
from common.model import Target
from common.model.cluster_backups import REHEARSAL_IS_READ_ONLY
from common.model.target import NODES_PREFIX
from common.settings import DaemonSettings
from worker.peers.client import PeerClient
from worker.storage.backups.inside import NO_PREALLOCATION_VARIABLE
from worker.storage.backups.repo_client import BackupRepoClient
from worker.storage.backups.restic_progress import ResticProgress
from worker.storage.backups.restic_proxy import ResticProxy
from worker.storage.backups.restore_space import RestoreSpaceGuard
from worker.storage.backups.space_guard import BackupSpaceGuard, SpaceGuard, watch_free_space
from worker.storage.backups.subprocesses import (
    create_stderr_file,
    interrupt_process,
    kill_process,
    read_stderr_tail,
    require_backup_tools,
    run_command,
    spawn_process,
)

# since restic 0.17; earlier versions always exit with 1
_EXIT_NO_REPOSITORY, _EXIT_LOCKED, _EXIT_WRONG_KEY = 10, 11, 12
OPEN_TIMEOUT = 60  # seconds for a server to respond and for restic to derive the key
MAX_OPEN_RETRIES = 3  # restic 0.18 and later would otherwise retry for 15 minutes
_OUTPUT_CHUNK_SIZE = 64 << 10  # bytes
_RETRY_NOTICE = re.compile(r"^.* returned error, retrying after \S+ ", re.MULTILINE)
_OPEN_FAILURE = re.compile(r"is there a repository at|<config/\w*>\) returned error", re.IGNORECASE)
# how restic's storage backends report a missing file or bucket
_MISSING_FILE = re.compile(
    r"does not exist|doesn't exist|no ?such ?(file|key|object|bucket)|(blob|container|object|file) ?not ?found|[ (]404\b",
    re.IGNORECASE,
)
# how S3 servers report an unknown, revoked or expired key; a response to HEAD has no body, and becomes "Access Denied"
_REJECTED_CREDENTIALS = re.compile(
    r"access key id you provided|signature we calculated does not match|provided token has expired|Stat: Access Denied",
    re.IGNORECASE,
)
_SFTP_FAILURE = "unable to start the sftp session"
_FIRST_SPARSE_VERSION = (0, 15)
# how older and newer versions of restic report that a REST server is append-only
_REFUSED_DELETION = re.compile(r"blob not removed, server response: 403|Remove\(<.*>\) failed: .*\(403\)")
_KNOWN_ERRORS: Sequence[tuple[str, int, type[ShoalError], str]] = (  # stderr text, exit code, error type, message
    ("wrong password", _EXIT_WRONG_KEY, Forbidden, "wrong key for the repository at {place}: pass the correct one with --key-file"),
    ("already locked", _EXIT_LOCKED, Conflict,
     "the repository at {place} is locked by another operation: try again later. A failed node's lock expires after 30 minutes"),
    ("no space left on device", 0, NoSpace, "no space left on the disk that holds {place}: free some space, or choose another target"),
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
    the last run, and `progress` follows the latest run that streams its output.
    """

    def __init__(
        self,
        settings: DaemonSettings,
        hostname: str,
        target: Target,
        peers: PeerClient | None = None,
        *,
        is_rehearsal: bool = False,
    ) -> None:
        self._is_rehearsal = is_rehearsal
        self.failed_nodes: Mapping[BackupRepoClient, Exception] = {}
        self.progress: ResticProgress | None = None
        self._peers = peers
        self._root = settings.root
        self._cache_dir = settings.root / "backups" / "cache"
        self._chroot_dir = settings.state / "backups"
        self._hostname = hostname
        self.target = target
        self.location = mask_credentials(target.location)

    async def stream_lines(
        self, *arguments: str, name: str = "", directory: Path | None = None, guard: RestoreSpaceGuard | None = None
    ) -> AsyncGenerator[bytes, None]:
        """Run restic and yield its output lines. `directory` is mounted at /volumes/NAME. Raises ShoalError on failure.
        If the repository is locked, stale locks are removed and the command runs once more. `restic unlock` removes a lock only if its
        process on this node has exited, or if it was not refreshed for 30 minutes. Live processes refresh their locks every 5 minutes.
        A restore passes the `guard` of the directory's disk.
        """
        try:
            async with aclosing(self._run_once(*arguments, name=name, directory=directory, guard=guard)) as output:
                async for line in output:
                    yield line
        except Conflict:
            async for _ in self._run_once("unlock"):
                pass
            async with aclosing(self._run_once(*arguments, name=name, directory=directory, guard=guard)) as output:
                async for line in output:
                    yield line

    async def _run_once(
        self, *arguments: str, name: str = "", directory: Path | None = None, guard: RestoreSpaceGuard | None = None
    ) -> AsyncGenerator[bytes, None]:
        try:
            async with self._spawn(*arguments, name=name, directory=directory, guard=guard) as (process, _):
                assert process.stdout is not None
                progress = ResticProgress(process.pid)
                self.progress = progress
                with watch_progress(progress.has_advanced):
                    async for line in process.stdout:
                        progress.observe_line(line)
                        yield line.rstrip(b"\n")
        except NoSpace as error:
            if guard:  # a restore writes nothing to the repository
                raise guard.build_error() from None
            if "backup" in arguments:
                try:
                    await self._remove_unused_packs()
                except (ShoalError, OSError) as cleanup_error:
                    raise NoSpace(f"{error}. Its partial data could not be removed: {cleanup_error}") from None
            raise

    async def _remove_unused_packs(self) -> None:
        """Free what an aborted backup wrote to a repository on this node. Nothing is repacked, because that needs space."""
        repository = Path(self.target.repository.removeprefix("local:"))
        if not repository.is_absolute():
            return
        partial_packs = await asyncio.to_thread(lambda: [*repository.glob("data/*/*-tmp-*")])
        await self.run("prune", "--max-repack-size", "0")
        for pack in partial_packs:  # prune's exclusive lock has proved that their writers exited
            await asyncio.to_thread(pack.unlink, missing_ok=True)

    async def verify_access(self) -> None:
        """Open the repository, and give up early if its server fails. Raises NotFound, Forbidden or Unavailable."""
        async with self._spawn("cat", "config", "--no-lock") as (process, stderr_file):
            for _ in range(OPEN_TIMEOUT):
                with suppress(TimeoutError):
                    async with asyncio.timeout(1):
                        await process.wait()
                    return
                stderr = read_stderr_tail(stderr_file)
                if len(_RETRY_NOTICE.findall(stderr)) >= MAX_OPEN_RETRIES:
                    raise translate_restic_error(1, stderr.splitlines()[-1], self.location)
            raise Unavailable(
                f"the server of the repository at {self.location} did not respond within {OPEN_TIMEOUT} seconds: "
                "check that it is running and reachable from this node"
            )

    @asynccontextmanager
    async def _spawn(
        self, *arguments: str, name: str = "", directory: Path | None = None, guard: RestoreSpaceGuard | None = None
    ) -> AsyncIterator[tuple[Process, BinaryIO]]:
        """Yield the restic process and its stderr. After the block, wait for the process and raise ShoalError if it failed."""
        if self._is_rehearsal and "--no-lock" not in arguments:  # only commands that read have this flag
            raise Forbidden(REHEARSAL_IS_READ_ONLY)
        require_backup_tools("restic")
        ensure_private_dir(self._cache_dir)
        ensure_private_dir(self._chroot_dir)
        namespace = [str(os.getpid()), self._hostname, str(self._chroot_dir), name, str(directory or "")]
        guards: Sequence[SpaceGuard] = [guard] if guard else []
        if "backup" in arguments:
            guards = await asyncio.to_thread(self._create_space_guards)
        stop = kill_process if guard else interrupt_process  # a restore has no lock to release
        proxy = (
            ResticProxy(self._peers, self.target, lambda: interrupt_process(process))
            if self._peers and self.target.repository.startswith(NODES_PREFIX)
            else None
        )
        async with proxy.serve() if proxy else nullcontext(self.target.repository) as address:
            environment = self._environment(address)
            if guard and not guard.can_preallocate():
                environment[NO_PREALLOCATION_VARIABLE] = "1"
            command = python_command("worker.storage.backups.inside", *namespace, "restic", *arguments, env=environment)
            with create_stderr_file() as file:
                async with spawn_process(*command.argv, env=command.env, stderr_fd=file.fileno()) as process:
                    with watch_free_space(guards, lambda: stop(process)):
                        yield process, file
                        code = await process.wait()
                self.failed_nodes = proxy.failed_nodes if proxy else {}
                if code:
                    raise (proxy and proxy.failure) or translate_restic_error(
                        code, read_stderr_tail(file), self.location
                    )

    def _create_space_guards(self) -> list[BackupSpaceGuard]:
        """Guard the disks of the root directory and the volumes, which hold the cache, the staging copy and perhaps the repository."""
        repository = Path(self.target.repository.removeprefix("local:"))
        repository_device = repository.stat().st_dev if repository.is_absolute() and repository.exists() else None
        return [
            BackupSpaceGuard(directory, holds_data=directory.stat().st_dev == repository_device)
            for directory in (self._root, self._root / "volumes")
            if directory.exists()
        ]

    @asynccontextmanager
    async def start(self, *arguments: str) -> AsyncIterator[AsyncGenerator[bytes, None]]:
        """Start restic immediately, and yield its raw output, which raises ShoalError at its end if restic has failed.

        restic waits while its output is not read, and is stopped when the block exits.
        """

        async def read_output() -> AsyncGenerator[bytes, None]:
            async with self._spawn(*arguments) as (process, _):
                assert process.stdout is not None
                yield b""
                while chunk := await process.stdout.read(_OUTPUT_CHUNK_SIZE):
                    yield chunk

        async with aclosing(read_output()) as output:
            await anext(output)
            yield output

    async def run(self, *arguments: str) -> bytes:
        return b"\n".join([line async for line in self.stream_lines(*arguments)])

    async def stream_json(
        self, *arguments: str, name: str, directory: Path, guard: RestoreSpaceGuard | None = None
    ) -> AsyncGenerator[dict[str, Any], None]:
        async with aclosing(
            self.stream_lines("--json", *arguments, name=name, directory=directory, guard=guard)
        ) as lines:
            async for line in lines:
                if line.startswith(b"{"):
                    yield msgspec.json.decode(line, type=dict[str, Any])

    def _environment(self, address: str) -> dict[str, str]:
        return {
            "HOME": pwd.getpwuid(os.getuid()).pw_dir,  # for ssh and rclone
            **self.target.environment,
            "RESTIC_REPOSITORY": address,
            "RESTIC_PASSWORD": self.target.key,
            "RESTIC_CACHE_DIR": str(self._cache_dir),
            "RESTIC_PROGRESS_FPS": "2",
            "TZ": "UTC",  # the time zone of `backup --time`
        }


async def supports_sparse_restore() -> bool:
    version = re.search(rb"restic (\d+)\.(\d+)", await run_command("restic", "version"))
    return version is not None and (int(version[1]), int(version[2])) >= _FIRST_SPARSE_VERSION


def refused_deletion_error(location: str) -> Forbidden:
    return Forbidden(
        f"the server at {location} does not allow deletion: remove `keep` from the backup schedule, and delete old "
        "backups on the server"
    )


def translate_restic_error(code: int, stderr: str, location: str) -> ShoalError:
    lines = _RETRY_NOTICE.sub("", stderr.partition("\nIs there a")[0]).splitlines()
    detail = mask_credentials(" ".join(dict.fromkeys(_ERROR_PREFIX.sub("", line) for line in lines if line.strip())))
    for pattern, exit_code, kind, template in _KNOWN_ERRORS:
        if code == exit_code or pattern in stderr.lower():
            field = "Key" if exit_code == _EXIT_WRONG_KEY else ""
            return kind(template.format(place=location), field=field)
    if _REFUSED_DELETION.search(stderr):
        return refused_deletion_error(location)
    if _REJECTED_CREDENTIALS.search(detail):  # first, because S3 reports that a revoked key "does not exist"
        return Unavailable(
            f"the server of the repository at {location} rejected the credentials: {detail.rstrip('.')}. "
            "To replace a target's credentials, run `shoal volume target update NAME --env-file FILE`",
            field="Env",
        )
    if _SFTP_FAILURE in detail:  # restic can exit before it has relayed the cause that ssh printed
        return Unavailable(
            f"the SSH connection for {location} failed: {detail.rstrip('.')}. Check that its server is running, and "
            "that root on this node can log in with ssh without a prompt"
        )
    # restic asks whether the repository exists after every failure to open it, so only the cause tells them apart.
    if code == _EXIT_NO_REPOSITORY or (_OPEN_FAILURE.search(stderr) and _MISSING_FILE.search(detail)):
        return NotFound(f"the repository at {location} does not exist: {detail}")
    if _OPEN_FAILURE.search(stderr):
        return Unavailable(
            f"cannot open the repository at {location}: {detail.rstrip('.')}. Check that its server is running and "
            "reachable from this node, and that it accepts the target's credentials"
        )
    return ShoalError(f"restic exited with code {code} for the repository at {location}: {detail}")
