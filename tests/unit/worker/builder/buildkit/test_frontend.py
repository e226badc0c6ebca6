"""Tests the BuildKit frontend with a fake builder and a fake buildx client."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.unit.worker.builder.buildkit.fakes import FakeSession, MemoryConnection, connection_pair
from worker.builder.base import (
    BuildClient,
    BuildContext,
    BuildFailed,
    BuildPlanned,
    BuildProgressCallback,
    BuildRequest,
    BuildStep,
    StepCompleted,
    StepFailed,
    StepOutput,
    StepStarted,
)
from worker.builder.buildkit.frontend import BuildKitFrontend
from worker.builder.buildkit.grpc import A, GrpcCallFailed, GrpcClient
from worker.builder.buildkit.http2 import Http2Connection, Http2Stream
from worker.builder.buildkit.messages import (
    BridgeSolveRequest,
    BridgeSolveResponse,
    Definition,
    Empty,
    FileRange,
    Input,
    ListWorkersResponse,
    Operation,
    Pong,
    ReadFileRequest,
    ReadFileResponse,
    ReturnRequest,
    RpcStatus,
    SolveRequest,
    SolveResponse,
    Source,
    StatFileRequest,
    StatFileResponse,
    StatusRequest,
    StatusResponse,
    TypedAttrs,
)
from worker.builder.buildkit.protobuf import ProtobufMessage, encode_protobuf
from worker.builder.file_workers import HelperProcessPool, WarmHelperProcess

_IMAGE = "sha256:" + "c" * 64
_IMAGE_EXPORTERS = (TypedAttrs(type="moby", attrs={"name": "app"}),)
_CONTROL, _BRIDGE = "/moby.buildkit.v1.Control/", "/moby.buildkit.v1.frontend.LLBBridge/"


class _FakeBuilder:
    """Returns a fixed image ID, or fails if the Dockerfile contains `false`."""

    def __init__(self, folder: Path) -> None:
        self._directory = folder
        self.request: BuildRequest | None = None
        self.files: dict[str, bytes] = {}
        self.secret: bytes | None = None
        self.user = ""

    @asynccontextmanager
    async def workspace(self) -> AsyncIterator[Path]:
        yield self._directory

    @asynccontextmanager
    async def guard_resources(self) -> AsyncIterator[None]:
        yield

    @asynccontextmanager
    async def helper_pool(self) -> AsyncIterator[HelperProcessPool]:
        warm_helper = WarmHelperProcess()
        try:
            async with HelperProcessPool(warm_helper) as helpers:
                yield helpers
        finally:
            await warm_helper.aclose()

    async def build(
        self,
        request: BuildRequest,
        context: BuildContext | None,
        progress: BuildProgressCallback,
        client: BuildClient | None = None,
        helpers: Any = None,
        confinement: Any = None,
    ) -> str:
        assert context is not None
        assert client is not None
        self.request = request
        directory = context.directory
        self.files = {
            str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()
        }
        self.secret = await client.get_secret("token")
        self.user = (await client.get_credentials("docker.io")).username
        step = BuildStep(id="sha256:1", text="RUN it", number=1, total=1, stage_number=1, stage_total=1, line=2)
        progress(BuildPlanned((step,)))
        progress(StepStarted(step, datetime.now(UTC)))
        progress(StepOutput(step, 1, b"hello\n"))
        if "false" in request.dockerfile:
            progress(StepFailed(step, datetime.now(UTC), "it failed", 3))
            raise BuildFailed("it failed", 3)
        progress(StepCompleted(step, datetime.now(UTC)))
        return _IMAGE


async def _fail_on_non_grpc_stream(stream: Http2Stream) -> None:
    raise AssertionError(f"unexpected non-gRPC stream: {stream.headers}")


class _FakeBuildx:
    """Implements the part of buildx that a build needs. `statuses` collects the responses of the Status call."""

    def __init__(self, frontend: BuildKitFrontend, files: FakeSession) -> None:
        self._frontend = frontend
        self._files = files
        self.statuses: list[StatusResponse] = []

    async def __aenter__(self) -> _FakeBuildx:
        self._group = await asyncio.TaskGroup().__aenter__()
        self._connections: list[MemoryConnection] = []
        connection = self._open_connection()
        http2 = Http2Connection(connection)
        self._group.create_task(http2.run())
        self._group.create_task(self._frontend.serve_control(connection.other, _fail_on_non_grpc_stream))
        session = self._open_connection()
        self._group.create_task(Http2Connection(session, self._files.serve).run())
        self._group.create_task(self._frontend.serve_session("s", session.other))
        await asyncio.sleep(0)
        self.caller = GrpcClient(http2)
        return self

    def _open_connection(self) -> MemoryConnection:
        near, _ = connection_pair()
        self._connections.append(near)
        return near

    async def __aexit__(self, *error: Any) -> None:
        for connection in self._connections:
            connection.close()
        await self._group.__aexit__(*error)

    async def build(
        self, attrs: dict[str, str], exporters: tuple[TypedAttrs, ...] = _IMAGE_EXPORTERS
    ) -> dict[str, str]:
        """Run a build and return the exporter response. Raises GrpcCallFailed if its Solve call fails."""
        solve_call = asyncio.ensure_future(
            self.caller.call(f"{_CONTROL}Solve", SolveRequest(ref="b", session="s", exporters=exporters), SolveResponse)
        )
        status = asyncio.ensure_future(self._collect_statuses())
        metadata = [("buildkit-controlapi-buildid", "b")]
        request = BridgeSolveRequest(frontend="dockerfile.v0", frontend_opt=attrs)
        try:
            result = (await self.caller.call(f"{_BRIDGE}Solve", request, BridgeSolveResponse, metadata)).result
            return_request = ReturnRequest(result=result)
        except GrpcCallFailed as error:
            return_request = ReturnRequest(error=RpcStatus(code=error.code, message=error.message))
        await self.caller.call(f"{_BRIDGE}Return", return_request, Empty, metadata)
        try:
            return (await solve_call).exporter_response
        finally:
            await status

    async def _collect_statuses(self) -> None:
        async with self.caller.open_stream(f"{_CONTROL}Status", StatusResponse) as pipe:
            await pipe.send(StatusRequest(ref="b"))
            await pipe.end()
            while responses := await pipe.receive():
                self.statuses += responses


@pytest.fixture
def builder(tmp_path: Path) -> _FakeBuilder:
    return _FakeBuilder(tmp_path)


def _frontend(builder: _FakeBuilder) -> BuildKitFrontend:
    return BuildKitFrontend(builder, None, "n1", lambda *_: nullcontext())  # type: ignore[arg-type]  # no test here asks for the cache


_TREE = {"Dockerfile": b"FROM x\nRUN it\nCOPY . /\n", "a": b"A", "b": b"B", ".dockerignore": b"b\n# no\n"}


@pytest.mark.needs("root")
async def test_build_passes_client_inputs_to_builder_and_streams_progress(builder: _FakeBuilder) -> None:
    files = FakeSession(
        {"context": _TREE, "dockerfile": _TREE, "other": {"o": b"O"}},
        secrets={"token": b"geheim"},
        credentials={"registry-1.docker.io": ("me", "pw")},
    )
    async with _FakeBuildx(_frontend(builder), files) as client:
        response = await client.build(
            {
                "filename": "Dockerfile",
                "target": "t",
                "context:other": "local:other",
                "context:base": "docker-image://alpine",
            }
        )
    assert response["containerimage.config.digest"] == _IMAGE
    assert response["image.name"] == "docker.io/library/app:latest"
    request = builder.request
    assert request is not None
    assert (request.dockerfile, request.target, request.tags) == ("FROM x\nRUN it\nCOPY . /\n", "t", ("app",))
    assert (builder.secret, builder.user) == (b"geheim", "me")
    assert request.contexts["base"] == "alpine"
    assert isinstance(request.contexts["other"], BuildContext)
    assert (request.contexts["other"].directory / "o").read_bytes() == b"O"
    assert "a" in builder.files
    excluded = [
        sync_request.get("exclude-patterns")
        for sync_request in files.sync_requests
        if sync_request["dir-name"] == "context"
    ]
    assert excluded == [None, "b"]
    vertices = {vertex.name: vertex for status in client.statuses for vertex in status.vertexes}
    assert {"[internal] load build context", "[1/1] RUN it"} <= set(vertices)
    assert all(vertex.completed for vertex in vertices.values())
    assert b"".join(log.msg for status in client.statuses for log in status.logs) == b"hello\n"


@pytest.mark.needs("root")
async def test_build_without_secrets_credentials_or_exporters(builder: _FakeBuilder) -> None:
    async with _FakeBuildx(_frontend(builder), FakeSession({"context": _TREE, "dockerfile": _TREE})) as client:
        await client.build({}, exporters=())
    assert (builder.secret, builder.user) == (None, "")
    assert builder.request is not None
    assert builder.request.tags == ()


@pytest.mark.needs("root")
async def test_failed_build_reports_error_on_its_vertex(builder: _FakeBuilder) -> None:
    tree = {"Dockerfile": b"FROM x\nRUN false\n"}
    async with _FakeBuildx(_frontend(builder), FakeSession({"context": tree, "dockerfile": tree})) as client:
        with pytest.raises(GrpcCallFailed, match="it failed"):
            await client.build({})
    vertex = next(vertex for status in client.statuses for vertex in status.vertexes if vertex.name == "[1/1] RUN it")
    assert vertex.error == "it failed"


@pytest.mark.parametrize(
    ("attrs", "message"),
    [
        ({"filename": "Other"}, "Cannot locate specified Dockerfile: Other"),
        ({"surprise": "x"}, "'surprise'"),
        ({"context:x": "oci-layout://y"}, "use a directory, a git repository"),
    ],
)
@pytest.mark.needs("root")
async def test_invalid_build_attributes_are_rejected(
    builder: _FakeBuilder, attrs: dict[str, str], message: str
) -> None:
    async with _FakeBuildx(_frontend(builder), FakeSession({"context": _TREE, "dockerfile": _TREE})) as client:
        with pytest.raises(GrpcCallFailed, match=message):
            await client.build(attrs)


async def test_raw_llb_builds_are_rejected(builder: _FakeBuilder) -> None:
    """An empty definition has no operations, so it is accepted and yields an empty result."""
    async with _FakeBuildx(_frontend(builder), FakeSession()) as client:
        for ref, definition in (("x", Definition(operations=(b"1",))), ("y", Definition())):
            solve_call = client.caller.call(
                f"{_CONTROL}Solve", SolveRequest(ref=ref, definition=definition), SolveResponse
            )
            if definition.operations:
                with pytest.raises(GrpcCallFailed, match="LLB definitions are not supported"):
                    await solve_call
            else:
                assert (await solve_call).exporter_response == {}


async def test_client_can_stat_and_read_files_before_a_build(builder: _FakeBuilder) -> None:
    """Newer clients check for a policy file next to the Dockerfile, and `bake` reads its own file."""

    async def serve(_: web.Request) -> web.Response:
        return web.Response(text="some text")

    app = web.Application()
    app.router.add_get("/bake.hcl", serve)
    metadata = [("buildkit-controlapi-buildid", "b")]
    async with TestServer(app) as server, _FakeBuildx(_frontend(builder), FakeSession()) as client:

        async def call_bridge(method: str, request: ProtobufMessage, response_type: type[A]) -> A:
            return await client.caller.call(f"{_BRIDGE}{method}", request, response_type, metadata)

        solve_request = SolveRequest(ref="b", session="s", internal=True)
        solve_call = asyncio.ensure_future(client.caller.call(f"{_CONTROL}Solve", solve_request, SolveResponse))
        source = encode_protobuf(Operation(source=Source(identifier=str(server.make_url("/bake.hcl")))))
        final_operation = Operation(inputs=(Input(digest=f"sha256:{hashlib.sha256(source).hexdigest()}"),))
        definition = Definition(operations=(source, encode_protobuf(final_operation)))
        result = (await call_bridge("Solve", BridgeSolveRequest(definition=definition), BridgeSolveResponse)).result
        assert result is not None
        assert result.ref is not None
        ref = result.ref.id
        stat = (await call_bridge("StatFile", StatFileRequest(ref=ref, path="bake.hcl"), StatFileResponse)).stat
        assert stat is not None
        assert (stat.path, stat.size) == ("bake.hcl", 9)
        read_request = ReadFileRequest(ref=ref, path="/bake.hcl", range=FileRange(offset=5, length=3))
        assert (await call_bridge("ReadFile", read_request, ReadFileResponse)).data == b"tex"
        with pytest.raises(GrpcCallFailed, match="no such file"):
            await call_bridge("StatFile", StatFileRequest(ref=ref, path="Dockerfile.rego"), StatFileResponse)
        await call_bridge("Return", ReturnRequest(), Empty)
        assert (await solve_call).exporter_response == {}


async def test_worker_reports_platform_and_capabilities(builder: _FakeBuilder) -> None:
    async with _FakeBuildx(_frontend(builder), FakeSession()) as client:
        (worker,) = (await client.caller.call(f"{_CONTROL}ListWorkers", Empty(), ListWorkersResponse)).record
        pong = await client.caller.call(f"{_BRIDGE}Ping", Empty(), Pong)
    assert worker.platforms[0].os == "linux"
    assert {"return", "returnmap"} <= {cap.id for cap in pong.frontend if cap.enabled}


def test_error_details_include_dockerfile_source_and_line() -> None:
    from worker.builder.buildkit.errors import DockerfileStatusError, line_number_of_parse_error
    from worker.builder.buildkit.messages import SourceInfo
    from worker.builder.buildkit.protobuf import decode_protobuf

    error = BuildFailed("dockerfile parse error on line 7: odd", 1)
    assert line_number_of_parse_error(error) == 7
    status_error = DockerfileStatusError(error, SourceInfo(filename="Dockerfile", data=b"FROM x"), 7)
    (detail,) = decode_protobuf(status_error.details, RpcStatus).details
    payload = json.loads(detail.value)
    assert base64.b64decode(payload["info"]["data"]) == b"FROM x"
    assert payload["ranges"][0]["start"] == {"line": 7}
