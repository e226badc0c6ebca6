"""Provides a task behind the proxy testbed that fails on request."""

import asyncio
import json
from contextlib import closing, suppress

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import RequestReceived, StreamEnded

from common.model import WebRoute
from common.protocol.wire import WebSettings
from tests.harness.wait import eventually
from tests.harness.webproxy import ProxyTestbed, service
from worker.proxy.plan import ProxyInputs

HOST = "shop.internal"
TASK_ADDRESS = "127.0.1.9"
CLOSED = "the task closed the connection without a response"


class FailingTask:
    """Serves HTTP/1.1 with keep-alive, and fails in the way that a request's path names."""

    def __init__(self) -> None:
        self.paths: list[str] = []
        self.connections = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
            is_reused = False
            while await self._respond(reader, writer, is_reused=is_reused):
                is_reused = True

    async def serve_http2(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Respond to requests for "/", and close the connection at the end of any other.

        If it closed earlier, the proxy would reset the unfinished stream after its response, which curl then discards.
        """
        self.connections += 1
        connection = H2Connection(H2Configuration(client_side=False, header_encoding="ascii"))
        connection.initiate_connection()
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(65536):
                for event in connection.receive_data(data):
                    if isinstance(event, RequestReceived):
                        self.paths.append(dict(event.headers)[":path"])
                    elif isinstance(event, StreamEnded):
                        if self.paths[-1] != "/":
                            return
                        connection.send_headers(event.stream_id, [(":status", "200")], end_stream=True)
                writer.write(connection.data_to_send())

    async def _respond(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, is_reused: bool) -> bool:
        words = (await reader.readuntil(b"\r\n\r\n")).decode().lower().split()
        path = words[1]
        self.paths.append(path)
        if "expect:" in words:
            writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        if path == "/reject":
            writer.write(b"HTTP/1.1 413 Content Too Large\r\nContent-Length: 0\r\n\r\n")
            if "close" not in words:
                await reader.read()
            return False
        if path == "/hints":
            writer.write(b"HTTP/1.1 103 Early Hints\r\n\r\n")
        if path == "/shutdown":
            writer.write_eof()
        if "content-length:" in words and path != "/reset":
            await reader.readexactly(int(words[words.index("content-length:") + 1]))

        if path == "/invalid":
            writer.write(b"nonsense\r\n\r\n")
        if path in ("/hang", "/invalid"):
            await reader.read()
        elif path == "/" or (path == "/close-if-idle" and not is_reused):
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
            return True
        return False


async def route_to_task(testbed: ProxyTestbed, *routes: WebRoute) -> None:
    inputs = ProxyInputs(settings=WebSettings(pages={"sorry": b"Sorry"}))
    await testbed.set_services(service("shop", *routes, tasks=(TASK_ADDRESS,)), needs=inputs)


async def logged_errors(testbed: ProxyTestbed, count: int) -> list[tuple[int, str]]:
    await eventually(lambda: testbed.error_log.exists() and testbed.error_log.read_text().count("\n") >= count)
    lines = map(json.loads, testbed.error_log.read_text().splitlines())
    return [(line["status"], line["cause"]) for line in lines]
