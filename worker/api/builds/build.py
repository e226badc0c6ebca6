"""Serves the build endpoints: Docker's classic POST /build, the BuildKit protocol and cache pruning."""

from __future__ import annotations

import base64
import binascii
from asyncio import StreamReader, StreamWriter
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

import msgspec
from aiohttp import web

from common.api import http
from common.api.filters import QueryFilters
from common.api.parse import parse_json
from common.auth import caller
from common.auth.caller import ADMIN
from common.compose.images import BaseMode
from common.errors import InvalidArgument, ShoalError, Unsupported
from common.fs.gitsource import parse_git_url
from common.model.container import Resources
from common.model.shared import Ulimit
from common.protocol.content_transfer import (
    BUILD_FROM_CONTENT_PATH,
    MAIN_CONTEXT_DIRECTORY,
    TREE_CONTEXT_SCHEME,
    WHOLE_CONTEXT_NEEDED,
)
from common.reasons import ErrorCode
from worker.api.access.deploy_images import DeployRoleImageAccess
from worker.api.builds.buildids import UPLOAD_REQUEST, BuildTracker
from worker.api.builds.buildkit import BuildKitEndpoints
from worker.api.builds.content import create_tree_receiver
from worker.api.builds.ssh_agents import AGENT_PATH as AGENT
from worker.api.builds.ssh_agents import SshAgentBroker
from worker.api.images.registries import json_line, stream_with_json_error
from worker.api.transport.uploads import stream_request_body
from worker.builder.base import (
    BasePolicy,
    BuildClient,
    BuildConfinement,
    BuildContext,
    BuildFailed,
    BuildRequest,
    StaticBuildClient,
)
from worker.builder.builder import LocalImageBuilder
from worker.builder.content import select_tree_context
from worker.builder.unattended import is_unattended
from worker.engine.containers import ContainerManager
from worker.host.events import EventBus
from worker.images.distribution.credentials import AUTH_HEADER, RegistryCredentials, credentials_from_headers
from worker.images.distribution.progress import TransferProgressReporter, stream_progress
from worker.images.job_types import ExportRootJob
from worker.images.jobs import stream_subprocess_job
from worker.images.store import LocalImageStore

if TYPE_CHECKING:
    from worker.api.builds.buildstream import BuildKitTraceFormatter, ClassicBuildFormatter, RawBuildEventFormatter
    from worker.builder.archives import BuildContextArchives
    from worker.builder.buildkit.exports import BuildExport
    from worker.builder.buildkit.progress import BuildStatusBuffer
    from worker.builder.file_workers import HelperProcessPool
    from worker.builder.intermediate import IntermediateContainers

T = TypeVar("T")
REMOTE_SESSION = "client-session"  # special value of the `remote` parameter
SECRETS_HEADER = "X-Shoal-Build-Secrets"
EVENTS_HEADER = "X-Shoal-Events"  # requests raw builder events instead of classic output
_MAX_PENDING_MESSAGES = 20_000  # unread messages before build output is dropped
_RESOURCE_PARAMETERS = {
    "memory": "memory",
    "memswap": "memory_swap",
    "cpushares": "cpu_shares",
    "cpuperiod": "cpu_period",
}
_RESOURCE_PARAMETERS |= {"cpuquota": "cpu_quota"}
_IGNORED_PARAMETERS = ("version", "session", "buildid", "isolation")
_KNOWN_PARAMETERS = {
    "dockerfile", "t", "extrahosts", "remote", "q", "nocache", "nocachefilter", "cachefrom", "pull", "cpusetcpus", "cpusetmems",
    "buildargs", "collectible", "shmsize", "squash", "labels", "networkmode", "platform", "target", "outputs", "ulimits",
    "cgroupparent", "securityopt", "contexts", "ssh", "rm", "forcerm", "stack", "tree", "partial", "stages", "bases",
    *_RESOURCE_PARAMETERS, *_IGNORED_PARAMETERS,
}  # fmt: skip


class BuildOutputSpec(msgspec.Struct, frozen=True, rename="pascal"):
    type: str = ""
    attrs: dict[str, str] = {}


class _LoadResources(NamedTuple):
    """Holds the resources for loading a build context. `stack` closes when the build finishes."""

    client: BuildClient
    workspace: Path
    trace: BuildStatusBuffer | None
    helpers: HelperProcessPool
    stack: AsyncExitStack
    confinement: BuildConfinement | None


LoadedBuild = tuple[BuildRequest, BuildContext]  # the request includes the Dockerfile text
ContextLoader = Callable[[web.Request, BuildRequest, _LoadResources], Awaitable[LoadedBuild]]


