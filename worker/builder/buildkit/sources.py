"""Fetches a build's Dockerfile, context and named contexts from the locations that the client specifies."""

from __future__ import annotations

import asyncio
import hashlib
import posixpath
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from common.errors import InvalidArgument, Unsupported
from common.fs.dockerignore import IgnoreMatcher, parse_dockerignore
from common.fs.gitsource import parse_git_url
from worker.builder.base import BuildContext, BuildRequest, TransferProgress
from worker.builder.buildkit import filesync
from worker.builder.buildkit.attributes import BuildKitFrontendOptions
from worker.builder.buildkit.grpc import GrpcCallFailed
from worker.builder.buildkit.http2 import Http2StreamLost
from worker.builder.buildkit.llb import IMAGE_SCHEME, RemoteBuildSource
from worker.builder.buildkit.progress import BuildStatusBuffer
from worker.builder.buildkit.session import BuildSession
from worker.builder.buildkit.steps import make_build_step, track_build_step
from worker.builder.context_paths import referenced_context_paths, traverses_symlink
from worker.builder.contexts import fetch_remote_context, read_dockerfile, read_dockerignore, unpack_build_context
from worker.builder.file_workers import HelperProcessPool
from worker.builder.gitclone import clone_git_source
from worker.images.layout import translate_disk_full

_UPLOAD_URL_PREFIX = "http://buildkit-session"
_LOAD_CONTEXT_STEP = "[internal] load build context"
_DOCKERIGNORE = ".dockerignore"


