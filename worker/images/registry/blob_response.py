"""Sends a blob or a range of it (RFC 9110, 14) in response to GET or HEAD, with sendfile or, over TLS, in large chunks."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Mapping
from contextlib import aclosing
from pathlib import Path

from aiohttp import web

from worker.images.registry.content import BlobDownloadReader

_TLS_CHUNK_SIZE = 256 << 10  # bytes; small chunks cost ten times as much to encrypt
_READ_SIZE = 1 << 20
_SEND_BUFFER_SIZE = 4 << 20  # bytes; large, so loopback clients need fewer loop iterations


async def send_blob_file(request: web.Request, path: Path, tag: str, headers: Mapping[str, str]) -> web.StreamResponse:
    """Send a file. `tag` is its immutable ETag. Raises FileNotFoundError."""
    with path.open("rb") as file:
        response, span = _build_response(request, os.fstat(file.fileno()).st_size, tag, headers)
        if span and request.method != "HEAD":
            await response.prepare(request)
            await _send_range(request, response, file.fileno(), span.start, span.stop)
            await response.write_eof()
        return response


async def send_downloading_blob(
    request: web.Request, download: BlobDownloadReader, size: int, tag: str, headers: Mapping[str, str]
) -> web.StreamResponse:
    """Send a blob that is still downloading. The final chunk is sent only after the blob has been verified."""
    response, span = _build_response(request, size, tag, headers)
    if span and request.method != "HEAD":
        async with aclosing(download.read_range(span)) as chunks:
            first = await anext(chunks)  # an error before the first chunk can still set the status
            await response.prepare(request)
            await response.write(first)
            async for chunk in chunks:
                await response.write(chunk)
        await response.write_eof()
    return response


def _build_response(
    request: web.Request, size: int, tag: str, headers: Mapping[str, str]
) -> tuple[web.StreamResponse, range]:
    """Return the response and the byte range to send, which is empty if there is no body."""
    headers = {**headers, "ETag": f'"{tag}"', "Accept-Ranges": "bytes"}
    if is_not_modified(request, tag):
        return web.Response(status=304, headers={"ETag": f'"{tag}"'}), range(0)
    span = _requested_range(request, size, tag)
    if span is None:
        return web.Response(status=416, headers={"Content-Range": f"bytes */{size}"}), range(0)
    status = 200
    if _should_honor_range(request, tag):
        status, headers["Content-Range"] = 206, f"bytes {span.start}-{span.stop - 1}/{size}"
    headers["Content-Length"] = str(len(span))
    if not span or request.method == "HEAD":
        return web.Response(status=status, headers=headers), range(0)
    return web.StreamResponse(status=status, headers=headers), span


def is_not_modified(request: web.Request, tag: str) -> bool:
    """Return whether If-None-Match shows that the client already has this content."""
    return any(etag.value in (tag, "*") for etag in request.if_none_match or ())


def _should_honor_range(request: web.Request, tag: str) -> bool:
    """Return whether to honor the Range header. A mismatched If-Range or multiple ranges get the whole content."""
    text = request.headers.get("Range", "")
    condition = request.headers.get("If-Range")
    return text.startswith("bytes=") and "," not in text and condition in (None, f'"{tag}"')


def _requested_range(request: web.Request, size: int, tag: str) -> range | None:
    """Return the requested byte range, or None if it is unsatisfiable."""
    if not _should_honor_range(request, tag):
        return range(size)
    try:
        span = request.http_range
    except ValueError:
        return None
    if span.start is None:
        return range(size)
    start = max(size + span.start, 0) if span.start < 0 else span.start
    end = min(size if span.stop is None else span.stop, size)
    return range(start, end) if start < end else None


async def _send_range(request: web.Request, response: web.StreamResponse, file: int, start: int, end: int) -> None:
    transport = request.transport
    if transport is None:
        raise ConnectionResetError("client disconnected")
    if transport.get_extra_info("ssl_object") is None:
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_SIZE)
        with os.fdopen(os.dup(file), "rb") as source:
            await asyncio.get_running_loop().sendfile(transport, source, start, end - start)
        return
    while start < end:
        data = memoryview(await asyncio.to_thread(os.pread, file, min(_READ_SIZE, end - start), start))
        if not data:
            raise ConnectionResetError("unexpected end of file")
        start += len(data)
        for offset in range(0, len(data), _TLS_CHUNK_SIZE):
            await response.write(data[offset : offset + _TLS_CHUNK_SIZE])