def routes(
    events: EventBus,
    images: LocalImageStore,
    containers: ContainerManager,
    builder: LocalImageBuilder,
    access: DeployRoleImageAccess,
) -> list[web.RouteDef]:
    buildkit = BuildKitEndpoints(builder, access.confine_buildkit_build)
    handlers = _BuildEndpoints(events, images, containers, builder, buildkit, access)
    return [
        web.post("/build", handlers.build),
        web.post(BUILD_FROM_CONTENT_PATH, handlers.build_from_content),
        web.post("/build/cancel", handlers.cancel),
        web.post("/build/prune", handlers.prune),
        web.post(AGENT, handlers.agents.accept_agent_connection),
        *buildkit.routes(),
    ]


@dataclass(eq=False)
class _BuildEndpoints:
    events: EventBus
    images: LocalImageStore
    containers: ContainerManager
    builder: LocalImageBuilder
    buildkit: BuildKitEndpoints
    access: DeployRoleImageAccess

    def __post_init__(self) -> None:
        self._tracker = BuildTracker()
        self.agents = SshAgentBroker()

    async def build(self, request: web.Request) -> web.StreamResponse:
        """Stream the build as JSON lines. Failures are HTTP errors before the first line, and JSON messages after it."""
        kind, _, id = request.query.get("buildid", "").rpartition(":")
        if kind == UPLOAD_REQUEST and caller.current_caller().role == ADMIN:
            await self._tracker.offer_context(id, request)
            return http.empty_response(200)
        return await self._stream_build(request, self._load_context)

    async def build_from_content(self, request: web.Request) -> web.StreamResponse:
        return await self._stream_build(request, self._load_from_content)

    async def _stream_build(self, request: web.Request, load: ContextLoader) -> web.StreamResponse:
        spec = _parse_build_request(request)
        async with self.access.confine_build(spec, request.query, _parse_named_contexts(request)) as confinement:
            client = await self._build_client(request)
            lines = self._run_build(request, spec, client, load, confinement)
            async with aclosing(lines):
                async with http.interrupt_on_disconnect(request):
                    first = await anext(lines, b"")
                return await http.stream_response(
                    request, stream_with_json_error(first, lines, _error_detail), must_complete=True
                )

    async def cancel(self, request: web.Request) -> web.Response:
        if not (id := request.query.get("id")):
            raise InvalidArgument("missing required parameter 'id'")
        self._tracker.cancel(id)
        return http.empty_response(200)

    async def _build_client(self, request: web.Request) -> BuildClient:
        """Return the provider of secrets and credentials: the BuildKit session or the request headers.

        Raises Unavailable and InvalidArgument.
        """
        if _wants_buildkit_trace(request) and (id := request.query.get("session")):
            return await self.buildkit.frontend.get_session(id)
        stored = await self.access.fetch_cluster_credentials() if is_unattended() else {}
        return _HeaderClient(request, _parse_secrets(request), self.agents, stored)

    async def _run_build(
        self,
        request: web.Request,
        spec: BuildRequest,
        client: BuildClient,
        load: ContextLoader,
        confinement: BuildConfinement | None,
    ) -> AsyncGenerator[bytes, None]:

        async with AsyncExitStack() as stack:
            helpers = await stack.enter_async_context(self.builder.helper_pool())
            workspace = await stack.enter_async_context(self.builder.workspace())
            trace = _create_trace_state(request)
            async with self.builder.guard_resources():
                resources = _LoadResources(client, workspace, trace, helpers, stack, confinement)
                spec, context = await load(request, spec, resources)
                if named := _parse_named_contexts(request):
                    # never move files out of a cached directory
                    source_dir = workspace if context.identity else context.directory
                    spec = await self._add_named_contexts(named, spec, source_dir, client, helpers, stack)
            exports = _parse_exports(request)
            files = [export for export in exports if export.kind != "moby"]
            if files and len(files) == len(exports):  # export files instead of tagging an image
                spec = msgspec.structs.replace(spec, tags=())
            quiet = http.query_bool(request, "q")

            intermediates = self._intermediate_containers(request, confinement)
            image = ""

            async def run_and_export(progress: TransferProgressReporter) -> None:
                nonlocal image
                formatter = _create_formatter(request, progress, trace, intermediates, quiet=quiet)
                async with self._tracker.track(request.query.get("buildid", "")):
                    image = await self.builder.build(
                        spec, context, formatter, client, helpers, intermediates, confinement
                    )
                if trace is not None:
                    for export in files:
                        await self.buildkit.send_files(client, trace, export, image)
                formatter.report_result(image, spec.tags)
                if quiet:
                    progress.put({"stream": f"{image}\n"})

            messages = await stack.enter_async_context(aclosing(stream_progress(run_and_export)))
            async for message in messages:
                yield json_line(**message)
            if files and trace is None:
                async for line in await stack.enter_async_context(aclosing(self._stream_files(image))):
                    yield line

    async def _stream_files(self, image: str) -> AsyncGenerator[bytes, None]:
        """Yield a tar of the image's files as JSON lines, for `shoal build`, which has no BuildKit session."""
        async with (
            self.builder.mount_image(image) as root,
            stream_subprocess_job(ExportRootJob(do="export", root=str(root))) as (_, chunks),
            aclosing(chunks),
        ):
            async for chunk in chunks:
                yield json_line(archive=base64.b64encode(chunk).decode())

    def _intermediate_containers(
        self, request: web.Request, confinement: BuildConfinement | None
    ) -> IntermediateContainers | None:
        """Return the tracker for intermediate containers, which only classic builder clients expect."""
        if not _is_classic(request):
            return None
        from worker.builder.intermediate import IntermediateContainers

        force = (
            http.query_bool(request, "forcerm") or confinement is not None
        )  # deploy users have no standalone containers
        succeeded = not (force or http.query_bool(request, "rm", default=True))
        return IntermediateContainers(self.containers, keep_succeeded=succeeded, keep_failed=not force)

    async def _load_context(self, request: web.Request, spec: BuildRequest, resources: _LoadResources) -> LoadedBuild:
        if request.query.get("remote") == REMOTE_SESSION:
            return await self._load_from_session(spec, resources)
        if request.query.get("remote") == UPLOAD_REQUEST:
            async with self._tracker.claim_context(request.query.get("buildid", "")) as upload:
                return await self._load_from_request(upload, spec, resources)
        return await self._load_from_request(request, spec, resources)

    async def _load_from_content(
        self, request: web.Request, spec: BuildRequest, resources: _LoadResources
    ) -> LoadedBuild:
        from worker.builder.contexts import split_leading_dockerfile

        confinement = resources.confinement
        if confinement and confinement.preview_id:
            receiver = create_tree_receiver(request, self.builder, confinement.stack, confinement.preview_id)
        else:
            receiver = create_tree_receiver(request, self.builder, request.query.get("stack", ""))
        text, transfer = await split_leading_dockerfile(stream_request_body(request), spec.dockerfile_name)
        tree = await resources.stack.enter_async_context(receiver.receive_as_directory(transfer, resources.helpers))

        context = select_tree_context(tree, MAIN_CONTEXT_DIRECTORY)
        if http.query_bool(request, "partial"):
            context = msgspec.structs.replace(context, fetch_full=_request_whole_context)
        named = {
            name: select_tree_context(tree, source.removeprefix(TREE_CONTEXT_SCHEME))
            for name, source in _parse_named_contexts(request).items()
            if source.startswith(TREE_CONTEXT_SCHEME)
        }
        if receiver.stack and (service := request.query.get("stages")):
            spec = msgspec.structs.replace(spec, shared_stages=(receiver.stack, service))
        return msgspec.structs.replace(spec, dockerfile=text, contexts=named), context

    async def _load_from_request(
        self, request: web.Request, spec: BuildRequest, resources: _LoadResources
    ) -> LoadedBuild:
        from worker.builder.contexts import fetch_remote_context, read_dockerfile, receive_build_context
        from worker.builder.gitclone import clone_git_source

        remote, workspace = request.query.get("remote", ""), resources.workspace
        name, free = spec.dockerfile_name, self.images.components.layout.free_bytes()
        body = fetch_remote_context(remote) if remote else stream_request_body(request)
        if source := parse_git_url(remote):
            context = BuildContext(directory=await clone_git_source(source, workspace, resources.client))
            text = read_dockerfile(context.directory, name)
        elif request.query.get("contexts"):  # named contexts are moved out of the unpacked archive
            text, context = (
                await receive_build_context(body, workspace, name, resources.helpers, free),
                BuildContext(directory=workspace),
            )
        else:
            text, context = await self._archives.receive(body, workspace, name, resources.helpers, free)
        return msgspec.structs.replace(spec, dockerfile=text), context

    @cached_property
    def _archives(self) -> BuildContextArchives:
        from worker.builder.archives import BuildContextArchives

        return BuildContextArchives()

    async def _add_named_contexts(
        self,
        named: dict[str, str],
        spec: BuildRequest,
        source_dir: Path,
        client: BuildClient,
        helpers: HelperProcessPool,
        stack: AsyncExitStack,
    ) -> BuildRequest:
        from worker.builder.contexts import resolve_named_contexts

        workspace = await stack.enter_async_context(self.builder.workspace())
        free = self.images.components.layout.free_bytes()
        unresolved = {name: source for name, source in named.items() if name not in spec.contexts}
        contexts = await resolve_named_contexts(unresolved, source_dir, workspace, client, helpers, free)
        return msgspec.structs.replace(spec, contexts={**spec.contexts, **contexts})

    async def _load_from_session(self, spec: BuildRequest, resources: _LoadResources) -> LoadedBuild:
        from worker.builder.buildkit.attributes import BuildKitFrontendOptions
        from worker.builder.buildkit.session import BuildSession
        from worker.builder.buildkit.sources import BuildSourceFetcher

        client, workspace, trace, helpers, stack, _ = resources
        if trace is None or not isinstance(client, BuildSession):
            raise InvalidArgument(f"remote={REMOTE_SESSION} requires version=2 and session=ID of an open session")

        async def open_cached_dir(name: str) -> Path:
            return await stack.enter_async_context(self.builder.persistent_workspace(name))

        free = self.images.components.layout.free_bytes()
        options = BuildKitFrontendOptions(request=spec, filename=spec.dockerfile_name)
        return await BuildSourceFetcher(client, workspace, open_cached_dir, trace, helpers, free).load(options)

    async def prune(self, request: web.Request) -> web.Response:
        from worker.builder.pruning import CACHE_FILTERS

        filters = QueryFilters.parse(request.query.get("filters"), (*CACHE_FILTERS, "label", "label!"))
        keep = max(http.query_int(request, name) or 0 for name in ("keep-storage", "reserved-space", "max-used-space"))
        free = http.query_int(request, "min-free-space") or 0
        report = await self.builder.cache.prune(
            filters, prune_all=http.query_bool(request, "all"), keep=keep, free=free
        )
        self.events.publish("builder", "prune", "", {"reclaimed": str(report["SpaceReclaimed"])})
        return http.json_response(report)


