"""What both HTTP servers (the Engine API's and the manager's) share: reading requests, answering, errors, streams.

An endpoint raises common.errors and answers through here; nothing but Docker's {"message": …} ever reaches a client as an error.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import structlog
from aiohttp import StreamReader, web

from common.errors import InvalidArgument, NoSpace, ShoalError, TooLarge, Unavailable
from common.limits import INT64, JSON_BODY, misfit
from common.masking import masked
from common.parse import parse_json

T = TypeVar("T")
Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
BACKLOG = 4096  # connections that may wait for a server: all nodes of a large cluster may come at once
LARGE_BODY = 2 << 30  # bytes of a cluster's whole state
_LONG_HEAD: Mapping[str, Any] = dict.fromkeys(("max_line_size", "max_field_size"), 1 << 20)
"""A server's limits in bytes: an address may hold filters, labels and a build's arguments, a header many registries' accounts."""
_ACCEPTING = 4  # turns of the event loop until an accepted connection has its handler
_LOOK = 1.0  # seconds between looks whether a silent stream's client is still there
_MAX_NAMES, _MAX_NAME = 20, 200  # unknown fields that are told of, and characters of each
_MAX_ERROR = 1000  # characters of a refusal in the log: it may quote what the client sent
_IGNORED: web.RequestKey[list[str]] = web.RequestKey("ignored", list)
_BEGUN: web.RequestKey[web.StreamResponse] = web.RequestKey("begun", web.StreamResponse)

REFUSED: web.AppKey[Counter[int]] = web.AppKey("refused", Counter)  # requests that were answered by an error, by status
_GONE = 499  # the status of an answer that nobody is there to read
_STREAMS: web.AppKey[set[asyncio.Timeout]] = web.AppKey("streams", set)

log = structlog.get_logger()
_encode = msgspec.json.Encoder(order="sorted").encode


def listen(host: str, port: int) -> socket.socket:
    """A socket that takes connections there; at `::` those over IPv4 too. Raises OSError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    both = host == "::" and socket.has_dualstack_ipv6()
    return socket.create_server((host, port), family=family, backlog=BACKLOG, dualstack_ipv6=both)


async def listen_unix(runner: web.BaseRunner, path: Path) -> None:
    """Serve what `runner` does on the UNIX socket `path`, for this user alone. Raises OSError."""
    mask = os.umask(0o177)
    try:
        await web.UnixSite(runner, str(path), backlog=BACKLOG).start()
    finally:
        os.umask(mask)


def runner(app: web.Application, kind: type[web.AppRunner] = web.AppRunner, **options: Any) -> web.AppRunner:
    """What serves an application. `options`: those of aiohttp's server that differ."""
    return kind(app, **{"access_log": None, "shutdown_timeout": 1.0, **_LONG_HEAD, **options})


async def end(runner: web.BaseRunner) -> None:
    """Close a server, but lose nobody who has just connected.

    Python 3.11's asyncio forgets a connection that it accepts while its server closes: the client would wait until some garbage collection.
    """
    loop = asyncio.get_running_loop()
    for server in (site._server for site in runner.sites):
        for listening in server.sockets if isinstance(server, asyncio.Server) else ():
            loop.remove_reader(listening.fileno())
    for _ in range(_ACCEPTING):
        await asyncio.sleep(0)
    await runner.cleanup()


def answer(value: Any, status: int = 200) -> web.Response:
    """A JSON answer; Structs are written in Docker's spelling."""
    return web.Response(body=_encode(value), status=status, content_type="application/json")


def empty(status: int = 204) -> web.Response:
    return web.Response(status=status)


async def body(request: web.Request, kind: type[T]) -> T:
    """The request's JSON body as `kind`; `ignored` tells what is not in it. Raises InvalidArgument (an empty body is {}), TooLarge."""
    if (request.content_length or 0) > JSON_BODY:
        raise TooLarge(f"the request's body is larger than {JSON_BODY} bytes")
    data = await request.read()
    if data and request.content_type not in ("application/json", "application/octet-stream"):
        raise InvalidArgument(f"unsupported Content-Type header ({request.content_type}): must be 'application/json'")
    unknown: list[str] = []
    parsed = parse_json(data or b"{}", kind, unknown)
    if unknown:
        pass_over(request, unknown)
    return parsed


