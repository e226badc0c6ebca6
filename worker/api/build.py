"""Endpoints of building: POST /build as Docker's classic builder has it, BuildKit's protocol, and pruning the cache."""

from __future__ import annotations

import base64
import binascii
from asyncio import StreamReader, StreamWriter
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

import msgspec
from aiohttp import web

from common import http, listing
from common.errors import InvalidArgument, ShoalError, Unsupported
from common.filters import Filters
from common.gitsource import parse_git
from common.model.container import Resources
from common.model.shared import Ulimit
from common.parse import parse_json
from worker.api.agents import PATH as AGENT
from worker.api.agents import Agents
from worker.api.buildids import UPLOAD, BuildIds
from worker.api.buildkit import BuildKit
from worker.api.registries import failing_late, line
from worker.api.uploads import upload
from worker.build.base import BuildClient, BuildContext, BuildFailed, BuildRequest, GivenClient
from worker.node.node import Engine

if TYPE_CHECKING:
    from worker.api.buildstream import ClassicStream, EventStream, TraceStream
    from worker.build.archives import Archives
    from worker.build.helpers import Helpers
    from worker.build.leftovers import Leftovers
    from worker.buildkit.exports import Export
    from worker.buildkit.progress import Board
    from worker.distribution.progress import Progress

T = TypeVar("T")
SESSION = "client-session"  # in the place of a remote context's address
SECRETS = "X-Shoal-Build-Secrets"
EVENTS = "X-Shoal-Events"  # asks for the builder's own events instead of the classic builder's lines
_BACKLOG = 20_000  # messages that a slow client may leave unread before output is left out
_NUMBERS = {"memory": "memory", "memswap": "memory_swap", "cpushares": "cpu_shares", "cpuperiod": "cpu_period"}
_NUMBERS |= {"cpuquota": "cpu_quota"}
_IGNORED = ("version", "session", "buildid", "isolation")
_KNOWN = {
    "dockerfile", "t", "extrahosts", "remote", "q", "nocache", "nocachefilter", "cachefrom", "pull", "cpusetcpus", "cpusetmems",
    "buildargs", "shmsize", "squash", "labels", "networkmode", "platform", "target", "outputs", "ulimits",
    "cgroupparent", "securityopt", "contexts", "folder", "ssh", "rm", "forcerm", *_NUMBERS, *_IGNORED,
}  # fmt: skip


class Output(msgspec.Struct, frozen=True, rename="pascal"):
    type: str = ""
    attrs: dict[str, str] = {}


class _Means(NamedTuple):
    """With which a build's context is had: `folder` is the build's own, and `stack` ends with the build."""

    client: BuildClient
    folder: Path
    board: Board | None
    helpers: Helpers
    stack: AsyncExitStack


Loaded = tuple[BuildRequest, BuildContext]  # the request with its Dockerfile
Load = Callable[[web.Request, BuildRequest, _Means], Awaitable[Loaded]]


def routes(engine: Engine) -> list[web.RouteDef]:
    buildkit = BuildKit(engine)
    handlers = _Builds(engine, buildkit)
    return [
        web.post("/build", handlers.build),
        web.post(listing.PATH, handlers.build_listed),
        web.post("/build/cancel", handlers.cancel),
        web.post("/build/prune", handlers.prune),
        web.post(AGENT, handlers.agents.offer),
        *buildkit.routes(),
    ]