def _wants_buildkit_trace(request: web.Request) -> bool:
    return request.query.get("version") == "2"


def _is_classic(request: web.Request) -> bool:
    return not (_wants_buildkit_trace(request) or EVENTS_HEADER in request.headers)


def _parse_named_contexts(request: web.Request) -> dict[str, str]:
    return _parse_optional_json(request.query.get("contexts"), dict[str, str], {})


async def _request_whole_context() -> BuildContext:
    raise InvalidArgument(WHOLE_CONTEXT_NEEDED, code=ErrorCode.WHOLE_CONTEXT_NEEDED)


def _parse_exports(request: web.Request) -> Sequence[BuildExport]:
    if not (outputs := _parse_optional_json(request.query.get("outputs"), list[BuildOutputSpec], [])):
        return ()
    from worker.builder.buildkit.exports import parse_exporters
    from worker.builder.buildkit.messages import TypedAttrs

    return parse_exporters([TypedAttrs(type=output.type, attrs=output.attrs) for output in outputs if output.type])


def _create_trace_state(request: web.Request) -> BuildStatusBuffer | None:
    if not _wants_buildkit_trace(request):
        return None
    from worker.builder.buildkit.progress import BuildStatusBuffer

    return BuildStatusBuffer()


def _create_formatter(
    request: web.Request,
    progress: TransferProgressReporter,
    trace: BuildStatusBuffer | None,
    intermediates: IntermediateContainers | None,
    *,
    quiet: bool,
) -> ClassicBuildFormatter | RawBuildEventFormatter | BuildKitTraceFormatter:
    from worker.api.builds.buildstream import BuildKitTraceFormatter, ClassicBuildFormatter, RawBuildEventFormatter

    if trace is not None:
        return BuildKitTraceFormatter(trace, progress, quiet=quiet)

    def emit(message: dict[str, Any]) -> None:
        if not quiet and (
            progress.pending_count < _MAX_PENDING_MESSAGES or not ("stream" in message or message.get("type") == "Log")
        ):
            progress.put(message)

    return RawBuildEventFormatter(emit) if intermediates is None else ClassicBuildFormatter(emit, intermediates)


