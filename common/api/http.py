"""Provides request parsing, responses, error handling and streaming for the Engine API server and the manager's server.

Handlers raise the errors in common/errors.py. Clients only ever receive errors in Docker's {"message": …} format.
"""

from __future__ import annotations

import asyncio
import errno
import socket
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import structlog
from aiohttp import web

from common.aio.bounded_reads import read_bounded
from common.aio.timeouts import aligned_delay
from common.api.http_connection import HttpRunner, is_anonymous
from common.api.parse import parse_json
from common.errors import InvalidArgument, NoSpace, ShoalError, TooLarge, Unauthorized, Unavailable
from common.limits import INT64, MAX_JSON_BODY, out_of_range_message
from common.masking import mask_credentials
from common.reasons import ERROR_CODE_HEADER, ERROR_FIELD_HEADER, ErrorCode
from common.text.booleans import parse_query_bool

T = TypeVar("T")
Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
StreamFilter = Callable[[AsyncGenerator[bytes, None]], AsyncGenerator[bytes, None]]
BACKLOG = 4096  # all nodes of a large cluster may connect simultaneously
MAX_LARGE_BODY = 2 << 30  # bytes; must fit the whole cluster state
# Limits in bytes. URLs can carry filters, labels and build arguments; headers can carry credentials for many registries.
_HEADER_LIMITS: Mapping[str, Any] = dict.fromkeys(("max_line_size", "max_field_size"), 1 << 20)
_MAX_INLINE_JSON = 32 << 10  # bytes; larger bodies are parsed off the event loop
_ARCHIVE_SEND_BUFFER = 1 << 19  # bytes; the kernel doubles it, after limiting it to net.core.wmem_max
_ACCEPT_ITERATIONS = 4  # event loop iterations until an accepted connection has a handler
_DISCONNECT_POLL_INTERVAL = 1.0  # seconds
_MAX_NAMES, _MAX_NAME_LENGTH = 20, 200  # how many unknown fields are reported, and characters per name
_MAX_LOGGED_ERROR = 1000  # characters; an error may quote client input
_ANONYMOUS_LOG_INTERVAL = 60.0  # seconds between two log lines of one kind about anonymous requests
_UNKNOWN_FIELDS: web.RequestKey[list[str]] = web.RequestKey("ignored", list)
_STARTED_RESPONSE: web.RequestKey[web.StreamResponse] = web.RequestKey("begun", web.StreamResponse)

FORWARDED_ADDRESS: web.RequestKey[str] = web.RequestKey("forwarded_address", str)  # the client behind trusted proxies
JSON_STREAM_FILTER: web.RequestKey[StreamFilter] = web.RequestKey("json_stream_filter")  # set by a middleware
ERROR_COUNTS: web.AppKey[Counter[int]] = web.AppKey("refused", Counter)  # error responses by status
_STATUS_CLIENT_CLOSED = 499  # the client disconnected before the response
_STREAMS: web.AppKey[set[asyncio.Timeout]] = web.AppKey("streams", set)
_NEXT_ANONYMOUS_LOG: web.AppKey[dict[str, float]] = web.AppKey("next_anonymous_log", dict)  # loop time, by event

log = structlog.get_logger()
_encode = msgspec.json.Encoder(order="sorted").encode


def listen_tcp(host: str, port: int) -> socket.socket:
    """Open a listening TCP socket. `::` also accepts IPv4. Raises OSError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    dual_stack = host == "::" and socket.has_dualstack_ipv6()
    return socket.create_server((host, port), family=family, backlog=BACKLOG, dualstack_ipv6=dual_stack)


def client_address(request: web.BaseRequest) -> str:
    """Return the client's IP address, without the prefix that a dual-stack socket adds to an IPv4 one."""
    return request.get(FORWARDED_ADDRESS) or (request.remote or "").removeprefix("::ffff:")


async def listen_unix(runner: web.BaseRunner, path: Path) -> None:
    """Serve `runner` on a UNIX socket that only the current user can access. Raises OSError."""
    listener = socket.socket(socket.AF_UNIX)
    try:
        listener.bind(str(path))
        path.chmod(0o600)  # no client can connect until the socket listens
        await web.SockSite(runner, listener, backlog=BACKLOG).start()
    except BaseException:
        listener.close()
        raise


