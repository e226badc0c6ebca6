"""Tests that one route cannot use all of the real HAProxy's connections, on a node whose memory allows only a few hundred."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from pathlib import Path

import pytest
from h2.connection import H2Connection
from h2.events import ResponseReceived

from common.model import NodeDescription, WebRoute
from common.protocol.wire import WebSettings
from tests.harness.wait import eventually
from tests.harness.webproxy import LOOPBACK_ADDRESS, PORT, ProxyTestbed, proxy_testbed, service
from worker.proxy import configuration
from worker.proxy.capacity import GUARANTEED_REQUESTS
from worker.proxy.load import ProxyLoad
from worker.proxy.plan import ProxyInputs

pytestmark = pytest.mark.debian_haproxy

CAPACITY = 220
SHARE = 200
STREAMING_TASK = "127.0.1.2"
CHAT = service("chat", WebRoute(host="chat.internal", tls="both"), tasks=(STREAMING_TASK,))
SHOP = service("shop", WebRoute(host="shop.internal", tls="both"))
UPGRADE = (
    b"GET /socket HTTP/1.1\r\nHost: chat.internal\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)
SWITCHED = (
    b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n"
)
EVENT_STREAM = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n"


class Visitors:
    """Opens connections to the proxy, and keeps them open until `leave`."""

    def __init__(self) -> None:
        self._connections = ExitStack()

    def leave(self) -> None:
        self._connections.close()

    async def connect(self, port: int = 80, protocol: str = "") -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect with TLS if there is an ALPN `protocol`."""
        tls = {"ssl": create_tls_context(protocol), "server_hostname": "chat.internal"} if protocol else {}
        reader, writer = await asyncio.open_connection(LOOPBACK_ADDRESS, port, **tls)
        self._connections.callback(writer.transport.abort)
        return reader, writer

    async def open_websockets_until_refused(self, port: int = 80, protocol: str = "") -> int:
        """Return how many were accepted. The refusal must be status 503, and must close its connection."""
        for count in range(2 * CAPACITY):
            async with asyncio.timeout(20):
                reader, writer = await self.connect(port, protocol)
                writer.write(UPGRADE)
                status = (await reader.readline()).split()[1]
                if status != b"101":
                    assert status == b"503"
                    return count
        pytest.fail("no WebSocket was refused")

    async def open_event_streams(self, count: int) -> list[int]:
        """Return the statuses of requests on one HTTP/2 connection, until the proxy closes it."""
        reader, writer = await self.connect(443, "h2")
        connection = H2Connection()
        connection.initiate_connection()
        headers = [(":method", "GET"), (":scheme", "https"), (":authority", "chat.internal"), (":path", "/events")]
        statuses: list[int] = []
        for sent in range(1, count + 1):
            connection.send_headers(connection.get_next_available_stream_id(), headers, end_stream=True)
            writer.write(connection.data_to_send())
            while len(statuses) < sent:
                if not (data := await asyncio.wait_for(reader.read(65536), 20)):
                    return statuses
                responses = (event for event in connection.receive_data(data) if isinstance(event, ResponseReceived))
                statuses += [int(dict(response.headers)[b":status"]) for response in responses]
        return statuses