def _error_detail(error: ShoalError) -> dict[str, Any]:
    if error.code in (ErrorCode.WHOLE_CONTEXT_NEEDED, ErrorCode.KEPT_BASE_UNAVAILABLE, ErrorCode.FORBIDDEN):
        return {"reason": error.code, "message": error.message}
    code = {"code": error.exit_code} if isinstance(error, BuildFailed) else {}
    return {**code, "message": error.message}


def _parse_build_request(request: web.Request) -> BuildRequest:
    """Parse the build parameters, leaving the Dockerfile text empty. Raises InvalidArgument and Unsupported."""
    query = request.query
    if unknown := sorted(set(query) - _KNOWN_PARAMETERS):
        http.record_unknown_fields(request, unknown)
    if query.get("outputs") and _is_classic(request):
        raise Unsupported("outputs require BuildKit: use docker save or docker cp to get files from the built image")
    if query.get("securityopt") not in (None, "", "null", "[]"):
        raise Unsupported("security options are not supported for builds")
    if query.get("version", "1") not in ("1", "2", ""):
        raise Unsupported(f"unsupported builder version {query['version']!r}: use 1 (classic) or 2 (BuildKit)")
    cache_from = tuple(_parse_optional_json(query.get("cachefrom"), list[str], []))
    return BuildRequest(
        dockerfile="",
        dockerfile_name=query.get("dockerfile") or "Dockerfile",
        target=query.get("target", ""),
        args=_parse_optional_json(query.get("buildargs"), dict[str, str | None], {}),
        labels=_parse_optional_json(query.get("labels"), dict[str, str], {}),
        tags=tuple(name for name in query.getall("t", []) if name),
        platform=query.get("platform", ""),
        no_cache=http.query_bool(request, "nocache"),
        no_cache_filter=tuple(_parse_optional_json(query.get("nocachefilter"), list[str], [])),
        pull=http.query_bool(request, "pull"),
        network=query.get("networkmode") or "default",
        cache_from=cache_from,
        is_classic=_is_classic(request),
        extra_hosts=tuple(host for text in query.getall("extrahosts", []) for host in text.split(",") if host),
        resources=_parse_resources(request),
        shm_size=http.query_int(request, "shmsize") or 0,
        squash=http.query_bool(request, "squash"),
        collectible=http.query_bool(request, "collectible"),
        base_policy=_parse_base_policy(request),
    )


