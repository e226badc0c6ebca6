"""Sends a POST request to another node's Engine API and streams the response."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing

import msgspec

from common.auth import caller
from common.errors import Unavailable, error_from_status
from common.net.tunnel_api import NodeLocation
from worker.api.transport.tunnel_stream import TunnelStream
from worker.api.tunnel.pool import NodeTunnelPool


async def post_to_node(
    pool: NodeTunnelPool, node: NodeLocation, path: str, body: msgspec.Struct
) -> AsyncGenerator[bytes, None]:
    """POST `body` as JSON and yield the response lines. Raises the node's error, TunnelNotServed or Unavailable."""
    rest = b""
    async with aclosing(stream_from_node(pool, node, path, body)) as chunks:
        async for chunk in chunks:
            *lines, rest = (rest + chunk).split(b"\n")
            for line in lines:
                yield line
    if rest:
        yield rest


async def stream_from_node(
    pool: NodeTunnelPool, node: NodeLocation, path: str, body: msgspec.Struct
) -> AsyncGenerator[bytes, None]:
    """Like `post_to_node`, but yield the response as it arrives. Only its content can show whether it is complete."""
    data = msgspec.json.encode(body)
    lines = [
        f"POST {path} HTTP/1.0",  # the response is not chunked and ends with the connection
        "Host: node",
        "Content-Type: application/json",
        f"Content-Length: {len(data)}",
        *(f"{name}: {text}" for name, text in caller.caller_headers().items()),
    ]
    try:
        async with pool.connect(node) as stream:
            await stream.send("\r\n".join([*lines, "", ""]).encode() + data)
            status, rest = await _read_response_head(stream)
            async with aclosing(_read_body(stream, rest)) as response:
                if status != 200:
                    raise _error_from_response(status, b"".join([chunk async for chunk in response]), node)
                async for chunk in response:
                    yield chunk
    except ConnectionError as error:
        raise Unavailable(f"lost connection to node {node.host} ({error}): try again") from None


async def _read_response_head(stream: TunnelStream) -> tuple[int, bytes]:
    """Read the response headers. Return the status and the body bytes received so far."""
    data = b""
    while b"\r\n\r\n" not in data:
        if not (chunk := await stream.read()):
            raise ConnectionResetError("incomplete response")
        data += chunk
    head, _, rest = data.partition(b"\r\n\r\n")
    return int(head.split()[1]), rest


async def _read_body(stream: TunnelStream, received: bytes) -> AsyncGenerator[bytes, None]:
    if received:
        yield received
    while chunk := await stream.read():
        yield chunk


def _error_from_response(status: int, body: bytes, node: NodeLocation) -> Exception:
    try:
        message = str(msgspec.json.decode(body)["message"])
    except (ValueError, KeyError, TypeError):
        message = f"status {status}"
    return error_from_status(status, f"node {node.host}: {message}")
