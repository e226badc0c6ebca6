"""Hosts restic repositories on this node's disk, and serves them to the cluster's nodes on the peer port.

    backups/repositories/<target>/    standard layout, which restic can read without Shoal

Files are immutable and content-addressed. Only a target's first node may delete files other than locks, so an attacker on any other
node can add backups but not remove them. If another node uploads a recently deleted file, the upload is ignored, because it may have
started before the deletion.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import re
import shutil
import time
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from aiohttp import web

from common.aio.shielded_thread import run_in_thread_shielded
from common.aio.timeouts import wait_event
from common.api import http
from common.errors import Forbidden, InvalidArgument, NotFound, Unavailable
from common.fs.durable import ensure_private_dir, fsync_directory, write_all
from common.identity.tls import PeerIdentity
from common.ids import random_hex_id
from common.model import Target
from common.model.node import HostedRepository
from worker.host.locks import KeyedLocks
from worker.images.layout import translate_disk_full
from worker.peers.server import PeerRoute
from worker.storage.replication.steps import require_free_space

REPOSITORIES_PATH = "/shoal/v1/repositories/"
# in dependency order
RESTIC_FILE_TYPES = (
    "config",
    "keys",
    "data",
    "index",
    "snapshots",
    "locks",
)
CONFIG, SNAPSHOTS, LOCKS = "config", "snapshots", "locks"
FILE_ROUTE = "{file:config|(?:data|index|keys|locks|snapshots)/[0-9a-f]{64}}"
LIST_ROUTE = "{kind:data|index|keys|locks|snapshots}/"
SYNC_ROUTE = "sync"
_FILE_NAME_PATTERN = re.compile("[0-9a-f]{64}")
_ASSIGNMENT_WAIT_TIMEOUT = 5.0  # seconds to wait for a new target to be assigned
_TOMBSTONE_TTL = 3600.0  # seconds; longer than any upload can be in flight


class BackupRepoFile(msgspec.Struct, frozen=True):
    """Describes a repository file, as listed by restic's REST protocol."""

    name: str
    size: int


class BackupRepoStore:
    """Serves the repositories that this node hosts. `sync_needed` is set when a snapshot arrives, or on request.

    `summaries` describes them by target name while `update_summaries` runs.
    """

    def __init__(self, directory: Path, node_id: Callable[[], str]) -> None:
        self.sync_needed = asyncio.Event()
        self.summaries: dict[str, HostedRepository] = {}
        self._summaries_outdated = asyncio.Event()
        self._directory = directory / "repositories"
        self._upload_dir = self._directory / ".arriving"
        self._node_id = node_id
        self._targets: Mapping[str, Target] = {}
        self._targets_changed = asyncio.Event()
        self._tombstones = OrderedDict[Path, float]()  # deletion times, oldest first
        self._locks = KeyedLocks()  # serialize uploads and deletions of each file
        shutil.rmtree(self._upload_dir, ignore_errors=True)

    def set_desired(self, targets: Mapping[str, Target]) -> None:
        local_id = self._node_id()
        self._targets = {
            name: target for name, target in targets.items() if local_id in [node.node_id for node in target.nodes]
        }
        self._targets_changed.set()
        self._summaries_outdated.set()

    async def update_summaries(self) -> None:
        """Run until canceled. It includes unassigned repositories, because targets are unknown until a manager sends them."""
        while True:
            self._summaries_outdated.clear()
            self.summaries = await asyncio.to_thread(_summarize_repositories, self._directory, [*self._targets])
            await self._summaries_outdated.wait()

    def routes(self) -> Sequence[PeerRoute]:
        repository = REPOSITORIES_PATH + "{target}/"
        return (
            PeerRoute("GET", repository + LIST_ROUTE, self._handle_list),
            PeerRoute("GET", repository + FILE_ROUTE, self._handle_download),
            PeerRoute("HEAD", repository + FILE_ROUTE, self._handle_download),
            PeerRoute("POST", repository + FILE_ROUTE, self._handle_upload),
            PeerRoute("DELETE", repository + FILE_ROUTE, self._handle_delete),
            PeerRoute("POST", repository + SYNC_ROUTE, self._handle_sync_request),
        )

    async def _handle_sync_request(self, request: web.Request, _: PeerIdentity) -> web.Response:
        await self._resolve_target(request)
        self.sync_needed.set()
        return http.empty_response(200)

    async def _resolve_target(self, request: web.Request) -> Target:
        """Return the requested target, waiting briefly for it to be assigned. Raises Unavailable."""
        name = request.match_info["target"]
        if name not in self._targets:
            self._targets_changed.clear()
            await wait_event(_ASSIGNMENT_WAIT_TIMEOUT, self._targets_changed)
        if name not in self._targets:
            raise Unavailable(f"this node is not assigned to host backup target {name}", ("target", name))
        return self._targets[name]

    async def _repository_dir(self, request: web.Request) -> Path:
        return self._directory / (await self._resolve_target(request)).name

    async def _handle_list(self, request: web.Request, _: PeerIdentity) -> web.Response:
        directory = await self._repository_dir(request) / request.match_info["kind"]
        return http.json_response(await asyncio.to_thread(lambda: [*_list_files(directory)]))

    async def _handle_download(self, request: web.Request, _: PeerIdentity) -> web.StreamResponse:
        path = _file_path(await self._repository_dir(request), request.match_info["file"])
        if not path.is_file():
            raise NotFound(
                f"file {request.match_info['file']} of backup target {request.match_info['target']} does not exist on this node"
            )
        return web.FileResponse(path)

    async def _handle_upload(self, request: web.Request, peer: PeerIdentity) -> web.Response:
        """Verify and store an uploaded file. It is durable when the response is sent."""
        target, file = await self._resolve_target(request), request.match_info["file"]
        repository = self._directory / target.name
        if request.content_length is None:
            raise InvalidArgument("the Content-Length header is required")
        ensure_private_dir(self._upload_dir)
        require_free_space(self._directory, request.content_length, "a backup")
        temp = self._upload_dir / random_hex_id()
        try:
            with translate_disk_full("a backup"):
                digest = await _receive_file(temp, request.content_length, request.content.iter_any())
                if file != CONFIG and not file.endswith(digest):
                    raise InvalidArgument(f"checksum mismatch for {file}: the upload was corrupted")
                async with self._locks[file]:
                    if peer.node_id == target.nodes[0].node_id or _file_path(repository, file) not in self._tombstones:
                        await run_in_thread_shielded(_commit_upload, temp, repository, file)
        finally:
            temp.unlink(missing_ok=True)
        if file.startswith(SNAPSHOTS):
            self.sync_needed.set()
            self._summaries_outdated.set()
        return http.empty_response(200)

    async def _handle_delete(self, request: web.Request, peer: PeerIdentity) -> web.Response:
        target, file = await self._resolve_target(request), request.match_info["file"]
        if not file.startswith(LOCKS) and peer.node_id != target.nodes[0].node_id:
            raise Forbidden(
                f"node {peer.node_id} is not allowed to delete backups: only the target's first node is",
                ("node", peer.node_id),
            )
        path = _file_path(self._directory / target.name, file)
        async with self._locks[file]:
            if file != CONFIG and not file.startswith(LOCKS):
                self._add_tombstone(path)
            try:
                path.unlink()
            except FileNotFoundError:
                raise NotFound(f"file {file} does not exist") from None
        if file.startswith(SNAPSHOTS):
            self._summaries_outdated.set()
        return http.empty_response(200)

    def _add_tombstone(self, path: Path) -> None:
        self._tombstones[path] = now = time.monotonic()
        self._tombstones.move_to_end(path)
        while next(iter(self._tombstones.values())) < now - _TOMBSTONE_TTL:
            self._tombstones.popitem(last=False)


