"""Fetches a build's Dockerfile, context and named contexts from the locations that the client specifies."""

from __future__ import annotations

import asyncio
import hashlib
import posixpath
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from msgspec.structs import replace

from common.errors import InvalidArgument, Unsupported
from common.fs.dockerignore import IgnoreMatcher, parse_dockerignore
from common.fs.gitsource import parse_git
from worker.builder.base import BuildContext, BuildRequest, Transfer
from worker.builder.buildkit import filesync
from worker.builder.buildkit.attributes import FrontendOptions
from worker.builder.buildkit.grpc import CallFailed
from worker.builder.buildkit.http2 import StreamLost
from worker.builder.buildkit.llb import IMAGE_SCHEME, RemoteSource
from worker.builder.buildkit.progress import StatusBuffer
from worker.builder.buildkit.session import BuildSession
from worker.builder.buildkit.steps import make_step, report_step
from worker.builder.context_paths import referenced_paths, traverses_symlink
from worker.builder.contexts import fetch_remote, read_dockerfile, read_dockerignore, unpack_context
from worker.builder.file_workers import HelperPool
from worker.builder.gitclone import clone_source
from worker.images.layout import translate_disk_full

_UPLOAD_URL_PREFIX = "http://buildkit-session"
_LOAD_CONTEXT_STEP = "[internal] load build context"
_DOCKERIGNORE = ".dockerignore"


