"""Provides an in-memory connection and a fake buildx client session for the BuildKit tests."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

from worker.builder.buildkit.grpc import GrpcClient, GrpcMessageStream, GrpcMethod, GrpcServer, GrpcStatusError
from worker.builder.buildkit.http2 import Http2Connection, Http2Stream
from worker.builder.buildkit.session_messages import (
    DATA,
    FINISH,
    REQUEST,
    STAT,
    Bytes,
    CredentialsRequest,
    CredentialsResponse,
    Packet,
    SecretRequest,
    SecretResponse,
    Stat,
)


class MemoryConnection:
    """Represents one end of an in-memory connection."""

    def __init__(self) -> None:
        self._inbox: asyncio.Queue[bytes] = asyncio.Queue()
        self.other: MemoryConnection
        self.sent = 0

    async def read(self) -> bytes:
        return await self._inbox.get()

    async def send(self, data: bytes) -> None:
        self.sent += len(data)
        self.other._inbox.put_nowait(data)

    def close(self) -> None:
        self._inbox.put_nowait(b"")
        self.other._inbox.put_nowait(b"")


def connection_pair() -> tuple[MemoryConnection, MemoryConnection]:
    first, second = MemoryConnection(), MemoryConnection()
    first.other, second.other = second, first
    return first, second


@asynccontextmanager
async def grpc_client(serve: Callable[[Http2Stream], Any]) -> AsyncIterator[GrpcClient]:
    """Yield a gRPC client whose calls are handled by `serve`."""
    client_end, server_end = connection_pair()
    client, server = Http2Connection(client_end), Http2Connection(server_end, serve)
    async with asyncio.TaskGroup() as group:
        group.create_task(client.run())
        group.create_task(server.run())
        await asyncio.sleep(0)
        yield GrpcClient(client)
        client_end.close()


@dataclass
class FakeSession:
    """Serves a client's directories, secrets and registry credentials.

    `directories` maps each directory name to {path: content}, where None is a subdirectory and a string is a symlink target.
    """

    directories: Mapping[str, Mapping[str, bytes | str | None]] = field(default_factory=dict)
    secrets: Mapping[str, bytes] = field(default_factory=dict)
    credentials: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    uploads: Mapping[str, bytes] = field(default_factory=dict)
    stats: list[Stat] | None = None  # overrides the listing derived from `directories`
    sync_requests: list[dict[str, str]] = field(default_factory=list)
    received: bytearray = field(default_factory=bytearray)

    async def serve(self, stream: Http2Stream) -> None:
        path = stream.headers[":path"]
        if path == "/moby.filesync.v1.FileSync/DiffCopy":
            await stream.send_headers([(":status", "200"), ("content-type", "application/grpc")])
            await self._diff_copy(GrpcMessageStream(stream, Packet))
            await stream.send_headers([("grpc-status", "0")], end=True)
        elif path == "/moby.upload.v1.Upload/Pull":
            await stream.send_headers([(":status", "200")])
            await GrpcMessageStream[Bytes, Bytes](stream, Bytes).send(
                Bytes(data=self.uploads[stream.headers["urlpath"]])
            )
            await stream.send_headers([("grpc-status", "0")], end=True)
        elif path == "/moby.filesync.v1.FileSend/DiffCopy":
            await stream.send_headers([(":status", "200")])
            pipe: GrpcMessageStream[Bytes, Bytes] = GrpcMessageStream(stream, Bytes)
            stream.headers["grpc-status"] = "0"  # clients send no status, so fake one
            while chunks := await pipe.receive():
                self.received += b"".join(chunk.data for chunk in chunks)
            await stream.send_headers([("grpc-status", "0")], end=True)
        else:
            await GrpcServer(self._grpc_methods(), lambda error: GrpcStatusError(2, error.message))(stream)

    def _grpc_methods(self) -> dict[str, GrpcMethod]:
        return {
            "/moby.buildkit.secrets.v1.Secrets/GetSecret": GrpcMethod(SecretRequest, self._secret),
            "/moby.filesync.v1.Auth/Credentials": GrpcMethod(CredentialsRequest, self._credentials),
        }

    async def _secret(self, _: Mapping[str, str], request: SecretRequest) -> SecretResponse:
        if request.id not in self.secrets:
            raise GrpcStatusError(5, "secret not found")
        return SecretResponse(data=self.secrets[request.id])

    async def _credentials(self, _: Mapping[str, str], request: CredentialsRequest) -> CredentialsResponse:
        name, secret = self.credentials.get(request.host, ("", ""))
        return CredentialsResponse(username=name, secret=secret)

    async def _diff_copy(self, pipe: GrpcMessageStream[Packet, Packet]) -> None:
        headers = pipe.stream.headers
        self.sync_requests.append(dict(headers))
        files = self.directories.get(headers["dir-name"], {})
        if "followpaths" in headers:
            files = {name: content for name, content in files.items() if name in headers["followpaths"].split(",")}
        stats = self.stats or [_stat(name, content) for name, content in sorted(files.items())]
        for stat in stats:
            await pipe.send(Packet(type=STAT, stat=stat))
        await pipe.send(Packet(type=STAT))
        pipe.stream.headers["grpc-status"] = "0"
        with suppress(StopAsyncIteration):
            while packets := await pipe.receive():
                for packet in packets:
                    if packet.type == FINISH:
                        await pipe.send(Packet(type=FINISH))
                        return
                    assert packet.type == REQUEST
                    content = files.get(stats[packet.id].path, b"")
                    assert isinstance(content, bytes)
                    for start in range(0, len(content), 32768):
                        await pipe.send(Packet(type=DATA, id=packet.id, data=content[start : start + 32768]))
                    await pipe.send(Packet(type=DATA, id=packet.id))


def _stat(name: str, content: bytes | str | None) -> Stat:
    if content is None:
        return Stat(path=name, mode=1 << 31 | 0o755)
    if isinstance(content, str):
        return Stat(path=name, mode=1 << 27 | 0o777, linkname=content)
    return Stat(path=name, mode=0o640, size=len(content), mod_time=1_700_000_000_000_000_000)