def _summarize_repositories(directory: Path, assigned: Sequence[str]) -> dict[str, HostedRepository]:
    """Identify each copy by its snapshots. They are copied last, so equal copies also have the data that those need."""
    summaries = {name: HostedRepository() for name in assigned}
    for repository in directory.glob("[!.]*/"):
        if names := sorted(file.name for file in _list_files(repository / SNAPSHOTS)):
            digest = hashlib.sha256("".join(names).encode()).hexdigest()[:16]
            size = sum(file.size for file in _list_files(repository / "data"))
            summaries[repository.name] = HostedRepository(snapshots_digest=digest, size=size)
    return summaries


def _list_files(directory: Path) -> Iterator[BackupRepoFile]:
    with suppress(FileNotFoundError), os.scandir(directory) as entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                yield from _list_files(Path(entry.path))
            elif _FILE_NAME_PATTERN.fullmatch(entry.name):
                with suppress(FileNotFoundError):  # a deleted file must not end the listing
                    yield BackupRepoFile(entry.name, entry.stat(follow_symlinks=False).st_size)


async def _receive_file(path: Path, size: int, chunks: AsyncIterator[bytes]) -> str:
    """Write the chunks to `path` and return their SHA-256. Raises Unavailable unless exactly `size` bytes arrive."""
    digest, fd = hashlib.sha256(), os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)

    def write(chunk: bytes) -> None:
        write_all(fd, chunk)
        digest.update(chunk)

    try:
        async for chunk in chunks:
            await run_in_thread_shielded(write, chunk)
            size -= len(chunk)
        await run_in_thread_shielded(os.fdatasync, fd)
    finally:
        os.close(fd)
    if size:
        raise Unavailable("the connection closed before the upload was complete")
    return digest.hexdigest()


def _file_path(repository: Path, file: str) -> Path:
    kind, _, name = file.partition("/")
    return repository / kind / name[:2] / name if kind == "data" else repository / file


def _commit_upload(temp: Path, repository: Path, file: str) -> None:
    """Link the upload into the repository. Raises Forbidden if a different repository already exists there."""
    path = _file_path(repository, file)
    if file == CONFIG:
        for kind in RESTIC_FILE_TYPES[1:]:
            (repository / kind).mkdir(parents=True, exist_ok=True, mode=0o700)
    elif not path.parent.exists():
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        fsync_directory(path.parents[1])
    try:
        os.link(temp, path)
    except FileExistsError:
        if path.read_bytes() != temp.read_bytes():
            raise Forbidden(
                f"a different repository already exists at {repository}: choose another target name, or move that directory elsewhere"
            ) from None
    fsync_directory(path.parent)