def create_http_runner(app: web.Application, runner_class: type[HttpRunner] = HttpRunner, **options: Any) -> HttpRunner:
    """Create the runner for an application. `options` override the default aiohttp server options."""
    return runner_class(app, **{"access_log": None, "shutdown_timeout": 1.0, **_HEADER_LIMITS, **options})


async def shutdown_server(runner: web.BaseRunner) -> None:
    """Shut down a server without leaking connections that were just accepted."""
    await stop_accepting(site._server for site in runner.sites if isinstance(site._server, asyncio.Server))
    await runner.cleanup()


async def stop_accepting(servers: Iterable[asyncio.Server]) -> None:
    """Accept no more connections, and wait until each accepted one has its protocol. Call this before closing a server.

    In Python 3.11, asyncio loses track of a connection accepted during shutdown. The client then hangs until the connection is garbage
    collected.
    """
    loop = asyncio.get_running_loop()
    for server in servers:
        for listener in server.sockets:
            loop.remove_reader(listener.fileno())
    for _ in range(_ACCEPT_ITERATIONS):
        await asyncio.sleep(0)


def json_response(value: Any, status: int = 200) -> web.Response:
    """Build a JSON response. Structs are encoded with Docker's field names."""
    return web.Response(body=_encode(value), status=status, content_type="application/json")


def empty_response(status: int = 204) -> web.Response:
    return web.Response(status=status)


async def read_json(request: web.Request, kind: type[T]) -> T:
    """Parse the JSON body as `kind`, treating an empty body as {}. Raises InvalidArgument or TooLarge.

    Unknown fields are recorded for `unknown_field_warnings`.
    """
    if (request.content_length or 0) > MAX_JSON_BODY:
        raise TooLarge(f"request body exceeds {MAX_JSON_BODY} bytes")
    data = await request.read()
    # aiohttp's own parser takes quadratic time for the parameters.
    content_type = request.headers.get("Content-Type", "application/json").partition(";")[0].strip().lower()
    if data and content_type not in ("application/json", "application/octet-stream"):
        raise InvalidArgument(f"unsupported Content-Type header ({content_type}): must be 'application/json'")
    unknown: list[str] = []
    parse = partial(parse_json, data or b"{}", kind, unknown)
    parsed = await asyncio.to_thread(parse) if await has_large_body(request) else parse()
    if unknown:
        record_unknown_fields(request, unknown)
    return parsed


async def has_large_body(request: web.Request) -> bool:
    """Return whether the body is large enough that processing it belongs in another thread."""
    return len(await request.read()) > _MAX_INLINE_JSON


def record_unknown_fields(request: web.Request, names: Sequence[str]) -> None:
    request[_UNKNOWN_FIELDS] = _truncate_names(names)
    if _should_log(request, "unknown fields ignored"):
        log.warning("unknown fields ignored", method=request.method, path=request.path, fields=request[_UNKNOWN_FIELDS])


def unknown_field_warnings(request: web.Request) -> list[str]:
    return [f"ignoring unknown field {name!r} in the request body" for name in request.get(_UNKNOWN_FIELDS, ())]


def _truncate_names(names: Sequence[str]) -> list[str]:
    return [name if len(name) <= _MAX_NAME_LENGTH else name[:_MAX_NAME_LENGTH] + "…" for name in names[:_MAX_NAMES]]


async def read_large_body(request: web.Request, limit: int = MAX_LARGE_BODY) -> bytes:
    """Read a body that may exceed the JSON limit. Raises TooLarge."""
    return await read_bounded(request.content, limit, "request body")


def query_bool(request: web.Request, name: str, default: bool = False) -> bool:
    """Parse a boolean query parameter as Docker does: "", 0, no, false and none are False, and any other value is True."""
    text = request.query.get(name)
    return default if text is None else parse_query_bool(text)


def query_int(request: web.Request, name: str, default: int | None = None) -> int | None:
    text = request.query.get(name, "")
    if not text:
        return default
    try:
        value = int(text)
    except ValueError:
        raise InvalidArgument(f"invalid value {text!r} for parameter {name!r}: must be an integer") from None
    if violation := out_of_range_message(value, INT64):
        raise InvalidArgument(f"parameter {name!r}: {violation}")
    return value


def required_query_int(request: web.Request, name: str) -> int:
    value = query_int(request, name)
    if value is None:
        raise InvalidArgument(f"missing required integer parameter {name!r}")
    return value


