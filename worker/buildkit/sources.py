"""A build's sources, fetched from where its client says they are: the Dockerfile, the context, further contexts."""

from __future__ import annotations

import asyncio
import hashlib
import posixpath
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from msgspec.structs import replace

from common.dockerignore import Ignore, read_lines
from common.errors import InvalidArgument, Unsupported
from common.gitsource import parse_git
from worker.build.base import BuildContext, BuildRequest, Transfer
from worker.build.contexts import fetch_remote, read_dockerfile, read_ignore, unpack
from worker.build.gitclone import clone
from worker.build.helpers import Helpers
from worker.build.reach import has_links, reach
from worker.buildkit import files
from worker.buildkit.attributes import Wishes
from worker.buildkit.definitions import IMAGE, Place
from worker.buildkit.grpc import CallFailed
from worker.buildkit.http2 import StreamLost
from worker.buildkit.progress import Board
from worker.buildkit.session import BuildSession
from worker.buildkit.steps import step_of, told
from worker.images.layout import disk_errors

_UPLOAD = "http://buildkit-session"
_CONTEXT = "[internal] load build context"
_IGNORE = ".dockerignore"


class Sources:
    """Of one build, put below `folder`, which is the build's own, or into folders that `kept` gives by name."""

    def __init__(
        self,
        session: BuildSession,
        folder: Path,
        kept: Callable[[str], Awaitable[Path]],
        board: Board,
        helpers: Helpers,
        room: int,
    ) -> None:
        """`room`: bytes that an archive may unpack to."""
        self._kept = kept
        self.session = session
        self._folder = folder
        self._board = board
        self.helpers = helpers
        self._room = room

    async def load(self, wishes: Wishes) -> tuple[BuildRequest, BuildContext]:
        """The request with its Dockerfile and contexts. Raises ShoalError."""
        text, ignore = None, None
        if wishes.dockerfile_from:
            beside = await self._dockerfile(wishes)
            text = read_dockerfile(beside, wishes.filename)
            ignore = read_ignore(beside, f"{wishes.filename}{_IGNORE}")
        if wishes.context:
            folder, lone = await self._remote(wishes.context)
            context = BuildContext(folder=folder)
            text = text if text is not None else lone or read_dockerfile(folder, wishes.filename)
        else:
            context = await self._context(wishes.context_name, ignore, None if text is None else reach(text))
        if text is None:
            text = read_dockerfile(context.folder, wishes.filename)
        self._board.read(wishes.filename, text)
        contexts = {name: await self._further(name, source) for name, source in wishes.contexts.items()}
        request = replace(wishes.request, dockerfile=text, dockerfile_name=wishes.filename, contexts=contexts)
        return request, context

    async def fetch(self, place: Place) -> Path:
        """The folder with a place's files. Raises ShoalError."""
        if place.name:
            return await self._download(place)
        folder, lone = await self._remote(place.address)
        if lone is not None:
            raise InvalidArgument(f"{place.address} is no archive")
        return folder

    async def _download(self, place: Place) -> Path:
        folder = self._made("download")
        async with self._step(f"[internal] load {place.address}", "context") as advance:
            with disk_errors("the download"), (folder / posixpath.basename(place.name)).open("xb") as file:
                async for chunk in _counted(fetch_remote(place.address), advance):
                    file.write(chunk)
        return folder

    async def _dockerfile(self, wishes: Wishes) -> Path:
        folder = self._made("dockerfile")
        async with self._step(f"[internal] load build definition from {wishes.filename}", "dockerfile") as advance:
            wanted = (wishes.filename, f"{wishes.filename}{_IGNORE}", wishes.filename.lower())
            return (await self._fetch(wishes.dockerfile_from, folder, only=wanted, advance=advance)).folder

    async def _context(self, name: str, ignore: str | None, paths: tuple[str, ...] | None) -> BuildContext:
        """`ignore`: the text of the Dockerfile's own .dockerignore, which goes before the context's. `paths`: all that the Dockerfile
        reads, where that is known."""
        if ignore is None:
            async with self._step(f"[internal] load {_IGNORE}", "context") as advance:
                found = await self._fetch(name, self._made("ignore"), only=(_IGNORE,), advance=advance)
            ignore = read_ignore(found.folder)
        exclude, turn, fetched = _patterns(ignore), asyncio.Lock(), list[BuildContext]()

        async def whole(step: str = "[internal] load the whole build context") -> BuildContext:
            async with turn:
                if not fetched:
                    async with self._step(step, "context") as advance:
                        fetched.append(
                            await self._fetch(name, await self._updated(name), exclude=exclude, advance=advance)
                        )
            return fetched[0]

        if paths is None:
            return await whole(_CONTEXT)
        if not paths:
            return BuildContext(folder=self._made("nothing"), whole=whole)
        folder = await self._updated(f"{' '.join(paths)} in {name}")
        async with self._step(_CONTEXT, "context") as advance:
            part = await self._fetch(name, folder, only=paths, exclude=exclude, advance=advance)
        return await whole() if await asyncio.to_thread(has_links, part.folder, paths) else replace(part, whole=whole)

    async def _remote(self, address: str) -> tuple[Path, str | None]:
        """The context's folder; and the Dockerfile, where the address has nothing else."""
        folder = self._made("context")
        async with self._step(f"[internal] load remote build context {address}", "context") as advance:
            if source := parse_git(address):
                return await clone(source, folder, self.session), None
            uploaded = address.startswith(_UPLOAD)
            body = self.session.upload(address.removeprefix(_UPLOAD)) if uploaded else fetch_remote(address)
            return folder, await unpack(_counted(body, advance), folder, self.helpers, self._room)

    async def _further(self, name: str, source: str) -> BuildContext | str:
        """A context of `--build-context`: the client's directory, a repository, or an image."""
        if source.startswith(IMAGE):
            return source.removeprefix(IMAGE)
        if repository := parse_git(source):
            async with self._step(f"[context {name}] load {source}", name):
                return BuildContext(folder=await clone(repository, self._made(f"named-{name}"), self.session))
        kind, _, place = source.partition(":")
        if kind != "local":
            raise Unsupported(
                f"the build context {name!r} at {source!r} is not supported: give a folder, a git repository or docker-image://NAME"
            )
        async with self._step(f"[context {name}] load from client", name) as advance:
            ignored, folder = self._made(f"ignore-{place}"), await self._updated(place)
            found = await self._fetch(place, ignored, only=(_IGNORE,), advance=advance)
            return await self._fetch(place, folder, exclude=_patterns(read_ignore(found.folder)), advance=advance)

    async def _fetch(self, name: str, folder: Path, **how: object) -> BuildContext:
        try:
            return await files.fetch(self.session.caller, name, folder, self.helpers, **how)  # type: ignore[arg-type]
        except (CallFailed, StreamLost) as error:
            raise InvalidArgument(f"the client's files cannot be had: {error}") from None

    async def _updated(self, name: str) -> Path:
        """The folder for a client's directory: with what it had last time, where the client names its directories."""
        shared = self.session.shared_key
        return await self._kept(f"{name} of {shared}") if shared else self._made(f"files-{name}")

    def _made(self, name: str) -> Path:
        """A new folder, named so that no client's word is a path here."""
        folder = self._folder / hashlib.sha256(name.encode()).hexdigest()[:12]
        folder.mkdir()
        return folder

    @asynccontextmanager
    async def _step(self, text: str, what: str) -> AsyncIterator[Callable[[int], None]]:
        """Tell of a piece of work; gives what is to be called with each piece's bytes."""
        step, total = step_of(text), 0

        def advance(count: int) -> None:
            nonlocal total
            total += count
            self._board(Transfer(step=step, name=f"{what}:", status="transferring", current=total))

        async with told(self._board, step):
            yield advance


def _patterns(text: str | None) -> tuple[str, ...]:
    """Of a .dockerignore. Raises InvalidArgument: a client only hangs up on those that are none."""
    lines = read_lines(text or "")
    Ignore(lines)
    return lines


async def _counted(body: AsyncIterator[bytes], advance: Callable[[int], None]) -> AsyncIterator[bytes]:
    async for chunk in body:
        advance(len(chunk))
        yield chunk
