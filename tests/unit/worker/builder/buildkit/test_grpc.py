"""Tests Shoal's gRPC client against its own server: unary and streaming calls, errors, flow control and cancellation."""

import asyncio
from collections.abc import AsyncIterator, Mapping

import pytest

from common.errors import NotFound
from tests.unit.worker.builder.buildkit.fakes import connection_pair, grpc_client
from worker.builder.buildkit.errors import to_grpc_error
from worker.builder.buildkit.grpc import (
    UNIMPLEMENTED,
    UNKNOWN,
    GrpcCallFailed,
    GrpcClient,
    GrpcMethod,
    GrpcServer,
    GrpcStatusError,
)
from worker.builder.buildkit.http2 import Http2Connection, Http2StreamLost
from worker.builder.buildkit.session_messages import Bytes

Headers = Mapping[str, str]


async def _echo(headers: Headers, request: Bytes) -> Bytes:
    return Bytes(data=request.data + headers.get("more", "").encode())


async def _stream_bytes(_: Headers, request: Bytes) -> AsyncIterator[Bytes]:
    for letter in request.data:
        yield Bytes(data=bytes([letter]))


async def _raise_not_found(_: Headers, __: Bytes) -> Bytes:
    raise NotFound("no such thing: 100 % – gone")


async def _raise_status(_: Headers, __: Bytes) -> Bytes:
    raise GrpcStatusError(7, "not today")


_METHODS = GrpcServer(
    {
        "/echo": GrpcMethod(Bytes, _echo),
        "/many": GrpcMethod(Bytes, _stream_bytes),
        "/missing": GrpcMethod(Bytes, _raise_not_found),
        "/refused": GrpcMethod(Bytes, _raise_status),
    },
    to_grpc_error,
)


async def test_unary_call() -> None:
    async with grpc_client(_METHODS) as caller:
        assert await caller.call("/echo", Bytes(data=b"a"), Bytes, [("more", "b")]) == Bytes(data=b"ab")


async def test_server_streaming_call() -> None:
    async with grpc_client(_METHODS) as caller, caller.open_stream("/many", Bytes) as pipe:
        await pipe.send(Bytes(data=b"xyz"))
        await pipe.end()
        received = []
        while messages := await pipe.receive():
            received += [message.data for message in messages]
        assert received == [b"x", b"y", b"z"]


@pytest.mark.parametrize(
    ("path", "code", "message"),
    [
        ("/missing", UNKNOWN, "no such thing: 100 % – gone"),
        ("/refused", 7, "not today"),
        ("/other", UNIMPLEMENTED, "gRPC method /other is not supported"),
    ],
)
async def test_errors_map_to_grpc_status(path: str, code: int, message: str) -> None:
    async with grpc_client(_METHODS) as caller:
        with pytest.raises(GrpcCallFailed) as caught:
            await caller.call(path, Bytes(), Bytes)
        assert (caught.value.code, caught.value.message) == (code, message)


async def test_message_larger_than_flow_control_window() -> None:
    data = bytes(range(256)) * (5 << 12)  # 5 MiB; the initial stream window is 64 KiB
    async with grpc_client(_METHODS) as caller:
        assert (await caller.call("/echo", Bytes(data=data), Bytes)).data == data


async def test_concurrent_calls() -> None:
    async with grpc_client(_METHODS) as caller:
        responses = await asyncio.gather(*(caller.call("/echo", Bytes(data=b"%d" % n), Bytes) for n in range(50)))
        assert [response.data for response in responses] == [b"%d" % n for n in range(50)]


async def test_closing_a_call_cancels_its_handler() -> None:
    started, finished = asyncio.Event(), asyncio.Event()

    async def slow(_: Headers, __: Bytes) -> Bytes:
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            finished.set()
        raise AssertionError

    async with grpc_client(GrpcServer({"/slow": GrpcMethod(Bytes, slow)}, to_grpc_error)) as caller:
        async with caller.open_stream("/slow", Bytes) as pipe:
            await pipe.send(Bytes(data=b"x"))
            await started.wait()
        await asyncio.wait_for(finished.wait(), 1)


async def test_peer_disconnect_fails_open_and_new_streams() -> None:
    near, far = connection_pair()
    connection = Http2Connection(near)
    async with asyncio.TaskGroup() as group:
        group.create_task(connection.run())
        await asyncio.sleep(0)
        async with GrpcClient(connection).open_stream("/never", Bytes) as pipe:
            far.close()
            with pytest.raises(Http2StreamLost):
                await pipe.receive()
    with pytest.raises(Http2StreamLost):
        await connection.open_stream([(":method", "POST"), (":scheme", "http"), (":path", "/x"), (":authority", "a")])


async def test_non_http2_input_closes_the_connection() -> None:
    near, far = connection_pair()
    connection = Http2Connection(near, _METHODS)
    await far.send(b"GET / HTTP/1.1\r\n\r\n")
    await asyncio.wait_for(connection.run(), 1)
