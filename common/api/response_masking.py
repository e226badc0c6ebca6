"""Masks the JSON responses and streams of the manager and the daemon. Handlers mask no values themselves.

The view role gets neither the fields that can hold secrets nor stored values in any other: see the rules in common/auth.
The other roles can read their stored values, but see none unasked in the summary of a failure.

Logs are not masked. Neither is the error that rejects a request: it quotes the request, so a mask would confirm a guessed value.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection
from contextlib import aclosing
from functools import partial
from typing import Any

import msgspec
from aiohttp import web

from common.api import http
from common.auth.redaction import without_secrets
from common.auth.value_redaction import (
    OUTSIDE_STACKS,
    MaskableText,
    ValueReader,
    ValuesByOwner,
    find_failure_summaries,
    find_private_texts,
    mask_texts,
)
from common.container_output import may_quote_container

_MAX_INLINE_SIZE = 32 << 10  # bytes; larger documents are searched off the event loop
_RECORD_SEPARATOR = b"\x1e"  # precedes each line of application/json-seq

_MaskJson = Callable[[list[bytes]], Awaitable[list[bytes]]]
_ParsedDocument = tuple[Any, list[MaskableText]]


async def mask_for_viewer(request: web.Request, handler: http.Handler, read_values: ValueReader) -> web.StreamResponse:
    return await _mask_response(request, handler, partial(_mask_json, _parse_for_viewer, read_values))


async def mask_failure_summaries(
    request: web.Request, handler: http.Handler, read_values: ValueReader
) -> web.StreamResponse:
    async def mask(bodies: list[bytes]) -> list[bytes]:
        if not any(map(may_quote_container, bodies)):
            return bodies
        return await _mask_json(_parse_failures, read_values, bodies)

    return await _mask_response(request, handler, mask)


async def _mask_response(request: web.Request, handler: http.Handler, mask: _MaskJson) -> web.StreamResponse:
    mask_stream: http.StreamFilter = partial(_mask_lines, mask)
    request[http.JSON_STREAM_FILTER] = mask_stream
    response = await handler(request)
    if isinstance(response, web.Response) and response.content_type == "application/json" and response.body:
        assert isinstance(response.body, bytes)
        [response.body] = await mask([response.body])
    return response


async def _mask_lines(mask: _MaskJson, chunks: AsyncGenerator[bytes, None]) -> AsyncGenerator[bytes, None]:
    """Mask a stream of JSON lines. A chunk can hold a part of a line, or several lines."""
    parts = []
    async with aclosing(chunks):
        async for chunk in chunks:
            parts.append(chunk)
            if chunk.endswith(b"\n"):
                lines = b"".join(parts).splitlines()
                parts.clear()
                yield await _mask_together(mask, lines) + b"\n"
    if rest := b"".join(parts):
        yield await _mask_together(mask, rest.splitlines())


async def _mask_together(mask: _MaskJson, lines: list[bytes]) -> bytes:
    """Mask the lines with one read of the values, which costs far more than a line."""
    bodies = [line.removeprefix(_RECORD_SEPARATOR) for line in lines]
    masked = iter(await mask([body for body in bodies if body]))
    return b"\n".join(
        line.removesuffix(body) + next(masked) if body else line for line, body in zip(lines, bodies, strict=True)
    )


async def _mask_json(
    parse: Callable[[bytes], _ParsedDocument], read_values: ValueReader, bodies: list[bytes]
) -> list[bytes]:
    """Read only the values that these documents need, so that an event costs the same in a cluster of any size."""
    is_large = sum(map(len, bodies)) > _MAX_INLINE_SIZE
    parsing = map(parse, bodies)
    parsed = await asyncio.to_thread(list, parsing) if is_large else list(parsing)
    documents = [document for document, _ in parsed]
    texts = [text for _, found in parsed for text in found]
    if not texts and not is_large:
        return [*map(msgspec.json.encode, documents)]

    values = await read_values({text.owner or OUTSIDE_STACKS for text in texts}) if texts else {}
    return await asyncio.to_thread(_encode_masked, documents, texts, values)


def _encode_masked(documents: list[Any], texts: Collection[MaskableText], values: ValuesByOwner) -> list[bytes]:
    mask_texts(texts, values)
    return [*map(msgspec.json.encode, documents)]


def _parse_for_viewer(body: bytes) -> _ParsedDocument:
    document = without_secrets(msgspec.json.decode(body))
    return document, [*find_private_texts(document)]


def _parse_failures(body: bytes) -> _ParsedDocument:
    """Of a list, decode only the items that have failed, which are few among thousands of tasks."""
    if not may_quote_container(body):
        return msgspec.Raw(body), []
    if body.startswith(b"["):
        items = msgspec.json.decode(body, type=list[msgspec.Raw])
        document = [msgspec.json.decode(item) if may_quote_container(bytes(item)) else item for item in items]
    else:
        document = msgspec.json.decode(body)
    return document, [*find_failure_summaries(document)]
