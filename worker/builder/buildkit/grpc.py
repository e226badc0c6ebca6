"""Implements gRPC over HTTP/2 streams: length-prefixed messages followed by a status.

`GrpcServer` dispatches incoming calls, and `GrpcClient` makes outgoing ones.
"""

from __future__ import annotations

import base64
import inspect
import struct
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from typing import Any, Generic, TypeVar
from urllib.parse import unquote

import structlog

from common.errors import ShoalError, TooLarge
from common.masking import mask_credentials
from worker.builder.buildkit.http2 import Headers, Http2Connection, Http2Stream
from worker.builder.buildkit.protobuf import ProtobufMessage, decode_protobuf, encode_protobuf

Q = TypeVar("Q", bound=ProtobufMessage)
A = TypeVar("A", bound=ProtobufMessage)
OK, UNKNOWN, NOT_FOUND, UNIMPLEMENTED, INTERNAL = 0, 2, 5, 12, 13
_MAX_MESSAGE_SIZE = 16 << 20
_MESSAGE_PREFIX = struct.Struct(">?I")  # compressed flag, message length
_CONTENT_TYPE = ("content-type", "application/grpc")

log = structlog.get_logger()


class GrpcCallFailed(Exception):
    """The peer responded with a status other than OK."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


class GrpcStatusError(Exception):
    """Raised by a handler to respond with a gRPC status. `details` is an encoded google.rpc.Status."""

    def __init__(self, code: int, message: str, details: bytes = b"") -> None:
        super().__init__(message)
        self.code, self.message, self.details = code, message, details


class GrpcMessageStream(Generic[Q, A]):
    """Sends messages of type Q and receives messages of type A over one HTTP/2 stream."""

    def __init__(self, stream: Http2Stream, message_type: type[A]) -> None:
        self.stream = stream
        self._message_type = message_type
        self._buffer = bytearray()

    async def send(self, *messages: Q | bytes) -> None:
        """Send the messages. A bytes value is taken as already encoded."""
        encoded = [message if isinstance(message, bytes) else encode_protobuf(message) for message in messages]
        await self.stream.send(b"".join(_MESSAGE_PREFIX.pack(False, len(data)) + data for data in encoded))

    async def end(self) -> None:
        await self.stream.end()

    async def receive(self) -> list[A]:
        """Wait for messages and return all that have arrived, or [] at the end of the stream. Raises Http2StreamLost, GrpcCallFailed."""
        return [decode_protobuf(data, self._message_type) for data in await self.receive_encoded()]

    async def receive_encoded(self) -> list[bytes]:
        while not (messages := self._pop_messages()):
            data = await self.stream.read()
            if not data:
                _check_status(self.stream.headers)
                return []
            self._buffer += data
        return messages

    async def receive_one(self) -> A:
        """Return the first message. No further messages are expected."""
        messages = await self.receive()
        if not messages:
            raise GrpcCallFailed(INTERNAL, "gRPC stream ended without a message")
        return messages[0]

    def _pop_messages(self) -> list[bytes]:
        messages, offset, data = [], 0, bytes(self._buffer)
        while len(data) - offset >= _MESSAGE_PREFIX.size:
            compressed, length = _MESSAGE_PREFIX.unpack_from(data, offset)
            if compressed or length > _MAX_MESSAGE_SIZE:
                raise TooLarge(f"gRPC message of {length} bytes is too large or compressed")
            if (end := offset + _MESSAGE_PREFIX.size + length) > len(data):
                break
            messages.append(data[end - length : end])
            offset = end
        del self._buffer[:offset]
        return messages


def _check_status(headers: Mapping[str, str]) -> None:
    code = int(headers.get("grpc-status", UNKNOWN))
    if code != OK:
        raise GrpcCallFailed(code, unquote(headers.get("grpc-message", "")) or f"gRPC status {code}")


@dataclass(frozen=True)
class GrpcMethod:
    """A gRPC method. `handler(headers, request)` is a coroutine for a unary response, or an async generator for a stream.
    If `bidirectional`, it is a coroutine that receives the GrpcMessageStream instead of a request.
    """

    request: type[Any]
    handler: Callable[[Mapping[str, str], Any], Any]
    bidirectional: bool = False


def is_grpc_request(stream: Http2Stream) -> bool:
    return stream.headers.get("content-type", "").startswith(_CONTENT_TYPE[1])


class GrpcServer:
    """Dispatches calls to methods by path. `to_status` converts a ShoalError to a gRPC status."""

    def __init__(self, methods: Mapping[str, GrpcMethod], to_status: Callable[[ShoalError], GrpcStatusError]) -> None:
        self._methods = methods
        self._to_status = to_status

    async def __call__(self, stream: Http2Stream) -> None:
        path = stream.headers[":path"]
        try:
            method = self._methods.get(path)
            if method is None:
                raise GrpcStatusError(UNIMPLEMENTED, f"gRPC method {path} is not supported")
            pipe: GrpcMessageStream[Any, Any] = GrpcMessageStream(stream, method.request)
            if method.bidirectional:
                await stream.send_headers([(":status", "200"), _CONTENT_TYPE])
                await method.handler(stream.headers, pipe)
            else:
                await self._send_response(pipe, method.handler(stream.headers, await pipe.receive_one()))
            await _send_trailers(stream, OK)
        except GrpcStatusError as rejection:
            await _send_trailers(stream, rejection.code, rejection.message, rejection.details)
        except ShoalError as error:
            status = self._to_status(error)
            await _send_trailers(stream, status.code, status.message, status.details)
        except GrpcCallFailed as failure:
            await _send_trailers(stream, failure.code, failure.message)
        except (OSError, ValueError) as error:
            log.exception("gRPC call failed", path=path)
            await _send_trailers(stream, INTERNAL, mask_credentials(f"internal error: {type(error).__name__}: {error}"))

    @staticmethod
    async def _send_response(pipe: GrpcMessageStream[Any, Any], result: Any) -> None:
        if not inspect.isasyncgen(result):
            response = await result
            await pipe.stream.send_headers([(":status", "200"), _CONTENT_TYPE])
            await pipe.send(response)
            return
        await pipe.stream.send_headers([(":status", "200"), _CONTENT_TYPE])
        async with aclosing(result):
            async for message in result:
                await pipe.send(message)


async def _send_trailers(stream: Http2Stream, code: int, message: str = "", details: bytes = b"") -> None:
    trailers: Headers = [("grpc-status", str(code))]
    if message:
        trailers.append(("grpc-message", _percent_encode(message)))
    if details:
        trailers.append(("grpc-status-details-bin", base64.b64encode(details).decode().rstrip("=")))
    if not stream.headers_sent:
        trailers = [(":status", "200"), _CONTENT_TYPE, *trailers]
    await stream.send_headers(trailers, end=True)


def _percent_encode(text: str) -> str:
    """Percent-encode a status message as gRPC requires: "%" and every byte that is not printable ASCII."""
    return "".join(chr(b) if 0x20 <= b <= 0x7E and b != 0x25 else f"%{b:02X}" for b in text.encode())


class GrpcClient:
    """Makes gRPC calls over a connection on which the daemon is the HTTP/2 client."""

    def __init__(self, connection: Http2Connection) -> None:
        self._connection = connection

    @asynccontextmanager
    async def open_stream(
        self, path: str, answer: type[A], metadata: Iterable[tuple[str, str]] = ()
    ) -> AsyncIterator[GrpcMessageStream[Any, A]]:
        """Open a bidirectional streaming call, which ends when the block exits."""
        head = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "localhost")]
        stream = await self._connection.open_stream([*head, ("te", "trailers"), _CONTENT_TYPE, *metadata])
        try:
            yield GrpcMessageStream(stream, answer)
        finally:
            await stream.reset()

    async def call(
        self, path: str, request: ProtobufMessage, answer: type[A], metadata: Iterable[tuple[str, str]] = ()
    ) -> A:
        """Make a unary call. Raises GrpcCallFailed, Http2StreamLost."""
        async with self.open_stream(path, answer, metadata) as pipe:
            await pipe.send(request)
            await pipe.end()
            return await pipe.receive_one()