class SourceFetcher:
    """Fetches one build's sources into its private `folder`, or into the persistent directories that `kept` provides by name."""

    def __init__(
        self,
        session: BuildSession,
        folder: Path,
        kept: Callable[[str], Awaitable[Path]],
        board: StatusBuffer,
        helpers: HelperPool,
        room: int,
    ) -> None:
        """Create a fetcher. `room` limits the unpacked size of an archive, in bytes."""
        self._persistent_dir = kept
        self.session = session
        self._work_dir = folder
        self._progress = board
        self.helpers = helpers
        self._max_unpacked_size = room

    async def load(self, wishes: FrontendOptions) -> tuple[BuildRequest, BuildContext]:
        """Return the request, completed with its Dockerfile and named contexts, and the main context. Raises ShoalError."""
        text, ignore = None, None
        if wishes.dockerfile_from:
            beside = await self._sync_dockerfile(wishes)
            text = read_dockerfile(beside, wishes.filename)
            ignore = read_dockerignore(beside, f"{wishes.filename}{_DOCKERIGNORE}")
        if wishes.context:
            folder, lone = await self._fetch_remote_context(wishes.context)
            context = BuildContext(folder=folder)
            text = text if text is not None else lone or read_dockerfile(folder, wishes.filename)
        else:
            context = await self._sync_context(
                wishes.context_name, ignore, None if text is None else referenced_paths(text)
            )
        if text is None:
            text = read_dockerfile(context.folder, wishes.filename)
        self._progress.set_dockerfile(wishes.filename, text)
        contexts = {name: await self._resolve_named_context(name, source) for name, source in wishes.contexts.items()}
        request = replace(wishes.request, dockerfile=text, dockerfile_name=wishes.filename, contexts=contexts)
        return request, context

    async def fetch(self, place: RemoteSource) -> Path:
        """Fetch a remote source and return its directory. Raises ShoalError."""
        if place.name:
            return await self._download(place)
        folder, lone = await self._fetch_remote_context(place.address)
        if lone is not None:
            raise InvalidArgument(f"{place.address} is no archive")
        return folder

    async def _download(self, place: RemoteSource) -> Path:
        folder = self._create_dir("download")
        async with self._transfer_step(f"[internal] load {place.address}", "context") as advance:
            with translate_disk_full("the download"), (folder / posixpath.basename(place.name)).open("xb") as file:
                async for chunk in _count_bytes(fetch_remote(place.address), advance):
                    file.write(chunk)
        return folder

    async def _sync_dockerfile(self, wishes: FrontendOptions) -> Path:
        folder = self._create_dir("dockerfile")
        async with self._transfer_step(
            f"[internal] load build definition from {wishes.filename}", "dockerfile"
        ) as advance:
            wanted = (wishes.filename, f"{wishes.filename}{_DOCKERIGNORE}", wishes.filename.lower())
            return (await self._sync_from_client(wishes.dockerfile_from, folder, only=wanted, advance=advance)).folder

    async def _sync_context(self, name: str, ignore: str | None, paths: tuple[str, ...] | None) -> BuildContext:
        """Sync the main context from the client.

        `ignore` is the text of the Dockerfile-specific .dockerignore, which takes precedence over the context's. `paths` are all
        the paths that the Dockerfile reads, if known.
        """
        if ignore is None:
            async with self._transfer_step(f"[internal] load {_DOCKERIGNORE}", "context") as advance:
                found = await self._sync_from_client(
                    name, self._create_dir("ignore"), only=(_DOCKERIGNORE,), advance=advance
                )
            ignore = read_dockerignore(found.folder)
        exclude, turn, fetched = _ignore_patterns(ignore), asyncio.Lock(), list[BuildContext]()

        async def sync_all(step: str = "[internal] load the whole build context") -> BuildContext:
            async with turn:
                if not fetched:
                    async with self._transfer_step(step, "context") as advance:
                        fetched.append(
                            await self._sync_from_client(
                                name, await self._mirror_dir(name), exclude=exclude, advance=advance
                            )
                        )
            return fetched[0]

        if paths is None:
            return await sync_all(_LOAD_CONTEXT_STEP)
        if not paths:
            return BuildContext(folder=self._create_dir("nothing"), whole=sync_all)
        folder = await self._mirror_dir(f"{' '.join(paths)} in {name}")
        async with self._transfer_step(_LOAD_CONTEXT_STEP, "context") as advance:
            part = await self._sync_from_client(name, folder, only=paths, exclude=exclude, advance=advance)
        return (
            await sync_all()
            if await asyncio.to_thread(traverses_symlink, part.folder, paths)
            else replace(part, whole=sync_all)
        )

    async def _fetch_remote_context(self, address: str) -> tuple[Path, str | None]:
        """Fetch a remote context. Return its directory, and the Dockerfile's text if the URL points to a bare Dockerfile."""
        folder = self._create_dir("context")
        async with self._transfer_step(f"[internal] load remote build context {address}", "context") as advance:
            if source := parse_git(address):
                return await clone_source(source, folder, self.session), None
            uploaded = address.startswith(_UPLOAD_URL_PREFIX)
            body = (
                self.session.read_upload(address.removeprefix(_UPLOAD_URL_PREFIX))
                if uploaded
                else fetch_remote(address)
            )
            return folder, await unpack_context(
                _count_bytes(body, advance), folder, self.helpers, self._max_unpacked_size
            )

    async def _resolve_named_context(self, name: str, source: str) -> BuildContext | str:
        """Resolve a `--build-context`: a client directory, a git repository or an image."""
        if source.startswith(IMAGE_SCHEME):
            return source.removeprefix(IMAGE_SCHEME)
        if repository := parse_git(source):
            async with self._transfer_step(f"[context {name}] load {source}", name):
                return BuildContext(
                    folder=await clone_source(repository, self._create_dir(f"named-{name}"), self.session)
                )
        kind, _, place = source.partition(":")
        if kind != "local":
            raise Unsupported(
                f"the build context {name!r} at {source!r} is not supported: give a folder, a git repository or docker-image://NAME"
            )
        async with self._transfer_step(f"[context {name}] load from client", name) as advance:
            ignored, folder = self._create_dir(f"ignore-{place}"), await self._mirror_dir(place)
            found = await self._sync_from_client(place, ignored, only=(_DOCKERIGNORE,), advance=advance)
            return await self._sync_from_client(
                place, folder, exclude=_ignore_patterns(read_dockerignore(found.folder)), advance=advance
            )

    async def _sync_from_client(self, name: str, folder: Path, **how: object) -> BuildContext:
        try:
            return await filesync.sync_directory(self.session.grpc_client, name, folder, self.helpers, **how)  # type: ignore[arg-type]
        except (CallFailed, StreamLost) as error:
            raise InvalidArgument(f"the client's files cannot be had: {error}") from None

    async def _mirror_dir(self, name: str) -> Path:
        """Return the mirror directory for a client directory. It persists across builds if the client has a shared key."""
        shared = self.session.shared_key
        return await self._persistent_dir(f"{name} of {shared}") if shared else self._create_dir(f"files-{name}")

    def _create_dir(self, name: str) -> Path:
        """Create a directory. Its name is a hash, so that client input never becomes a path."""
        folder = self._work_dir / hashlib.sha256(name.encode()).hexdigest()[:12]
        folder.mkdir()
        return folder

    @asynccontextmanager
    async def _transfer_step(self, text: str, what: str) -> AsyncIterator[Callable[[int], None]]:
        """Report a step during the block, and yield a callback that counts transferred bytes."""
        step, total = make_step(text), 0

        def advance(count: int) -> None:
            nonlocal total
            total += count
            self._progress(Transfer(step=step, name=f"{what}:", status="transferring", current=total))

        async with report_step(self._progress, step):
            yield advance


def _ignore_patterns(text: str | None) -> tuple[str, ...]:
    """Return the patterns of a .dockerignore. Raises InvalidArgument for invalid ones, on which a client would just disconnect."""
    lines = parse_dockerignore(text or "")
    IgnoreMatcher(lines)
    return lines


async def _count_bytes(body: AsyncIterator[bytes], advance: Callable[[int], None]) -> AsyncIterator[bytes]:
    async for chunk in body:
        advance(len(chunk))
        yield chunk
