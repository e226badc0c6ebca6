"""Implements BuildKit's LLBBridge service, which a client-side frontend (buildx) calls during its build."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Iterable, Mapping
from contextlib import AsyncExitStack
from pathlib import Path

from msgspec.structs import replace

from common.errors import NotFound, ShoalError, Unsupported
from worker.builder.base import BuildConfinement, ConfineBuild, ImageBuilder
from worker.builder.buildkit.attributes import FRONTENDS, parse_frontend_attrs
from worker.builder.buildkit.errors import DockerfileStatusError, line_number_of_parse_error
from worker.builder.buildkit.file_access import read_file, stat_file
from worker.builder.buildkit.grpc import GrpcMethod, GrpcStatusError
from worker.builder.buildkit.jobs import BuildJob, BuildJobs
from worker.builder.buildkit.llb import (
    IMAGE_SCHEME,
    LLB_UNSUPPORTED,
    llb_definition_for_image,
    parse_llb_definition,
    resolve_frontend_inputs,
)
from worker.builder.buildkit.messages import (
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
    TypedAttrs,
    Worker,
)
from worker.builder.buildkit.progress import BuildStatusBuffer
from worker.builder.buildkit.protobuf import encode_protobuf
from worker.builder.buildkit.session import BuildSessions
from worker.builder.buildkit.sources import BuildSourceFetcher

_SERVICE_PATH = "/moby.buildkit.v1.frontend.LLBBridge/"
_BUILD_ID_HEADER = "buildkit-controlapi-buildid"
# Capabilities that clients check before building. They refuse to start without "return" and "returnmap".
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


class LLBBridgeService:
    def __init__(
        self, builder: ImageBuilder, jobs: BuildJobs, sessions: BuildSessions, worker: Worker, confine: ConfineBuild
    ) -> None:
        self._builder = builder
        self._confine = confine
        self._jobs = jobs
        self._sessions = sessions
        # encoded once: it is large, and each build requests it three times
        self._pong = encode_protobuf(_ping_response(worker))

    def methods(self) -> dict[str, GrpcMethod]:
        return {
            f"{_SERVICE_PATH}Ping": GrpcMethod(Empty, self._ping),
            f"{_SERVICE_PATH}Solve": GrpcMethod(BridgeSolveRequest, self._solve),
            f"{_SERVICE_PATH}StatFile": GrpcMethod(StatFileRequest, self._stat_file),
            f"{_SERVICE_PATH}ReadFile": GrpcMethod(ReadFileRequest, self._read_file),
            f"{_SERVICE_PATH}Evaluate": GrpcMethod(Empty, self._evaluate),
            f"{_SERVICE_PATH}Return": GrpcMethod(ReturnRequest, self._return),
        }

    async def _ping(self, _: Headers, __: Empty) -> bytes:
        return self._pong

    async def _evaluate(self, _: Headers, __: Empty) -> Empty:
        """Do nothing, since Solve has already built the result."""
        return Empty()

    async def _solve(self, headers: Headers, request: BridgeSolveRequest) -> BridgeSolveResponse:
        job = await self._get_job(headers)
        if request.definition:
            return BridgeSolveResponse(result=Result(ref=Ref(id=await self._fetch(job, request.definition))))
        attrs = resolve_frontend_inputs(request.frontend_opt, request.frontend_inputs)
        image = await self.build(job, request.frontend, attrs, request.cache_imports)
        return BridgeSolveResponse(result=Result(ref=Ref(id=image, definition=llb_definition_for_image(image))))

    async def _fetch(self, job: BuildJob, definition: Definition) -> str:
        """Fetch files that the client inspects before building, and return their ref. They are kept until the job ends."""
        source = parse_llb_definition(definition)
        if source.address.startswith(IMAGE_SCHEME):
            raise Unsupported(LLB_UNSUPPORTED)
        async with AsyncExitStack() as resources, AsyncExitStack() as stack:
            workspace = await resources.enter_async_context(self._builder.workspace())
            sources = await self._open_sources(job, workspace, stack)
            async with self._builder.guard_resources():
                directory = await sources.fetch(source)
            if job.ended_at is None:
                job.resources.push_async_exit(resources.pop_all())
        ref = f"files-{len(job.fetched_dirs)}"
        job.fetched_dirs[ref] = directory
        return ref

    async def _stat_file(self, headers: Headers, request: StatFileRequest) -> StatFileResponse:
        tree = await self._find_tree(headers, request.ref)
        return StatFileResponse(stat=await asyncio.to_thread(stat_file, tree, request.path))

    async def _read_file(self, headers: Headers, request: ReadFileRequest) -> ReadFileResponse:
        tree, span = await self._find_tree(headers, request.ref), request.range or FileRange()
        return ReadFileResponse(data=await asyncio.to_thread(read_file, tree, request.path, span.offset, span.length))

    async def _find_tree(self, headers: Headers, ref: str) -> Path:
        if (tree := (await self._get_job(headers)).fetched_dirs.get(ref)) is None:
            raise Unsupported("reading files is supported only for git repositories and downloads")
        return tree

    async def _return(self, headers: Headers, request: ReturnRequest) -> Empty:
        """Handle the end of the client's frontend, which returns an image, nothing or an error."""
        job = await self._get_job(headers)
        if job.frontend_result.done():
            return Empty()
        if request.error:
            job.frontend_result.set_exception(
                GrpcStatusError(request.error.code, request.error.message, encode_protobuf(request.error))
            )
            return Empty()
        image = request.result.ref.id if request.result and request.result.ref else ""
        if image and image not in job.images:
            raise NotFound(f"image {image!r} is not a result of this build")
        job.frontend_result.set_result(image)
        return Empty()

    async def _get_job(self, headers: Headers) -> BuildJob:
        return await self._jobs.get_running(headers.get(_BUILD_ID_HEADER, ""))

    async def build(self, job: BuildJob, frontend: str, attrs: Mapping[str, str], imports: Iterable[TypedAttrs]) -> str:
        """Run the build that the attributes describe and return the image id. Raises ShoalError."""
        if frontend not in FRONTENDS:
            raise Unsupported(f"frontend {frontend!r} is not supported: only Dockerfile builds are supported")
        job.attrs = dict(attrs)
        options = parse_frontend_attrs(attrs, imports)
        contexts = [source for name, source in attrs.items() if name.partition(":")[0] == "context"]
        tagged = replace(options.request, tags=job.tags)
        try:
            async with self._confine(tagged, contexts) as confinement, AsyncExitStack() as stack:
                workspace = await stack.enter_async_context(self._builder.workspace())
                sources = await self._open_sources(job, workspace, stack, confinement)
                async with self._builder.guard_resources():
                    request, context = await sources.load(options)
                request = replace(request, tags=job.tags)
                image = await self._builder.build(
                    request, context, job.progress, sources.session, sources.helpers, confinement=confinement
                )
        except ShoalError as error:
            raise _with_location(error, job.progress) from None
        job.images.add(image)
        return image

    async def _open_sources(
        self, job: BuildJob, directory: Path, stack: AsyncExitStack, confinement: BuildConfinement | None = None
    ) -> BuildSourceFetcher:
        """Return a fetcher that downloads into `directory` and is valid until `stack` closes."""
        session = await self._sessions.get(job.request.session)
        helpers = await stack.enter_async_context(self._builder.helper_pool())

        async def persistent_dir(name: str) -> Path:
            if confinement:
                name = confinement.scope_upload_name(name)
            return await stack.enter_async_context(self._builder.persistent_workspace(name))

        return BuildSourceFetcher(
            session, directory, persistent_dir, job.progress, helpers, shutil.disk_usage(directory).free
        )


def _ping_response(worker: Worker) -> Pong:
    return Pong(
        frontend=tuple(Capability(id=cap, enabled=True) for cap in _FRONTEND_CAPS),
        llb=tuple(Capability(id=cap, enabled=True) for cap in _LLB_CAPS),
        workers=(worker,),
    )


def _with_location(error: ShoalError, progress: BuildStatusBuffer) -> Exception:
    line = line_number_of_parse_error(error) or (progress.failed_step.line if progress.failed_step else 0)
    return DockerfileStatusError(error, progress.source, line) if progress.source and line else error