def pass_over(request: web.Request, names: Sequence[str]) -> None:
    """Say in the log which parts of a request nothing is known of."""
    request[_IGNORED] = _few(names)
    log.warning("unknown fields ignored", method=request.method, path=request.path, fields=request[_IGNORED])


def ignored(request: web.Request) -> list[str]:
    """A sentence for each field of the request's body that nothing is known of, for the answer's warnings."""
    return [f"unknown field {name!r} in the request's body: it is ignored" for name in request.get(_IGNORED, ())]


def _few(names: Sequence[str]) -> list[str]:
    """A client may send any number of names of any length."""
    return [name if len(name) <= _MAX_NAME else name[:_MAX_NAME] + "…" for name in names[:_MAX_NAMES]]


async def large_body(request: web.Request, limit: int = LARGE_BODY) -> bytes:
    """The request's body, which may be larger than JSON's. Raises TooLarge."""
    return await bounded(request.content, limit, "the request's body")


async def bounded(stream: StreamReader, limit: int, what: str) -> bytes:
    """All of a stream. Raises TooLarge, which says `what` it is, as soon as there are more bytes than `limit`."""
    data = bytearray()
    async for piece in stream.iter_any():
        data += piece
        if len(data) > limit:
            raise TooLarge(f"{what} is larger than {limit} bytes")
    return bytes(data)


async def read_prefix(stream: StreamReader, size: int) -> bytes:
    """Read the first `size` bytes of a stream, or all of it if it is shorter. `stream.read(size)` may return fewer."""
    try:
        return await stream.readexactly(size)
    except asyncio.IncompleteReadError as error:
        return error.partial


def flag(request: web.Request, name: str, default: bool = False) -> bool:
    """A boolean query parameter as Docker reads it: absent → default; "", 0, no, false, none → False; else True."""
    text = request.query.get(name)
    return default if text is None else text.strip().lower() not in ("", "0", "no", "false", "none")


def number(request: web.Request, name: str, default: int | None = None) -> int | None:
    """A whole number among the query parameters. Raises InvalidArgument."""
    text = request.query.get(name, "")
    if not text:
        return default
    try:
        found = int(text)
    except ValueError:
        raise InvalidArgument(f"invalid value {text!r} of parameter {name!r}: a whole number is needed") from None
    if wrong := misfit(found, INT64):
        raise InvalidArgument(f"parameter {name!r}: {wrong}")
    return found


def required_number(request: web.Request, name: str) -> int:
    """The same for a parameter that must be given."""
    value = number(request, name)
    if value is None:
        raise InvalidArgument(f"parameter {name!r} is missing: a whole number is needed")
    return value


async def stream(
    request: web.Request,
    chunks: AsyncGenerator[bytes, None],
    content_type: str = "application/json",
    *,
    status: int = 200,
    headers: Mapping[str, str] | None = None,
    whole: bool = False,
) -> web.StreamResponse:
    """A chunked answer, flushed chunk by chunk; ends quietly, and closes `chunks`, when the client goes away.

    When the server stops, the answer is ended, unless it is `whole`: then it is cut, so that no client takes a part for all.
    """
    response = in_pieces(request, status=status, headers={"Content-Type": content_type, **(headers or {})})
    await response.prepare(request)
    try:
        with suppress(_Stopping):
            async with while_connected(request), aclosing(chunks):
                async for chunk in chunks:
                    await response.write(chunk)
                whole = False
        if whole and request.transport is not None:
            request.transport.abort()
        await response.write_eof()
    except ConnectionResetError:
        pass
    return response


def in_pieces(request: web.Request, **options: Any) -> web.StreamResponse:
    """An answer that is written piece by piece, with the `options` of a StreamResponse; to a browser that asks by a web socket, as its
    messages: browsers open six connections for all else, and hundreds of those."""
    if request.method == "GET" and request.headers.get("Upgrade", "").lower() == "websocket":
        return _Messages(compress=request.secure)
    return web.StreamResponse(**options)


class _Messages(web.WebSocketResponse):
    async def write(self, data: Any) -> None:
        await self.send_bytes(data)


class _Stopping(Unavailable):
    """The server stops: an answer where none has begun, else its end."""


