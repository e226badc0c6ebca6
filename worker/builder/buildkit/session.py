"""Manages client sessions: the connections on which the daemon calls the client for files, credentials and secrets."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import suppress

from common.aio.rendezvous import Rendezvous
from common.errors import InvalidArgument, Unavailable
from worker.builder.buildkit.grpc import NOT_FOUND, UNIMPLEMENTED, GrpcCallFailed, GrpcClient, GrpcMessageStream
from worker.builder.buildkit.http2 import ByteTransport, Http2Connection, Http2StreamLost
from worker.builder.buildkit.session_messages import (
    Bytes,
    CheckAgentRequest,
    CheckAgentResponse,
    CredentialsRequest,
    CredentialsResponse,
    SecretRequest,
    SecretResponse,
)
from worker.images.distribution.credentials import ANONYMOUS, RegistryCredentials

_CHUNK_SIZE = 32 << 10  # bytes per message to an SSH agent
_SSH_SERVICE_PATH = "/moby.sshforward.v1.SSH/"
_HUB_HOST = "registry-1.docker.io"  # clients keep docker.io credentials under this host


class BuildSession:
    """Implements BuildClient over one client's session. Methods raise InvalidArgument if the client fails or disconnects."""

    def __init__(self, client: GrpcClient, shared_key: str = "") -> None:
        """Sessions with the same `shared_key` have the same client directories."""
        self.grpc_client = client
        self.shared_key = shared_key

    async def get_secret(self, id: str) -> bytes | None:
        try:
            path = "/moby.buildkit.secrets.v1.Secrets/GetSecret"
            return (await self.grpc_client.call(path, SecretRequest(id=id), SecretResponse)).data
        except GrpcCallFailed as failed:
            if failed.code in (NOT_FOUND, UNIMPLEMENTED):
                return None
            raise InvalidArgument(f"failed to get secret {id!r} from the client: {failed.message}") from None
        except Http2StreamLost as lost:
            raise InvalidArgument(f"failed to get secret {id!r} from the client: {lost}") from None

    async def get_credentials(self, registry: str) -> RegistryCredentials:
        """Return the client's credentials for a registry. A secret without a user name is an identity token."""
        host = _HUB_HOST if registry == "docker.io" else registry
        try:
            path = "/moby.filesync.v1.Auth/Credentials"
            response = await self.grpc_client.call(path, CredentialsRequest(host=host), CredentialsResponse)
        except (GrpcCallFailed, Http2StreamLost):
            return ANONYMOUS
        if not response.username:
            return RegistryCredentials(identity_token=response.secret) if response.secret else ANONYMOUS
        return RegistryCredentials(username=response.username, password=response.secret, server_address=registry)

    def get_cluster_credentials(self, registry: str) -> RegistryCredentials:
        return ANONYMOUS

    async def has_ssh_agent(self, id: str) -> bool:
        try:
            await self.grpc_client.call(f"{_SSH_SERVICE_PATH}CheckAgent", CheckAgentRequest(id=id), CheckAgentResponse)
        except GrpcCallFailed:
            return False
        except Http2StreamLost as error:
            raise InvalidArgument(f"failed to check the client's SSH agent {id!r}: {error}") from None
        return True

    async def forward_ssh_agent(self, id: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(GrpcCallFailed, Http2StreamLost, ConnectionError):
            async with self.grpc_client.open_stream(
                f"{_SSH_SERVICE_PATH}ForwardAgent", Bytes, [("buildkit.ssh.id", id)]
            ) as pipe:
                forwarder = asyncio.create_task(_forward_requests(reader, pipe))
                try:
                    while responses := await pipe.receive():
                        writer.writelines(response.data for response in responses)
                        await writer.drain()
                finally:
                    forwarder.cancel()
                    await asyncio.wait([forwarder])

    async def read_upload(self, path: str) -> AsyncGenerator[bytes, None]:
        """Stream the upload at this path: an archive that the client read from its standard input."""
        try:
            async with self.grpc_client.open_stream("/moby.upload.v1.Upload/Pull", Bytes, [("urlpath", path)]) as pipe:
                await pipe.end()
                while messages := await pipe.receive():
                    for message in messages:
                        yield message.data
        except (GrpcCallFailed, Http2StreamLost) as error:
            raise InvalidArgument(f"failed to read the upload from the client: {error}") from None


async def _forward_requests(reader: asyncio.StreamReader, pipe: GrpcMessageStream[Bytes, Bytes]) -> None:
    with suppress(Http2StreamLost, ConnectionError):
        while data := await reader.read(_CHUNK_SIZE):
            await pipe.send(Bytes(data=data))
        await pipe.end()


class GrpcTunnel:
    """A ByteTransport that carries a session's bytes as the messages of a gRPC call."""

    def __init__(self, pipe: GrpcMessageStream[Bytes, Bytes]) -> None:
        self._stream = pipe
        self._send_lock = asyncio.Lock()

    async def read(self) -> bytes:
        with suppress(GrpcCallFailed, Http2StreamLost):
            while messages := await self._stream.receive():
                if data := b"".join(message.data for message in messages):
                    return data
        return b""

    async def send(self, data: bytes) -> None:
        async with self._send_lock:
            try:
                await self._stream.send(Bytes(data=data))
            except Http2StreamLost as error:
                raise ConnectionResetError(str(error)) from None


class BuildSessions:
    """The currently connected sessions, by client-chosen id."""

    def __init__(self) -> None:
        self._connected: Rendezvous[BuildSession] = Rendezvous()

    async def serve(self, id: str, transport: ByteTransport, shared_key: str = "") -> None:
        connection = Http2Connection(transport)
        with self._connected.offer(id, BuildSession(GrpcClient(connection), shared_key)):
            await connection.run()

    async def get(self, id: str) -> BuildSession:
        """Return a session, waiting briefly for it to connect. Raises Unavailable."""
        try:
            return await self._connected.get(id)
        except TimeoutError:
            raise Unavailable(f"timed out waiting for client session {id!r} to connect") from None