@dataclass(eq=False)
class BuildSourceFetcher:
    """Fetches one build's sources into its private `work_dir`, or into the directories that `persistent_dir` provides by name."""

    session: BuildSession
    work_dir: Path
    persistent_dir: Callable[[str], Awaitable[Path]]
    progress: BuildStatusBuffer
    helpers: HelperProcessPool
    max_unpacked_size: int  # maximum unpacked size of an archive, in bytes

    async def load(self, options: BuildKitFrontendOptions) -> tuple[BuildRequest, BuildContext]:
        """Return the request, completed with its Dockerfile and named contexts, and the main context. Raises ShoalError."""
        text, ignore = None, None
        if options.dockerfile_from:
            dockerfile_dir = await self._sync_dockerfile(options)
            text = read_dockerfile(dockerfile_dir, options.filename)
            ignore = read_dockerignore(dockerfile_dir, f"{options.filename}{_DOCKERIGNORE}")
        if options.context:
            directory, bare = await self._fetch_remote_context(options.context)
            context = BuildContext(directory=directory)
            text = text if text is not None else bare or read_dockerfile(directory, options.filename)
        else:
            context = await self._sync_context(
                options.context_name, ignore, None if text is None else referenced_context_paths(text)
            )
        if text is None:
            text = read_dockerfile(context.directory, options.filename)
        self.progress.set_dockerfile(options.filename, text)
        contexts = {name: await self._resolve_named_context(name, source) for name, source in options.contexts.items()}
        request = replace(options.request, dockerfile=text, dockerfile_name=options.filename, contexts=contexts)
        return request, context

    async def fetch(self, source: RemoteBuildSource) -> Path:
        if source.name:
            return await self._download(source)
        directory, dockerfile = await self._fetch_remote_context(source.address)
        if dockerfile is not None:
            raise InvalidArgument(f"{source.address} is not a tar archive")
        return directory

    async def _download(self, source: RemoteBuildSource) -> Path:
        directory = self._create_dir("download")
        async with self._transfer_step(f"[internal] load {source.address}", "context") as advance:
            with translate_disk_full("the download"), (directory / posixpath.basename(source.name)).open("xb") as file:
                async for chunk in _count_bytes(fetch_remote_context(source.address), advance):
                    file.write(chunk)
        return directory

    async def _sync_dockerfile(self, options: BuildKitFrontendOptions) -> Path:
        directory = self._create_dir("dockerfile")
        async with self._transfer_step(
            f"[internal] load build definition from {options.filename}", "dockerfile"
        ) as advance:
            names = (options.filename, f"{options.filename}{_DOCKERIGNORE}", options.filename.lower())
            return (
                await self._sync_from_client(options.dockerfile_from, directory, only=names, on_bytes=advance)
            ).directory

    async def _sync_context(self, name: str, ignore: str | None, paths: tuple[str, ...] | None) -> BuildContext:
        """Sync the main context from the client. `paths` are all the paths that the Dockerfile reads, if known.
        `ignore` is the text of the Dockerfile-specific .dockerignore, which takes precedence over the context's.
        """
        if ignore is None:
            async with self._transfer_step(f"[internal] load {_DOCKERIGNORE}", "context") as advance:
                synced = await self._sync_from_client(
                    name, self._create_dir("ignore"), only=(_DOCKERIGNORE,), on_bytes=advance
                )
            ignore = read_dockerignore(synced.directory)
        exclude, lock, fetched = _ignore_patterns(ignore), asyncio.Lock(), list[BuildContext]()

        async def sync_all(step: str = "[internal] load full build context") -> BuildContext:
            async with lock:
                if not fetched:
                    async with self._transfer_step(step, "context") as advance:
                        fetched.append(
                            await self._sync_from_client(
                                name, await self._mirror_dir(name), exclude=exclude, on_bytes=advance
                            )
                        )
            return fetched[0]

        if paths is None:
            return await sync_all(_LOAD_CONTEXT_STEP)
        if not paths:
            return BuildContext(directory=self._create_dir("nothing"), fetch_full=sync_all)
        directory = await self._mirror_dir(f"{' '.join(paths)} in {name}")
        async with self._transfer_step(_LOAD_CONTEXT_STEP, "context") as advance:
            subset = await self._sync_from_client(name, directory, only=paths, exclude=exclude, on_bytes=advance)
        return (
            await sync_all()
            if await asyncio.to_thread(traverses_symlink, subset.directory, paths)
            else replace(subset, fetch_full=sync_all)
        )

    async def _fetch_remote_context(self, address: str) -> tuple[Path, str | None]:
        """Fetch a remote context. Return its directory, and the Dockerfile's text if the URL points to a bare Dockerfile."""
        directory = self._create_dir("context")
        async with self._transfer_step(f"[internal] load remote build context {address}", "context") as advance:
            if source := parse_git_url(address):
                return await clone_git_source(source, directory, self.session), None
            uploaded = address.startswith(_UPLOAD_URL_PREFIX)
            body = (
                self.session.read_upload(address.removeprefix(_UPLOAD_URL_PREFIX))
                if uploaded
                else fetch_remote_context(address)
            )
            return directory, await unpack_build_context(
                _count_bytes(body, advance), directory, self.helpers, self.max_unpacked_size
            )

    async def _resolve_named_context(self, name: str, source: str) -> BuildContext | str:
        """Resolve a `--build-context`: a client directory, a git repository or an image."""
        if source.startswith(IMAGE_SCHEME):
            return source.removeprefix(IMAGE_SCHEME)
        if repository := parse_git_url(source):
            async with self._transfer_step(f"[context {name}] load {source}", name):
                return BuildContext(
                    directory=await clone_git_source(repository, self._create_dir(f"named-{name}"), self.session)
                )
        kind, _, dir_name = source.partition(":")
        if kind != "local":
            raise Unsupported(
                f"unsupported source {source!r} for build context {name!r}: use a directory, a git repository or docker-image://NAME"
            )
        async with self._transfer_step(f"[context {name}] load from client", name) as advance:
            ignore_dir, mirror = self._create_dir(f"ignore-{dir_name}"), await self._mirror_dir(dir_name)
            synced = await self._sync_from_client(dir_name, ignore_dir, only=(_DOCKERIGNORE,), on_bytes=advance)
            return await self._sync_from_client(
                dir_name, mirror, exclude=_ignore_patterns(read_dockerignore(synced.directory)), on_bytes=advance
            )

    async def _sync_from_client(self, name: str, directory: Path, **options: object) -> BuildContext:
        try:
            return await filesync.mirror_client_directory(
                self.session.grpc_client,
                name,
                directory,
                self.helpers,
                **options,  # type: ignore[arg-type]
            )
        except (GrpcCallFailed, Http2StreamLost) as error:
            raise InvalidArgument(f"failed to transfer files from the client: {error}") from None

    async def _mirror_dir(self, name: str) -> Path:
        """Return the mirror directory for a client directory. It persists across builds if the client has a shared key."""
        shared = self.session.shared_key
        return await self.persistent_dir(f"{name} of {shared}") if shared else self._create_dir(f"files-{name}")

    def _create_dir(self, name: str) -> Path:
        """Create a directory. Its name is a hash, so that client input never becomes a path."""
        directory = self.work_dir / hashlib.sha256(name.encode()).hexdigest()[:12]
        directory.mkdir()
        return directory

    @asynccontextmanager
    async def _transfer_step(self, text: str, label: str) -> AsyncIterator[Callable[[int], None]]:
        """Report a step during the block, and yield a callback that counts transferred bytes."""
        step, total = make_build_step(text), 0

        def advance(count: int) -> None:
            nonlocal total
            total += count
            self.progress(TransferProgress(step=step, name=f"{label}:", status="transferring", current=total))

        async with track_build_step(self.progress, step):
            yield advance


def _ignore_patterns(text: str | None) -> tuple[str, ...]:
    """Parse a .dockerignore. Raises InvalidArgument for a bad pattern, which would make the client disconnect."""
    lines = parse_dockerignore(text or "")
    IgnoreMatcher(lines)
    return lines


async def _count_bytes(body: AsyncIterator[bytes], advance: Callable[[int], None]) -> AsyncIterator[bytes]:
    async for chunk in body:
        advance(len(chunk))
        yield chunk
