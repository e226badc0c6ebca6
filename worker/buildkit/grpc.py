"""gRPC over HTTP/2 streams: messages with their length before them, and a status at the end.

`Methods` serves calls (a handler answers with one message, or is an asynchronous generator of many); `Caller` makes them.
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
from common.masking import masked
from worker.buildkit.http2 import Headers, Link, Stream
from worker.buildkit.protobuf import Message, decode, encode

Q = TypeVar("Q", bound=Message)
A = TypeVar("A", bound=Message)
OK, UNKNOWN, NOT_FOUND, UNIMPLEMENTED, INTERNAL = 0, 2, 5, 12, 13
_MAX_MESSAGE = 16 << 20
_PREFIX = struct.Struct(">?I")  # of a message: whether it is compressed, its length
_TYPE = ("content-type", "application/grpc")

log = structlog.get_logger()


class CallFailed(Exception):
    """The other side answered with a status that is not OK."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


class Refused(Exception):
    """What a handler answers with instead: a gRPC status. `details` is an encoded google.rpc.Status."""

    def __init__(self, code: int, message: str, details: bytes = b"") -> None:
        super().__init__(message)
        self.code, self.message, self.details = code, message, details


class Pipe(Generic[Q, A]):
    """Typed messages over one stream: Q out, A in."""

    def __init__(self, stream: Stream, receives: type[A]) -> None:
        self.stream = stream
        self._receives = receives
        self._buffer = bytearray()

    async def send(self, *messages: Q | bytes) -> None:
        """Bytes are a message that is encoded already."""
        encoded = [message if isinstance(message, bytes) else encode(message) for message in messages]
        await self.stream.send(b"".join(_PREFIX.pack(False, len(data)) + data for data in encoded))

    async def end(self) -> None:
        await self.stream.end()

    async def receive(self) -> list[A]:
        """All messages that have arrived, at least one; none at the end. Raises StreamLost, CallFailed."""
        return [decode(data, self._receives) for data in await self.receive_encoded()]

    async def receive_encoded(self) -> list[bytes]:
        """The same for who need not look into each."""
        while not (whole := self._whole()):
            data = await self.stream.some()
            if not data:
                _check_status(self.stream.headers)
                return []
            self._buffer += data
        return whole

    async def one(self) -> A:
        """The first message; what follows it is not expected."""
        found = await self.receive()
        if not found:
            raise CallFailed(INTERNAL, "the call ended without an answer")
        return found[0]

    def _whole(self) -> list[bytes]:
        found, at, data = [], 0, bytes(self._buffer)
        while len(data) - at >= _PREFIX.size:
            compressed, length = _PREFIX.unpack_from(data, at)
            if compressed or length > _MAX_MESSAGE:
                raise TooLarge(f"a gRPC message of {length} bytes, or a compressed one, is not taken")
            if (end := at + _PREFIX.size + length) > len(data):
                break
            found.append(data[end - length : end])
            at = end
        del self._buffer[:at]
        return found


def _check_status(headers: Mapping[str, str]) -> None:
    code = int(headers.get("grpc-status", UNKNOWN))
    if code != OK:
        raise CallFailed(code, unquote(headers.get("grpc-message", "")) or f"gRPC status {code}")


@dataclass(frozen=True)
class Method:
    """`handler(headers, request)`: a coroutine for one answer, an asynchronous generator for a stream of them. With `both_ways` it is a
    coroutine that gets the Pipe itself."""

    request: type[Any]
    handler: Callable[[Mapping[str, str], Any], Any]
    both_ways: bool = False


def is_call(stream: Stream) -> bool:
    return stream.headers.get("content-type", "").startswith(_TYPE[1])


class Methods:
    """Serves a table of methods by their paths; `explain` turns a ShoalError into a status."""

    def __init__(self, table: Mapping[str, Method], explain: Callable[[ShoalError], Refused]) -> None:
        self._table = table
        self._explain = explain

    async def __call__(self, stream: Stream) -> None:
        path = stream.headers[":path"]
        try:
            method = self._table.get(path)
            if method is None:
                raise Refused(UNIMPLEMENTED, f"{path} is not supported by this engine's builder")
            pipe: Pipe[Any, Any] = Pipe(stream, method.request)
            if method.both_ways:
                await stream.send_headers([(":status", "200"), _TYPE])
                await method.handler(stream.headers, pipe)
            else:
                await self._answer(pipe, method.handler(stream.headers, await pipe.one()))
            await _finish(stream, OK)
        except Refused as refused:
            await _finish(stream, refused.code, refused.message, refused.details)
        except ShoalError as error:
            told = self._explain(error)
            await _finish(stream, told.code, told.message, told.details)
        except CallFailed as failed:
            await _finish(stream, failed.code, failed.message)
        except (OSError, ValueError) as error:
            log.exception("call failed", path=path)
            await _finish(stream, INTERNAL, masked(f"internal error: {type(error).__name__}: {error}"))

    @staticmethod
    async def _answer(pipe: Pipe[Any, Any], result: Any) -> None:
        if not inspect.isasyncgen(result):
            answer = await result
            await pipe.stream.send_headers([(":status", "200"), _TYPE])
            await pipe.send(answer)
            return
        await pipe.stream.send_headers([(":status", "200"), _TYPE])
        async with aclosing(result):
            async for message in result:
                await pipe.send(message)


async def _finish(stream: Stream, code: int, message: str = "", details: bytes = b"") -> None:
    trailers: Headers = [("grpc-status", str(code))]
    if message:
        trailers.append(("grpc-message", _quoted(message)))
    if details:
        trailers.append(("grpc-status-details-bin", base64.b64encode(details).decode().rstrip("=")))
    if not stream.answered:
        trailers = [(":status", "200"), _TYPE, *trailers]
    await stream.send_headers(trailers, end=True)


def _quoted(text: str) -> str:
    """As gRPC writes a status message: printable ASCII but "%" stays, the bytes of the rest become %XX."""
    return "".join(chr(b) if 0x20 <= b <= 0x7E and b != 0x25 else f"%{b:02X}" for b in text.encode())


class Caller:
    """Makes calls over a link on which we are the client."""

    def __init__(self, link: Link) -> None:
        self._link = link

    @asynccontextmanager
    async def open(
        self, path: str, answer: type[A], metadata: Iterable[tuple[str, str]] = ()
    ) -> AsyncIterator[Pipe[Any, A]]:
        """A call whose messages go both ways. Leaving the block ends it."""
        head = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "localhost")]
        stream = await self._link.open([*head, ("te", "trailers"), _TYPE, *metadata])
        try:
            yield Pipe(stream, answer)
        finally:
            await stream.give_up()

    async def call(self, path: str, request: Message, answer: type[A], metadata: Iterable[tuple[str, str]] = ()) -> A:
        """One message there, one back. Raises CallFailed, StreamLost."""
        async with self.open(path, answer, metadata) as pipe:
            await pipe.send(request)
            await pipe.end()
            return await pipe.one()