class _Builds:
    def __init__(self, engine: Engine, buildkit: BuildKit) -> None:
        self._engine = engine
        self._buildkit = buildkit
        self._ids = BuildIds()
        self.agents = Agents()

    async def build(self, request: web.Request) -> web.StreamResponse:
        """Messages as JSON lines. What fails before the first is an HTTP error, later it is a message."""
        kind, _, id = request.query.get("buildid", "").rpartition(":")
        if kind == UPLOAD:
            await self._ids.offer(id, request)
            return http.empty(200)
        return await self._answer(request, self._fetched)

    async def build_listed(self, request: web.Request) -> web.StreamResponse:
        """The same of a folder that is kept here from build to build. 409 names the files whose contents must come along."""
        from worker.build.mirrors import Lacking

        try:
            return await self._answer(request, self._listed)
        except Lacking as lacking:
            return http.answer({"message": lacking.message, "Wanted": lacking.numbers}, lacking.status)

    async def _answer(self, request: web.Request, load: Load) -> web.StreamResponse:
        wanted = _request(request)
        client = await self._client(request)
        lines = self._lines(request, wanted, client, load)
        async with aclosing(lines):
            async with http.while_connected(request):
                first = await anext(lines, b"")
            return await http.stream(request, failing_late(first, lines, _detail), whole=True)

    async def cancel(self, request: web.Request) -> web.Response:
        if not (id := request.query.get("id")):
            raise InvalidArgument("the build's id is missing: give it as id=…")
        self._ids.cancel(id)
        return http.empty(200)

    async def _client(self, request: web.Request) -> BuildClient:
        """Who has secrets and accounts: BuildKit's session, or the request's headers. Raises Unavailable, InvalidArgument."""
        if _traced(request) and (id := request.query.get("session")):
            return await self._buildkit.frontend.session_of(id)
        return _HeaderClient(request, _secrets(request), self.agents)

    async def _lines(
        self, request: web.Request, wanted: BuildRequest, client: BuildClient, load: Load
    ) -> AsyncGenerator[bytes, None]:
        from worker.distribution.progress import told

        async with AsyncExitStack() as stack:
            helpers = await stack.enter_async_context(self._engine.builder.helpers())
            folder = await stack.enter_async_context(self._engine.builder.workspace())
            board = _board(request)
            wanted, context = await load(request, wanted, _Means(client, folder, board, helpers, stack))
            if further := _json(request.query.get("contexts"), dict[str, str], {}):
                sent = folder if context.identity else context.folder  # nothing is taken out of a folder that is kept
                wanted = await self._with(further, wanted, sent, client, helpers, stack)
            files = [export for export in _exports(request) if export.kind != "moby"]
            if files:  # instead of an image with a name
                wanted = msgspec.structs.replace(wanted, tags=())
            quiet = http.flag(request, "q")

            leftovers = self._leftovers(request)

            async def work(progress: Progress) -> None:
                watch = _watch(request, progress, board, leftovers, quiet=quiet)
                async with self._ids.running(request.query.get("buildid", "")):
                    image = await self._engine.builder.build(wanted, context, watch, client, helpers, leftovers)
                for export in files:
                    await self._buildkit.send_files(client, board, export, image)
                watch.built(image, wanted.tags)
                if quiet:
                    progress.put({"stream": f"{image}\n"})

            messages = await stack.enter_async_context(aclosing(told(work)))
            async for message in messages:
                yield line(**message)

    def _leftovers(self, request: web.Request) -> Leftovers | None:
        """Only clients of Docker's classic builder know of containers that are left."""
        if not _is_classic(request):
            return None
        from worker.build.leftovers import Leftovers

        every = http.flag(request, "forcerm")
        succeeded = not (every or http.flag(request, "rm", default=True))
        return Leftovers(self._engine.containers, succeeded=succeeded, failed=not every)

    async def _fetched(self, request: web.Request, wanted: BuildRequest, means: _Means) -> Loaded:
        """The context from where `remote` says it is."""
        if request.query.get("remote") == SESSION:
            return await self._from_session(wanted, means)
        if request.query.get("remote") == UPLOAD:
            async with self._ids.offered(request.query.get("buildid", "")) as other:
                return await self._take(other, wanted, means)
        return await self._take(request, wanted, means)

    async def _listed(self, request: web.Request, wanted: BuildRequest, means: _Means) -> Loaded:
        """Raises Lacking."""
        from worker.build.contexts import leading_dockerfile
        from worker.build.mirrors import update

        if not (name := request.query.get("folder")):
            raise InvalidArgument("the name of the client's folder is missing: give it as folder=…")
        text, transfer = await leading_dockerfile(upload(request), wanted.dockerfile_name)
        folder = await means.stack.enter_async_context(self._engine.builder.kept_folder(name))
        return msgspec.structs.replace(wanted, dockerfile=text), await update(means.helpers, folder, "shoal", transfer)

    async def _take(self, request: web.Request, wanted: BuildRequest, means: _Means) -> Loaded:
        """Fetch or unpack the context, and read the Dockerfile in it."""
        from worker.build.contexts import fetch_remote, read_dockerfile, take
        from worker.build.gitclone import clone

        remote, folder = request.query.get("remote", ""), means.folder
        name, room = wanted.dockerfile_name, self._engine.images.parts.layout.free_bytes()
        body = fetch_remote(remote) if remote else upload(request)
        if source := parse_git(remote):
            context = BuildContext(folder=await clone(source, folder, means.client))
            text = read_dockerfile(context.folder, name)
        elif request.query.get("contexts"):  # their folders are taken out of the archive's
            text, context = await take(body, folder, name, means.helpers, room), BuildContext(folder=folder)
        else:
            text, context = await self._archives.take(body, folder, name, means.helpers, room)
        return msgspec.structs.replace(wanted, dockerfile=text), context

    @cached_property
    def _archives(self) -> Archives:
        from worker.build.archives import Archives

        return Archives()

    async def _with(
        self,
        given: dict[str, str],
        wanted: BuildRequest,
        sent: Path,
        client: BuildClient,
        helpers: Helpers,
        stack: AsyncExitStack,
    ) -> BuildRequest:
        """The request with its further contexts."""
        from worker.build.contexts import further

        apart = await stack.enter_async_context(self._engine.builder.workspace())
        room = self._engine.images.parts.layout.free_bytes()
        contexts = await further(given, sent, apart, client, helpers, room)
        return msgspec.structs.replace(wanted, contexts=contexts)

    async def _from_session(self, wanted: BuildRequest, means: _Means) -> Loaded:
        """The same from the client's directories."""
        from worker.buildkit.attributes import Wishes
        from worker.buildkit.session import BuildSession
        from worker.buildkit.sources import Sources

        client, folder, board, helpers, stack = means
        if board is None or not isinstance(client, BuildSession):
            raise InvalidArgument(f"remote={SESSION} needs version=2, and session=ID of a session that is open")

        async def kept(name: str) -> Path:
            return await stack.enter_async_context(self._engine.builder.kept_folder(name))

        room = self._engine.images.parts.layout.free_bytes()
        wishes = Wishes(request=wanted, filename=wanted.dockerfile_name)
        return await Sources(client, folder, kept, board, helpers, room).load(wishes)

    async def prune(self, request: web.Request) -> web.Response:
        from worker.build.pruning import FILTERS

        filters = Filters.parse(request.query.get("filters"), (*FILTERS, "label", "label!"))
        keep = max(http.number(request, name) or 0 for name in ("keep-storage", "reserved-space", "max-used-space"))
        free = http.number(request, "min-free-space") or 0
        found = await self._engine.builder.cache.prune(filters, every=http.flag(request, "all"), keep=keep, free=free)
        self._engine.events.publish("builder", "prune", "", {"reclaimed": str(found["SpaceReclaimed"])})
        return http.answer(found)