def abort_request(request: web.Request, error: ShoalError) -> None:
    """Abort the connection of a request whose handler is still running. If it has not responded yet, send `error` first."""
    transport = request.transport
    if transport is None:
        return
    is_hijacked = transport.get_protocol() is not request.protocol
    if not (transport.is_closing() or request.writer.output_size or is_hijacked):
        body = msgspec.json.encode({"message": error.message})
        status = f"HTTP/1.1 {error.status} {HTTPStatus(error.status).phrase}"
        headers = f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\nConnection: close"
        transport.write(f"{status}\r\n{headers}\r\n\r\n".encode() + body)
    transport.abort()


async def stream_response(
    request: web.Request,
    chunks: AsyncGenerator[bytes, None],
    content_type: str = "application/json",
    *,
    status: int = 200,
    headers: Mapping[str, str] | None = None,
    must_complete: bool = False,
    splits_lines: bool = False,
) -> web.StreamResponse:
    """Send a chunked response, flushing each chunk. If the client disconnects, close `chunks` and return normally.

    On server shutdown, the response ends cleanly. If `must_complete` is set, it is aborted instead, so that clients notice the
    truncation. With `splits_lines`, each line is a chunk of its own, for clients that parse a chunk as one document.
    """
    if "json" in content_type and JSON_STREAM_FILTER in request:
        chunks = request[JSON_STREAM_FILTER](chunks)
    response = create_stream_response(request, status=status, headers={"Content-Type": content_type, **(headers or {})})
    await response.prepare(request)
    try:
        with suppress(_ServerStopping):
            async with interrupt_on_disconnect(request), aclosing(chunks):
                async for chunk in chunks:
                    for part in chunk.splitlines(keepends=True) if splits_lines else [chunk]:
                        await response.write(part)
                must_complete = False
        if must_complete and request.transport is not None:
            request.transport.abort()
        await response.write_eof()
    except ConnectionResetError:
        pass
    return response


async def stream_archive(
    request: web.Request, chunks: AsyncGenerator[bytes, None], headers: Mapping[str, str] | None = None
) -> web.StreamResponse:
    """Send a tar archive like `stream_response`.

    A UNIX socket's buffer does not grow as TCP's does. At its default size no chunk fits, so asyncio would copy each one and wait.
    """
    connection = request.get_extra_info("socket")
    if connection is not None and connection.family == socket.AF_UNIX:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _ARCHIVE_SEND_BUFFER)
    return await stream_response(request, chunks, "application/x-tar", headers=headers, must_complete=True)


def create_stream_response(request: web.Request, **options: Any) -> web.StreamResponse:
    """Create a StreamResponse with `options`. If the client requests a WebSocket, send each write as a message instead.

    Browsers allow only six HTTP connections per host, but hundreds of WebSockets.
    """
    if request.method == "GET" and request.headers.get("Upgrade", "").lower() == "websocket":
        return _WebSocketStream(compress=request.secure)
    return web.StreamResponse(**options)


class _WebSocketStream(web.WebSocketResponse):
    async def write(self, data: Any) -> None:
        await self.send_bytes(data)


class _ServerStopping(Unavailable):
    """Signals server shutdown. It becomes an error response, or ends the stream if the response has started."""


@asynccontextmanager
async def interrupt_on_disconnect(request: web.Request) -> AsyncIterator[None]:
    """Interrupt the block with ConnectionResetError when the client disconnects, even if nothing is being written.

    On server shutdown, the block is interrupted with an exception that `stream_response` handles.
    """
    loop = asyncio.get_running_loop()
    scope = asyncio.timeout(None)
    open_streams = request.app[_STREAMS]
    timer: asyncio.TimerHandle | None = None

    def poll_connection() -> None:
        nonlocal timer
        if _is_disconnected(request):
            _interrupt_stream(scope)
        else:
            timer = loop.call_later(aligned_delay(_DISCONNECT_POLL_INTERVAL), poll_connection)

    timer = loop.call_later(_DISCONNECT_POLL_INTERVAL, poll_connection)
    open_streams.add(scope)
    try:
        async with scope:
            yield
    except TimeoutError:
        if not scope.expired():
            raise
        if scope not in open_streams:
            raise _ServerStopping("the daemon is shutting down: try again after it restarts") from None
        raise ConnectionResetError("client disconnected") from None
    finally:
        open_streams.discard(scope)
        timer.cancel()


