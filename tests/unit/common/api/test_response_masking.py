"""Tests that streams are masked without their handlers' help, and which values a response needs."""

from collections.abc import AsyncGenerator, Collection

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from common.api import http
from common.api.response_masking import mask_for_viewer
from common.auth.value_redaction import StackValues, ValuesByOwner


async def read_stream(content_type: str, *chunks: bytes) -> tuple[bytes, list[set[str]]]:
    """Return what a viewer receives, and the owners of each read of values."""
    reads = []

    async def read_values(owners: Collection[str]) -> ValuesByOwner:
        reads.append({*owners})
        return {"shop": StackValues(["stored-value"])}

    async def produce() -> AsyncGenerator[bytes, None]:
        for chunk in chunks:
            yield chunk

    async def stream(request: web.Request) -> web.StreamResponse:
        return await http.stream_response(request, produce(), content_type)

    async def serve(request: web.Request) -> web.StreamResponse:
        return await mask_for_viewer(request, stream, read_values)

    app = http.create_http_application()
    app.router.add_get("/", serve)
    async with TestClient(TestServer(app)) as client, client.get("/") as response:
        return await response.read(), reads


@pytest.mark.parametrize("prefix", [b"", b"\x1e"])
async def test_lines_are_masked_wherever_their_chunks_end(prefix: bytes) -> None:
    line = prefix + b'{"why":"stored-value"}\n'
    body, _ = await read_stream("application/json-seq", line[:14], line[14:] + line, line[:-1])
    assert body == (line * 3)[:-1].replace(b"stored-value", b"***")


async def test_line_reads_only_the_values_of_its_owners() -> None:
    running = b'{"type":"change","tasks":[{"id":"t","service":"s","slot":1,"state":"running","error":""}]}\n'
    failed = b'{"tasks":[{"service":"s","slot":1,"error":"failed"}],"services":[{"stack":"shop","why":"failed"}]}\n'
    assert await read_stream("application/x-ndjson", running, failed) == (running + failed, [{"s", "shop"}])


async def test_logs_are_not_masked() -> None:
    assert await read_stream("application/vnd.docker.raw-stream", b"stored-value") == (b"stored-value", [])


async def test_lines_of_one_chunk_share_a_read_of_the_values() -> None:
    lines = b'{"stack":"shop","why":"stored-value"}\n\n{"why":"a stored-value"}\n' * 50
    masked = lines.replace(b"stored-value", b"***")
    assert await read_stream("application/x-ndjson", lines) == (masked, [{"shop", ""}])