@asynccontextmanager
async def while_connected(request: web.Request) -> AsyncIterator[None]:
    """Leave the block by ConnectionResetError when the client goes away, also where nothing is written for long.

    When the server stops, the block is left by an exception that `stream` knows.
    """
    loop = asyncio.get_running_loop()
    limit = asyncio.timeout(None)
    open_streams = request.app[_STREAMS]
    timer: asyncio.TimerHandle | None = None

    def look() -> None:
        nonlocal timer
        if _is_gone(request):
            _end(limit)
        else:
            timer = loop.call_later(_LOOK, look)

    timer = loop.call_later(_LOOK, look)
    open_streams.add(limit)
    try:
        async with limit:
            yield
    except TimeoutError:
        if not limit.expired():
            raise
        if limit not in open_streams:
            raise _Stopping("this daemon stops: try again once it is back") from None
        raise ConnectionResetError("the client went away") from None
    finally:
        open_streams.discard(limit)
        timer.cancel()


@web.middleware
async def errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Turn what a handler raises into an answer."""
    try:
        return await handler(request)
    except ShoalError as error:
        return _failure(request, error.message, error.status)
    except web.HTTPException as error:
        return _failure(request, _sentence(request, error), error.status)
    except web.RequestPayloadError:
        sentence = "the request's body is not what its headers say: check Content-Length, Transfer-Encoding and Content-Encoding"
        return _failure(request, sentence, InvalidArgument.status)
    except Exception as error:
        if isinstance(error, ConnectionError) and _is_gone(request):
            begun: web.StreamResponse | None = request.get(_BEGUN)
            if begun is None or isinstance(begun, web.WebSocketResponse):  # of which the handshake may be what failed
                return web.Response(status=_GONE)
            return begun
        if isinstance(error, OSError) and error.errno == errno.ENOSPC:
            return _failure(request, f"no space left on device: {error.filename or 'the data folder'}", NoSpace.status)
        log.exception("request failed", path=request.path)
        return _failure(request, masked(f"internal error: {type(error).__name__}: {error}"), 500)


def application() -> web.Application:
    """An application without routes, whose errors and streams are those of this module."""
    app = web.Application(middlewares=[errors], client_max_size=JSON_BODY)
    app[_STREAMS] = set()
    app[REFUSED] = Counter()
    app.on_response_prepare.append(_note_begun)
    app.on_response_prepare.append(_count_refused)
    app.on_shutdown.append(_end_streams)
    return app


def has_begun(request: web.Request) -> bool:
    """Whether an answer's head is out: what fails from then on can only cut it short, which `errors` does."""
    return _BEGUN in request


async def _note_begun(request: web.Request, response: web.StreamResponse) -> None:
    """What fails after the head went out can only be cut short."""
    request[_BEGUN] = response


async def _count_refused(request: web.Request, response: web.StreamResponse) -> None:
    if response.status >= 400 and response.status != _GONE:
        request.app[REFUSED][response.status] += 1


async def _end_streams(app: web.Application) -> None:
    while app[_STREAMS]:
        _end(app[_STREAMS].pop())


def _end(stream: asyncio.Timeout) -> None:
    """Once only: its client may go in the moment in which the daemon stops."""
    if not stream.expired():
        stream.reschedule(asyncio.get_running_loop().time())


def _is_gone(request: web.Request) -> bool:
    return request.transport is None or request.transport.is_closing()


def _failure(request: web.Request, message: str, status: int) -> web.StreamResponse:
    begun: web.StreamResponse | None = request.get(_BEGUN)
    if begun is None:
        if status < 500:
            log.info(
                "request refused", method=request.method, path=request.path, status=status, error=message[:_MAX_ERROR]
            )
        return answer({"message": message}, status)
    log.warning("answer cut short", path=request.path, error=message)
    if request.transport is not None:
        request.transport.abort()  # its head is out: a client must not take what it got for the whole answer
    return begun


def _sentence(request: web.Request, error: web.HTTPException) -> str:
    if error.status == 404:
        return "page not found"
    if error.status == 413:
        return f"the request's body is larger than {JSON_BODY} bytes"
    return f"{request.method} {request.path}: {error.reason}"