def _traced(request: web.Request) -> bool:
    """Whether the client wants BuildKit's messages."""
    return request.query.get("version") == "2"


def _is_classic(request: web.Request) -> bool:
    """Whether the client knows Docker's classic builder."""
    return not (_traced(request) or EVENTS in request.headers)


def _exports(request: web.Request) -> Sequence[Export]:
    """Raises InvalidArgument, Unsupported."""
    if not (outputs := _json(request.query.get("outputs"), list[Output], [])):
        return ()
    from worker.buildkit.exports import exports
    from worker.buildkit.messages import Typed

    return exports([Typed(type=one.type, attrs=one.attrs) for one in outputs if one.type])


def _board(request: web.Request) -> Board | None:
    if not _traced(request):
        return None
    from worker.buildkit.progress import Board

    return Board()


def _watch(
    request: web.Request, progress: Progress, board: Board | None, leftovers: Leftovers | None, *, quiet: bool
) -> ClassicStream | EventStream | TraceStream:
    """The build's story in the words that the client asks for."""
    from worker.api.buildstream import ClassicStream, EventStream, TraceStream

    if board is not None:
        return TraceStream(board, progress, quiet=quiet)

    def say(message: dict[str, Any]) -> None:
        if not quiet and (progress.waiting < _BACKLOG or not ("stream" in message or message.get("type") == "Log")):
            progress.put(message)

    return EventStream(say) if leftovers is None else ClassicStream(say, leftovers)


