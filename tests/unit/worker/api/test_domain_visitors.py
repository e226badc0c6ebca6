"""Tests how the dashboard's domain identifies visitors and shares connections among them."""

import asyncio
from contextlib import suppress

import pytest

from tests.harness.virtual_time import VirtualTimeLoop
from worker.api.domain.addresses import find_forwarded_address, parse_networks, read_proxy_header
from worker.api.domain.connections import VisitorConnections, max_visitor_connections
from worker.network.relay.listeners import build_proxy_protocol_header


@pytest.mark.parametrize(
    ("peer", "headers", "expected"),
    [
        ("192.0.2.1", ["203.0.113.7"], "192.0.2.1"),
        ("10.0.0.1", [], "10.0.0.1"),
        ("10.0.0.1", ["192.0.2.66, 203.0.113.7"], "203.0.113.7"),
        ("10.0.0.1", ["203.0.113.7", "10.0.0.2"], "203.0.113.7"),
        ("10.0.0.1", ["203.0.113.7:4000"], "203.0.113.7"),
        ("10.0.0.1", ["[2001:DB8::7]:4000"], "2001:db8::7"),
        ("10.0.0.1", ["::ffff:203.0.113.7"], "203.0.113.7"),
        ("10.0.0.1", ["203.0.113.7, unknown"], "10.0.0.1"),
        ("10.0.0.1", ["203.0.113.7, 10.0.0.5, 10.0.0.4, 10.0.0.3, 10.0.0.2"], "10.0.0.5"),
    ],
)
def test_forwarded_address_counts_only_from_trusted_proxies(peer: str, headers: list[str], expected: str) -> None:
    assert find_forwarded_address(peer, headers, parse_networks(["10.0.0.0/8"])) == expected


def reader_of(data: bytes) -> asyncio.StreamReader:
    reader = asyncio.StreamReader()
    reader.feed_data(data)
    reader.feed_eof()
    return reader


@pytest.mark.parametrize("address", ["203.0.113.7", "2001:db8::7"])
async def test_proxy_header_is_read_without_the_data_after_it(address: str) -> None:
    reader = reader_of(build_proxy_protocol_header("v2", (address, 4000), (address, 443)) + b"hello")
    assert await read_proxy_header(reader) == address
    assert await reader.read() == b"hello"


@pytest.mark.parametrize("data", [b"", b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0", b"GET / HTTP/1.1\r\n\r\n"])
async def test_connection_without_a_client_address_is_refused(data: bytes) -> None:
    with pytest.raises(ConnectionError):
        await read_proxy_header(reader_of(data))


async def connect(connections: VisitorConnections, address: str) -> asyncio.Task[None]:
    async def stay_open() -> None:
        with suppress(ConnectionError):
            async with connections.hold(address):
                await asyncio.Event().wait()

    task = asyncio.create_task(stay_open())
    await asyncio.sleep(0)
    return task


async def test_largest_visitor_loses_its_newest_connections_to_others() -> None:
    connections = VisitorConnections(4)
    greedy = [await connect(connections, f"2001:db8::{number}") for number in range(5)]
    assert [task.done() for task in greedy] == [False, False, False, False, True]

    others = [await connect(connections, "192.0.2.1") for _ in range(3)]
    await asyncio.gather(greedy[2], greedy[3])
    assert [task.done() for task in (*greedy[:2], *others)] == [False, False, False, False, True]

    connections.close_all()
    await asyncio.gather(*greedy, *others)
    async with connections.hold("192.0.2.1"):
        pass


def test_delayed_close_spares_later_connections() -> None:
    async def scenario() -> None:
        connections = VisitorConnections(4)
        old = await connect(connections, "192.0.2.1")
        connections.close_all(delay=2.0)
        new = await connect(connections, "192.0.2.1")

        await old
        assert asyncio.get_running_loop().time() == pytest.approx(2.0)
        assert not new.done()

    with asyncio.Runner(loop_factory=lambda: VirtualTimeLoop(lambda: 0.0)) as runner:
        runner.run(scenario())


def test_small_server_accepts_fewer_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("worker.api.domain.connections.memory_bytes", lambda: 128 << 20)
    assert max_visitor_connections() == 32
