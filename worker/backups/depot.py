"""Repositories of restic that this node keeps on its disk, for all nodes of the cluster to save volumes there: endpoints of the peer port.

    backups/repositories/<target>/      as restic has them: it can read one without Shoal

Nobody changes a file: its name says what is in it. Only the node that looks after a repository removes any, but for locks. So who gets into
another node can make backups, and take none away. What that node has just removed, no other one brings back: it may have been on its way.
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

from common import http
from common.durable import private_folder, sync_folder, write_all
from common.errors import Forbidden, InvalidArgument, NotFound, Unavailable
from common.identity.tls import Peer
from common.ids import hex_id
from common.model import Target
from common.within import within
from worker.copies.steps import check_space
from worker.images.layout import disk_errors
from worker.node.locks import Locks
from worker.sharing.part import to_its_end
from worker.sharing.server import PeerRoute

PATH = "/shoal/v1/repositories/"
KINDS = ("config", "keys", "data", "index", "snapshots", "locks")  # each needs nothing but what comes before it
CONFIG, SNAPSHOTS, LOCKS = "config", "snapshots", "locks"
FILE = "{file:config|(?:data|index|keys|locks|snapshots)/[0-9a-f]{64}}"
LIST = "{kind:data|index|keys|locks|snapshots}/"
_NAME = re.compile("[0-9a-f]{64}")
_TOLD = 5.0  # seconds in which the managers tell this node of a new target
_REMEMBERED = 3600.0  # seconds for which it is known what was removed: no file is on its way for so long


class Stored(msgspec.Struct, frozen=True):
    """A file of a repository, as restic's REST protocol lists it."""

    name: str
    size: int


class Depot:
    """`node_id`: this node's own at present. `arrived` is set when there is a new snapshot."""

    def __init__(self, folder: Path, node_id: Callable[[], str]) -> None:
        self.arrived = asyncio.Event()
        self._folder = folder / "repositories"
        self._arriving = self._folder / ".arriving"
        self._node_id = node_id
        self._targets: Mapping[str, Target] = {}
        self._told = asyncio.Event()
        self._removed = OrderedDict[Path, float]()  # and when, the oldest first
        self._locks = Locks()  # of files that come or go
        shutil.rmtree(self._arriving, ignore_errors=True)

    def want(self, targets: Mapping[str, Target]) -> None:
        """All targets that the managers tell this node of, by name."""
        own = self._node_id()
        self._targets = {name: one for name, one in targets.items() if own in [place.node_id for place in one.places]}
        self._told.set()

    def routes(self) -> Sequence[PeerRoute]:
        repository = PATH + "{target}/"
        return (
            PeerRoute("GET", repository + LIST, self._list),
            PeerRoute("GET", repository + FILE, self._give),
            PeerRoute("HEAD", repository + FILE, self._give),
            PeerRoute("POST", repository + FILE, self._take),
            PeerRoute("DELETE", repository + FILE, self._remove),
        )

    async def _target(self, request: web.Request) -> Target:
        """Raises Unavailable."""
        name = request.match_info["target"]
        if name not in self._targets:
            self._told.clear()
            await within(_TOLD, self._told)
        if name not in self._targets:
            raise Unavailable(
                f"the managers have not told this node to keep backups of target {name}", ("target", name)
            )
        return self._targets[name]

    async def _repository(self, request: web.Request) -> Path:
        return self._folder / (await self._target(request)).name

    async def _list(self, request: web.Request, _: Peer) -> web.Response:
        folder = await self._repository(request) / request.match_info["kind"]
        return http.answer(await asyncio.to_thread(lambda: [*_files(folder)]))

    async def _give(self, request: web.Request, _: Peer) -> web.StreamResponse:
        place = _place(await self._repository(request), request.match_info["file"])
        if not place.is_file():
            raise NotFound(f"this node has no {request.match_info['file']} of target {request.match_info['target']}")
        return web.FileResponse(place)

    async def _take(self, request: web.Request, peer: Peer) -> web.Response:
        """On the disk when this returns."""
        target, file = await self._target(request), request.match_info["file"]
        repository = self._folder / target.name
        if request.content_length is None:
            raise InvalidArgument("the length of the body is missing")
        private_folder(self._arriving)
        check_space(self._folder, request.content_length, "a backup")
        aside = self._arriving / hex_id()
        try:
            with disk_errors("a backup"):
                digest = await _receive(aside, request.content_length, request.content.iter_any())
                if file != CONFIG and not file.endswith(digest):
                    raise InvalidArgument(f"{file} was damaged on its way")
                async with self._locks[file]:
                    if peer.node_id == target.places[0].node_id or _place(repository, file) not in self._removed:
                        await to_its_end(_keep, aside, repository, file)
        finally:
            aside.unlink(missing_ok=True)
        if file.startswith(SNAPSHOTS):
            self.arrived.set()
        return http.empty(200)

    async def _remove(self, request: web.Request, peer: Peer) -> web.Response:
        target, file = await self._target(request), request.match_info["file"]
        if not file.startswith(LOCKS) and peer.node_id != target.places[0].node_id:
            raise Forbidden(f"node {peer.node_id} cannot remove backups here", ("node", peer.node_id))
        place = _place(self._folder / target.name, file)
        async with self._locks[file]:
            if file != CONFIG and not file.startswith(LOCKS):
                self._remember(place)
            try:
                place.unlink()
            except FileNotFoundError:
                raise NotFound(f"{file} is gone already") from None
        return http.empty(200)

    def _remember(self, place: Path) -> None:
        self._removed[place] = now = time.monotonic()
        self._removed.move_to_end(place)
        while next(iter(self._removed.values())) < now - _REMEMBERED:
            self._removed.popitem(last=False)


def _files(folder: Path) -> Iterator[Stored]:
    with suppress(FileNotFoundError), os.scandir(folder) as entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                yield from _files(Path(entry.path))
            elif _NAME.fullmatch(entry.name):
                yield Stored(entry.name, entry.stat(follow_symlinks=False).st_size)


async def _receive(path: Path, size: int, chunks: AsyncIterator[bytes]) -> str:
    """The digest of what came. Raises Unavailable where it is not `size` bytes."""
    found, file = hashlib.sha256(), os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)

    def write(chunk: bytes) -> None:
        write_all(file, chunk)
        found.update(chunk)

    try:
        async for chunk in chunks:
            await to_its_end(write, chunk)
            size -= len(chunk)
        await to_its_end(os.fdatasync, file)
    finally:
        os.close(file)
    if size:
        raise Unavailable("the connection broke off")
    return found.hexdigest()


def _place(repository: Path, file: str) -> Path:
    kind, _, name = file.partition("/")
    return repository / kind / name[:2] / name if kind == "data" else repository / file


def _keep(aside: Path, repository: Path, file: str) -> None:
    """Give it its name. Raises Forbidden where another repository has begun there."""
    place = _place(repository, file)
    if file == CONFIG:
        for kind in KINDS[1:]:
            (repository / kind).mkdir(parents=True, exist_ok=True, mode=0o700)
    elif not place.parent.exists():
        place.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        sync_folder(place.parents[1])
    try:
        os.link(aside, place)
    except FileExistsError:
        if place.read_bytes() != aside.read_bytes():
            raise Forbidden(
                f"another repository is at {repository}: remove that folder, or choose another name"
            ) from None
    sync_folder(place.parent)