def _detail(error: ShoalError) -> dict[str, Any]:
    code = {"code": error.exit_code} if isinstance(error, BuildFailed) else {}
    return {**code, "message": error.message}


def _request(request: web.Request) -> BuildRequest:
    """The request's parameters; the Dockerfile is still to come. Raises InvalidArgument, Unsupported."""
    query = request.query
    if unknown := sorted(set(query) - _KNOWN):
        http.pass_over(request, unknown)
    if query.get("outputs") and not _traced(request):
        raise Unsupported("outputs are not supported here: a build makes an image; use docker save or docker cp")
    if query.get("securityopt") not in (None, "", "null", "[]"):
        raise Unsupported("security options are not supported for builds: commands run with the default ones")
    if query.get("version", "1") not in ("1", "2", ""):
        raise Unsupported(
            f"the builder version {query['version']!r} is not supported: 1 is the classic one, 2 BuildKit"
        )
    cache_from = tuple(_json(query.get("cachefrom"), list[str], []))
    classic = _is_classic(request)
    return BuildRequest(
        dockerfile="",
        dockerfile_name=query.get("dockerfile") or "Dockerfile",
        target=query.get("target", ""),
        args=_json(query.get("buildargs"), dict[str, str | None], {}),
        labels=_json(query.get("labels"), dict[str, str], {}),
        tags=tuple(name for name in query.getall("t", []) if name),
        platform=query.get("platform", ""),
        no_cache=http.flag(request, "nocache"),
        no_cache_filter=tuple(_json(query.get("nocachefilter"), list[str], [])),
        pull=http.flag(request, "pull"),
        network=query.get("networkmode") or "default",
        cache_from=cache_from,
        cache_from_only=bool(cache_from) and classic,
        every_stage=classic,
        extra_hosts=tuple(host for text in query.getall("extrahosts", []) for host in text.split(",") if host),
        resources=_resources(request),
        shm_size=http.number(request, "shmsize") or 0,
        squash=http.flag(request, "squash"),
    )


def _resources(request: web.Request) -> Resources:
    numbers: dict[str, Any] = {field: http.number(request, name) or 0 for name, field in _NUMBERS.items()}
    return Resources(
        **numbers,
        cpuset_cpus=request.query.get("cpusetcpus", ""),
        cpuset_mems=request.query.get("cpusetmems", ""),
        cgroup_parent=request.query.get("cgroupparent", ""),
        ulimits=_json(request.query.get("ulimits"), list[Ulimit], []),
    )


def _json(text: str | None, kind: type[T], default: T) -> T:
    if not text or text == "null":
        return default
    return parse_json(text, kind)


def _secrets(request: web.Request) -> dict[str, bytes]:
    """Those that came with the request. Raises InvalidArgument."""
    try:
        text = request.headers.get(SECRETS, "")
        found = msgspec.json.decode(
            base64.urlsafe_b64decode(text + "=" * (-len(text) % 4)) or b"{}", type=dict[str, str]
        )
        return {id: base64.b64decode(value, validate=True) for id, value in found.items()}
    except (binascii.Error, ValueError):
        raise InvalidArgument(f"the header {SECRETS} is no base64 of JSON: an id and base64 for each secret") from None


class _HeaderClient(GivenClient):
    """Its accounts are in X-Registry-Config; its agents come by connections of their own."""

    def __init__(self, request: web.Request, secrets: dict[str, bytes], agents: Agents) -> None:
        super().__init__(secrets)
        self._request = request
        self._agents = agents

    async def credentials(self, registry: str) -> Any:
        from worker.distribution.credentials import read_header

        return read_header(self._request.headers, registry)

    async def has_agent(self, id: str) -> bool:
        return id in self._request.query.getall("ssh", [])

    async def talk_to_agent(self, id: str, reader: StreamReader, writer: StreamWriter) -> None:
        await self._agents.talk(self._request.query.get("buildid", ""), id, reader, writer)