def create_tls_context(protocol: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols([protocol])
    return context


def create_client_hello() -> bytes:
    sent = ssl.MemoryBIO()
    client = create_tls_context("h2").wrap_bio(ssl.MemoryBIO(), sent, server_hostname="chat.internal")
    with suppress(ssl.SSLWantReadError):
        client.do_handshake()
    return sent.read()


@asynccontextmanager
async def streaming_task() -> AsyncIterator[None]:
    """Run a task that starts a response to anything, and never ends it."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError):
            writer.write(SWITCHED if b"/socket" in await reader.read(65536) else EVENT_STREAM)
            await reader.read()

    async with await asyncio.start_server(respond, STREAMING_TASK, PORT):
        yield


@asynccontextmanager
async def small_proxy(directory: Path) -> AsyncIterator[tuple[ProxyTestbed, Visitors]]:
    async with proxy_testbed(directory) as testbed, streaming_task():
        visitors = Visitors()
        try:
            yield testbed, visitors
        finally:
            visitors.leave()


@pytest.fixture(autouse=True)
def small_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("worker.proxy.process.memory_bytes", lambda: CAPACITY * (32 << 10))
    monkeypatch.setattr("worker.proxy.load.POLL_INTERVAL", 0.05)

    # HAProxy rejects an inherited descriptor whose number exceeds what it needs, and this process holds both ends of each connection.
    render = configuration._global_section
    monkeypatch.setattr(configuration, "_global_section", lambda plan: f"{render(plan)}\n  maxpipes 1000")


async def wait_for_routes_at_share(testbed: ProxyTestbed, *routes: str) -> None:
    await eventually(lambda: testbed.proxy.describe(NodeDescription()).routes_at_share == [*routes])


async def assert_shop_responds(testbed: ProxyTestbed) -> None:
    for url in ("http://shop.internal/", "https://shop.internal/"):
        assert (await testbed.get(url)).status == 200


async def test_websockets_of_one_route_leave_room_for_another(tmp_path: Path) -> None:
    async with small_proxy(tmp_path) as (testbed, visitors):
        await testbed.set_services(CHAT, SHOP)
        assert await visitors.open_websockets_until_refused() == SHARE

        await assert_shop_responds(testbed)
        await wait_for_routes_at_share(testbed, "chat.internal")
        expected = ProxyLoad(connections=SHARE, capacity=CAPACITY, busiest_route="chat.internal")
        await eventually(lambda: testbed.proxy.load_monitor.load == expected)
        await eventually(lambda: testbed.error_log.exists() and "its share" in testbed.error_log.read_text())

        visitors.leave()
        await wait_for_routes_at_share(testbed)
        assert await visitors.open_websockets_until_refused() > SHARE - 5


async def test_lone_route_uses_the_whole_proxy_until_another_is_added(tmp_path: Path) -> None:
    async with small_proxy(tmp_path) as (testbed, visitors):
        await testbed.set_services(CHAT)
        pid = testbed.proxy.processes.pid
        testbed.restart()
        await eventually(lambda: testbed.proxy.load_monitor.load)
        assert await visitors.open_websockets_until_refused() == CAPACITY - 2
        visitors.leave()
        await eventually(lambda: testbed.proxy.load_monitor.load == ProxyLoad(connections=0, capacity=CAPACITY))

        await testbed.set_services(CHAT, service("shop", WebRoute(host="shop.internal")))
        assert testbed.proxy.processes.pid == pid
        assert await visitors.open_websockets_until_refused() == SHARE


async def test_websockets_in_a_replaced_process_count_against_their_route(tmp_path: Path) -> None:
    compressed = service("blog", WebRoute(host="blog.internal", compress=True))
    async with small_proxy(tmp_path) as (testbed, visitors):
        await testbed.set_services(CHAT, SHOP)
        await visitors.open_websockets_until_refused()
        await testbed.set_services(CHAT, SHOP, compressed)
        assert testbed.proxy.processes.draining

        testbed.restart()
        await testbed.set_services(CHAT, SHOP, compressed)
        await wait_for_routes_at_share(testbed, "chat.internal")
        assert await visitors.open_websockets_until_refused() == GUARANTEED_REQUESTS
        await assert_shop_responds(testbed)

        visitors.leave()
        await wait_for_routes_at_share(testbed)
        await eventually(lambda: testbed.proxy.load_monitor.load == ProxyLoad(connections=0, capacity=CAPACITY))
        assert await visitors.open_websockets_until_refused() == SHARE


async def test_route_leaves_room_in_a_small_connection_tracking_table(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("worker.proxy.load.read_conntrack_limit", lambda: CAPACITY)
    async with small_proxy(tmp_path) as (testbed, visitors):
        await testbed.set_services(CHAT, SHOP)
        assert await visitors.open_websockets_until_refused() == SHARE // 2
        await wait_for_routes_at_share(testbed, "chat.internal")
        expected = ProxyLoad(connections=SHARE // 2, capacity=CAPACITY // 2, busiest_route="chat.internal")
        await eventually(lambda: testbed.proxy.load_monitor.load == expected)

        monkeypatch.setattr("worker.proxy.load.read_conntrack_limit", lambda: None)
        await wait_for_routes_at_share(testbed)
        assert await visitors.open_websockets_until_refused() > SHARE // 2 - 5


async def test_tls_connection_counts_twice_while_the_proxy_dispatches_on_sni(tmp_path: Path) -> None:
    inputs = ProxyInputs(settings=WebSettings(dashboard_hostname="dash.internal"))
    async with small_proxy(tmp_path) as (testbed, visitors):
        await testbed.set_services(CHAT, SHOP, needs=inputs)
        assert SHARE // 2 <= await visitors.open_websockets_until_refused(443, "http/1.1") < CAPACITY // 2
        await assert_shop_responds(testbed)
        await wait_for_routes_at_share(testbed, "chat.internal")


async def test_streams_on_few_http2_connections_count_as_connections(tmp_path: Path) -> None:
    async with small_proxy(tmp_path) as (testbed, visitors):
        await testbed.set_services(CHAT, SHOP)
        statuses = [status for _ in range(3) for status in await visitors.open_event_streams(80)]
        assert statuses == [200] * SHARE + [503] * (240 - SHARE)
        await assert_shop_responds(testbed)
        await wait_for_routes_at_share(testbed, "chat.internal")


async def test_refused_http2_clients_do_not_use_up_the_reserve(tmp_path: Path) -> None:
    async with small_proxy(tmp_path) as (testbed, visitors):
        await testbed.set_services(CHAT, SHOP)
        await visitors.open_websockets_until_refused()
        outcomes = [await visitors.open_event_streams(1) for _ in range(2 * (CAPACITY - SHARE))]
        assert (outcomes[0], outcomes[-1]) == ([503], [])
        await assert_shop_responds(testbed)


async def test_idle_connections_of_one_route_leave_room_for_another(tmp_path: Path) -> None:
    busy = service("busy", WebRoute(host="busy.internal", tls="both"))
    async with small_proxy(tmp_path) as (testbed, visitors):
        await testbed.set_services(busy, SHOP)
        for _ in range(CAPACITY + 10):
            reader, writer = await visitors.connect()
            writer.write(b"GET / HTTP/1.1\r\nHost: busy.internal\r\n\r\n")
            assert b" 200 " in await asyncio.wait_for(reader.readline(), 20)
        await assert_shop_responds(testbed)


async def test_passthrough_route_leaves_room_for_another(tmp_path: Path) -> None:
    passthrough = service("chat", WebRoute(host="chat.internal", tls="passthrough"), tasks=(STREAMING_TASK,))
    hello = create_client_hello()
    async with small_proxy(tmp_path) as (testbed, visitors):
        await testbed.set_services(passthrough, SHOP)
        accepted = 0
        for _ in range(CAPACITY + 10):
            reader, writer = await visitors.connect(443)
            writer.write(hello)
            with suppress(ConnectionResetError):
                accepted += bool(await asyncio.wait_for(reader.read(1), 20))
        assert accepted == SHARE
        await assert_shop_responds(testbed)
        await wait_for_routes_at_share(testbed, "chat.internal")