def _parse_base_policy(request: web.Request) -> BasePolicy | None:
    if text := request.query.get("bases"):
        return parse_json(text, BasePolicy)
    # Clients up to 0.7.0 do not report whether the service has data, and a newer base could be unable to read it.
    return BasePolicy(mode=BaseMode.LOCAL) if "collectible" in request.query else None


def _parse_resources(request: web.Request) -> Resources:
    numbers: dict[str, Any] = {
        field: http.query_int(request, name) or 0 for name, field in _RESOURCE_PARAMETERS.items()
    }
    return Resources(
        **numbers,
        cpuset_cpus=request.query.get("cpusetcpus", ""),
        cpuset_mems=request.query.get("cpusetmems", ""),
        cgroup_parent=request.query.get("cgroupparent", ""),
        ulimits=_parse_optional_json(request.query.get("ulimits"), list[Ulimit], []),
    )


def _parse_optional_json(text: str | None, kind: type[T], default: T) -> T:
    if not text or text == "null":
        return default
    return parse_json(text, kind)


def _parse_secrets(request: web.Request) -> dict[str, bytes]:
    try:
        text = request.headers.get(SECRETS_HEADER, "")
        encoded = msgspec.json.decode(
            base64.urlsafe_b64decode(text + "=" * (-len(text) % 4)) or b"{}", type=dict[str, str]
        )
        return {id: base64.b64decode(value, validate=True) for id, value in encoded.items()}
    except (binascii.Error, ValueError):
        raise InvalidArgument(
            f"invalid {SECRETS_HEADER} header: expected a base64-encoded JSON object that maps secret IDs to base64 values"
        ) from None


class _HeaderClient(StaticBuildClient):
    """Reads registry credentials from X-Registry-Config and reaches SSH agents over separate connections."""

    def __init__(
        self, request: web.Request, secrets: dict[str, bytes], agents: SshAgentBroker, stored: dict[str, str]
    ) -> None:
        super().__init__(secrets)
        self._stored = stored
        self._request = request
        self._agents = agents
        self._user = caller.current_caller().name

    async def get_credentials(self, registry: str) -> Any:

        return credentials_from_headers(self._request.headers, registry)

    def get_cluster_credentials(self, registry: str) -> RegistryCredentials:
        return credentials_from_headers({AUTH_HEADER: self._stored.get(registry, "")}, registry)

    async def has_ssh_agent(self, id: str) -> bool:
        return id in self._request.query.getall("ssh", [])

    async def forward_ssh_agent(self, id: str, reader: StreamReader, writer: StreamWriter) -> None:
        await self._agents.forward(self._user, self._request.query.get("buildid", ""), id, reader, writer)