@web.middleware
async def error_middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except ShoalError as error:
        return _error_response(request, error.message, error.status, error.code, error.field)
    except web.HTTPException as error:
        code = ErrorCode.UNKNOWN_ENDPOINT if error.status == 404 else ""
        return _error_response(request, _http_error_message(request, error), error.status, code)
    except web.RequestPayloadError:
        message = (
            "request body does not match its headers: check Content-Length, Transfer-Encoding and Content-Encoding"
        )
        return _error_response(request, message, InvalidArgument.status)
    except Exception as error:
        if isinstance(error, ConnectionError) and _is_disconnected(request):
            response: web.StreamResponse | None = request.get(_STARTED_RESPONSE)
            if response is None or isinstance(response, web.WebSocketResponse):  # the handshake may have failed
                return web.Response(status=_STATUS_CLIENT_CLOSED)
            return response
        if isinstance(error, OSError) and error.errno == errno.ENOSPC:
            return _error_response(
                request, f"no space left on device: {error.filename or 'the data directory'}", NoSpace.status
            )
        if _should_log(request, "request failed"):
            log.exception("request failed", path=request.path)
        return _error_response(request, mask_credentials(f"internal error: {type(error).__name__}: {error}"), 500)


def create_http_application() -> web.Application:
    """Create an application with this module's error handling and stream shutdown, but no routes."""
    app = web.Application(middlewares=[error_middleware], client_max_size=MAX_JSON_BODY)
    app[_STREAMS] = set()
    app[ERROR_COUNTS] = Counter()
    app[_NEXT_ANONYMOUS_LOG] = {}
    app.on_response_prepare.append(_record_response_start)
    app.on_response_prepare.append(_count_error)
    app.on_shutdown.append(_interrupt_streams)
    return app


def has_response_started(request: web.Request) -> bool:
    """Return whether the response headers have been sent. After that, `error_middleware` can only abort the connection."""
    return _STARTED_RESPONSE in request


async def _record_response_start(request: web.Request, response: web.StreamResponse) -> None:
    request[_STARTED_RESPONSE] = response


async def _count_error(request: web.Request, response: web.StreamResponse) -> None:
    if response.status >= 400 and response.status != _STATUS_CLIENT_CLOSED:
        request.app[ERROR_COUNTS][response.status] += 1


async def _interrupt_streams(app: web.Application) -> None:
    while app[_STREAMS]:
        _interrupt_stream(app[_STREAMS].pop())


def _interrupt_stream(stream: asyncio.Timeout) -> None:
    """Interrupt a stream at most once, since its client may disconnect just as the daemon stops."""
    if not stream.expired():
        stream.reschedule(asyncio.get_running_loop().time())


def _is_disconnected(request: web.Request) -> bool:
    return request.transport is None or request.transport.is_closing()


def _should_log(request: web.Request, event: str, status: int = 0) -> bool:
    """Return whether to log an event. Of those that anyone can cause, each kind is logged once per interval."""
    if not is_anonymous(request) and status != Unauthorized.status:
        return True

    now = asyncio.get_running_loop().time()
    next_times = request.app[_NEXT_ANONYMOUS_LOG]
    if now < next_times.get(event, now):
        return False
    next_times[event] = now + _ANONYMOUS_LOG_INTERVAL
    return True


def _error_response(
    request: web.Request, message: str, status: int, code: str = "", field: str = ""
) -> web.StreamResponse:
    response: web.StreamResponse | None = request.get(_STARTED_RESPONSE)
    if response is None:
        if status < 500 and _should_log(request, "request rejected", status):
            log.info(
                "request rejected",
                address=client_address(request),
                method=request.method,
                path=request.path,
                status=status,
                error=message[:_MAX_LOGGED_ERROR],
            )
        response = json_response({"message": message}, status)
        if code:
            response.headers[ERROR_CODE_HEADER] = str(code)
        if field:
            response.headers[ERROR_FIELD_HEADER] = field
        return response
    log.warning("response aborted", path=request.path, error=message)
    if request.transport is not None:
        request.transport.abort()  # headers are sent; the client must not treat the partial response as complete
    return response


def _http_error_message(request: web.Request, error: web.HTTPException) -> str:
    if error.status == 404:
        return "page not found"
    if error.status == 413:
        return f"request body exceeds {MAX_JSON_BODY} bytes"
    return f"{request.method} {request.path}: {error.reason}"
