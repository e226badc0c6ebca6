"""Assembles the BuildKit services and serves the connections of the two API endpoints. Created for the first client."""

from __future__ import annotations

from collections.abc import Mapping

from common.errors import InvalidArgument
from worker.builder.base import ConfineBuild, ImageBuilder
from worker.builder.buildkit import SESSION_HEADER, SHARED_KEY_HEADER
from worker.builder.buildkit.bridge import LLBBridgeService
from worker.builder.buildkit.cache import BuildKitCacheService
from worker.builder.buildkit.control import BuildKitControlService, describe_buildkit_worker
from worker.builder.buildkit.errors import to_grpc_error
from worker.builder.buildkit.grpc import GrpcMessageStream, GrpcMethod, GrpcServer, is_grpc_request
from worker.builder.buildkit.history import BuildHistoryService
from worker.builder.buildkit.http2 import ByteTransport, Http2Connection, Http2Stream, StreamHandler
from worker.builder.buildkit.jobs import BuildJobs
from worker.builder.buildkit.outputs import BuildResultExporter
from worker.builder.buildkit.session import BuildSession, BuildSessions, GrpcTunnel
from worker.builder.buildkit.session_messages import Bytes
from worker.builder.pruning import BuildCache


class BuildKitFrontend:
    """The entry point for BuildKit clients. `name` is the node name, which clients see as the worker id."""

    def __init__(self, builder: ImageBuilder, cache: BuildCache, name: str, confine: ConfineBuild) -> None:
        self._sessions = BuildSessions()
        jobs, worker = BuildJobs(), describe_buildkit_worker(name)
        bridge = LLBBridgeService(builder, jobs, self._sessions, worker, confine)
        control = BuildKitControlService(jobs, bridge, BuildResultExporter(builder, self._sessions), worker)
        methods = (
            control.methods()
            | BuildHistoryService(jobs).methods()
            | BuildKitCacheService(cache).methods()
            | bridge.methods()
        )
        methods["/moby.buildkit.v1.Control/Session"] = GrpcMethod(
            Bytes, self._serve_tunneled_session, bidirectional=True
        )
        self._methods = GrpcServer(methods, to_grpc_error)

    async def serve_control(self, transport: ByteTransport, fallback: StreamHandler) -> bool:
        """Serve a connection until it closes, passing non-gRPC requests to `fallback`. Return whether there was any gRPC call."""
        called = False

        async def serve(stream: Http2Stream) -> None:
            nonlocal called
            called |= is_grpc_request(stream)
            await (self._methods if is_grpc_request(stream) else fallback)(stream)

        await Http2Connection(transport, serve).run()
        return called

    async def _serve_tunneled_session(self, headers: Mapping[str, str], pipe: GrpcMessageStream[Bytes, Bytes]) -> None:
        """Serve a session tunneled through a gRPC call, for clients that have only this connection."""
        if not (id := headers.get(SESSION_HEADER.lower(), "")):
            raise InvalidArgument(f"missing required header {SESSION_HEADER}")
        await self.serve_session(id, GrpcTunnel(pipe), headers.get(SHARED_KEY_HEADER.lower(), ""))

    async def get_session(self, id: str) -> BuildSession:
        """Return the session, waiting briefly for it to connect. Raises Unavailable."""
        return await self._sessions.get(id)

    async def serve_session(self, id: str, transport: ByteTransport, shared_key: str = "") -> None:
        await self._sessions.serve(id, transport, shared_key)
