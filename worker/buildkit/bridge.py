"""BuildKit's service LLBBridge: what a client's frontend (buildx) calls while its build runs, over the one builder."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Iterable, Mapping
from contextlib import AsyncExitStack
from pathlib import Path

from msgspec.structs import replace

from common.errors import NotFound, ShoalError, Unsupported
from worker.build.base import Builder
from worker.buildkit.attributes import FRONTENDS, read
from worker.buildkit.definitions import IMAGE, NO_LLB, definition_of, place_of, with_inputs
from worker.buildkit.explain import AtLine, line_of
from worker.buildkit.grpc import Method, Refused
from worker.buildkit.jobs import Job, Jobs
from worker.buildkit.messages import (
    BridgeSolveRequest,
    BridgeSolveResponse,
    Capability,
    Definition,
    Empty,
    FileRange,
    Pong,
    ReadFileRequest,
    ReadFileResponse,
    Ref,
    Result,
    ReturnRequest,
    StatFileRequest,
    StatFileResponse,
    Typed,
    Worker,
)
from worker.buildkit.progress import Board
from worker.buildkit.protobuf import encode
from worker.buildkit.session import Sessions
from worker.buildkit.sources import Sources
from worker.buildkit.trees import read_file, stat_file

_PATH = "/moby.buildkit.v1.frontend.LLBBridge/"
_BUILD = "buildkit-controlapi-buildid"  # the header that names the build
# What clients ask for before they build; without "return" and "returnmap" they do not begin.
_FRONTEND_CAPS = (
    "solve.base",
    "solve.inlinereturn",
    "readfile",
    "statfile",
    "return",
    "returnmap",
    "proto.refarray",
    "reference.output",
    "importcaches",
    "frontend.caps",
    "gateway.solve.metadata",
    "gateway.solve.evaluate",
    "gateway.evaluate",
    "gateway.evaluate.typederror",
)
_LLB_CAPS = (
    *("source.local", "source.image", "exec.meta.base", "file.base", "meta.description", "constraints", "platform"),
    *("source.http", "source.git", "source.git.fullurl", "source.git.subdir", "source.git.httpauth"),
    *("source.git.knownsshhosts", "source.git.mountsshsock", "source.git.keepgitdir", "source.git.checksum"),
    *("source.git.skipsubmodules", "source.git.mtime"),
)
Headers = Mapping[str, str]


class Bridge:
    def __init__(self, builder: Builder, jobs: Jobs, sessions: Sessions, worker: Worker) -> None:
        self._builder = builder
        self._jobs = jobs
        self._sessions = sessions
        self._pong = encode(_pong(worker))  # once: it is long, and a build asks for it three times

    def methods(self) -> dict[str, Method]:
        return {
            f"{_PATH}Ping": Method(Empty, self._ping),
            f"{_PATH}Solve": Method(BridgeSolveRequest, self._solve),
            f"{_PATH}StatFile": Method(StatFileRequest, self._stat),
            f"{_PATH}ReadFile": Method(ReadFileRequest, self._read),
            f"{_PATH}Evaluate": Method(Empty, self._evaluate),
            f"{_PATH}Return": Method(ReturnRequest, self._return),
        }

    async def _ping(self, _: Headers, __: Empty) -> bytes:
        return self._pong

    async def _evaluate(self, _: Headers, __: Empty) -> Empty:
        """What is solved is built already."""
        return Empty()

    async def _solve(self, headers: Headers, request: BridgeSolveRequest) -> BridgeSolveResponse:
        job = await self._job(headers)
        if request.definition:
            return BridgeSolveResponse(result=Result(ref=Ref(id=await self._fetch(job, request.definition))))
        attrs = with_inputs(request.frontend_opt, request.frontend_inputs)
        image = await self.build(job, request.frontend, attrs, request.cache_imports)
        return BridgeSolveResponse(result=Result(ref=Ref(id=image, definition=definition_of(image))))

    async def _fetch(self, job: Job, definition: Definition) -> str:
        """Files that the client wants to look into before it builds. They stay until the job has ended."""
        place = place_of(definition)
        if place.address.startswith(IMAGE):
            raise Unsupported(NO_LLB)
        async with AsyncExitStack() as held, AsyncExitStack() as stack:
            work = await held.enter_async_context(self._builder.workspace())
            folder = await (await self._sources(job, work, stack)).fetch(place)
            if job.ended is None:
                job.held.push_async_exit(held.pop_all())
        ref = f"files-{len(job.trees)}"
        job.trees[ref] = folder
        return ref

    async def _stat(self, headers: Headers, request: StatFileRequest) -> StatFileResponse:
        tree = await self._tree(headers, request.ref)
        return StatFileResponse(stat=await asyncio.to_thread(stat_file, tree, request.path))

    async def _read(self, headers: Headers, request: ReadFileRequest) -> ReadFileResponse:
        tree, part = await self._tree(headers, request.ref), request.range or FileRange()
        return ReadFileResponse(data=await asyncio.to_thread(read_file, tree, request.path, part.offset, part.length))

    async def _tree(self, headers: Headers, ref: str) -> Path:
        if (found := (await self._job(headers)).trees.get(ref)) is None:
            raise Unsupported("files can be read of repositories and downloads only")
        return found

    async def _return(self, headers: Headers, request: ReturnRequest) -> Empty:
        """The client's frontend has ended: with what it built, with nothing, or with an error."""
        job = await self._job(headers)
        if job.returned.done():
            return Empty()
        if request.error:
            job.returned.set_exception(Refused(request.error.code, request.error.message, encode(request.error)))
            return Empty()
        image = request.result.ref.id if request.result and request.result.ref else ""
        if image and image not in job.images:
            raise NotFound(f"{image!r} is no result of this build")
        job.returned.set_result(image)
        return Empty()

    async def _job(self, headers: Headers) -> Job:
        return await self._jobs.get(headers.get(_BUILD, ""))

    async def build(self, job: Job, frontend: str, attrs: Mapping[str, str], imports: Iterable[Typed]) -> str:
        """Build what the attributes ask for and return the image's id. Raises ShoalError."""
        if frontend not in FRONTENDS:
            raise Unsupported(f"the frontend {frontend!r} is not supported: this engine's builder reads Dockerfiles")
        job.attrs = dict(attrs)
        wishes = read(attrs, imports)
        try:
            async with AsyncExitStack() as stack:
                work = await stack.enter_async_context(self._builder.workspace())
                sources = await self._sources(job, work, stack)
                request, context = await sources.load(wishes)
                request = replace(request, tags=job.tags)
                image = await self._builder.build(request, context, job.board, sources.session, sources.helpers)
        except ShoalError as error:
            raise _placed(error, job.board) from None
        job.images.add(image)
        return image

    async def _sources(self, job: Job, folder: Path, stack: AsyncExitStack) -> Sources:
        """What they fetch goes into `folder`; they can be used until `stack` is closed."""
        session = await self._sessions.get(job.request.session)
        helpers = await stack.enter_async_context(self._builder.helpers())

        async def kept(name: str) -> Path:
            return await stack.enter_async_context(self._builder.kept_folder(name))

        return Sources(session, folder, kept, job.board, helpers, shutil.disk_usage(folder).free)


def _pong(worker: Worker) -> Pong:
    return Pong(
        frontend=tuple(Capability(id=cap, enabled=True) for cap in _FRONTEND_CAPS),
        llb=tuple(Capability(id=cap, enabled=True) for cap in _LLB_CAPS),
        workers=(worker,),
    )


def _placed(error: ShoalError, board: Board) -> Exception:
    """The error with its place in the Dockerfile, where it has one."""
    line = line_of(error) or (board.failed.line if board.failed else 0)
    return AtLine(error, board.source, line) if board.source and line else error
