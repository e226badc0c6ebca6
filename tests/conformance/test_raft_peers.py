"""Tests the real Raft transport between two members: authentication, ordering and connection failures."""

import asyncio
import threading
from collections.abc import AsyncIterator, Iterator

import aiohttp
import pytest

from common.errors import Unavailable
from common.identity.tls import SERVER_NAME, NodeTlsContexts
from manager.store.raft.core import InstallSnapshot, Message, RaftEntry, RaftMemberConfig, RaftSnapshot, encode_message
from manager.store.raft.core.messages import Append, Heartbeat
from manager.store.raft.peers import RaftPeerTransport, connection, peers
from manager.store.raft.peers.wire import (
    MIN_PROTOCOL_VERSION,
    PROTOCOL_VERSION,
    STREAM_PATH,
    RaftStreamHello,
    decode_welcome,
    encode,
    pack_frame,
)
from tests.harness.identities import RootIssuer
from tests.harness.ports import free_port
from tests.harness.raft_group import TlsNetwork
from tests.harness.wait import eventually


def make_heartbeat(number: int, sender: str = "a", to: str = "b") -> Heartbeat:
    return Heartbeat(sender, to, number, 0)


class TransportPair:
    """Connects members a and b, with incarnations 1 and 2. `received` holds each member's messages."""

    def __init__(self, network: TlsNetwork) -> None:
        self.network = network
        self.received: dict[str, list[Message]] = {"a": [], "b": []}
        self.disconnected: list[str] = []  # peers that b reported as disconnected
        addresses = {id: network.address(id) for id in "ab"}
        self.config = RaftMemberConfig(frozenset("ab"), addresses=addresses, incarnations={"a": "1", "b": "2"})
        self.a, self.b = network.transport("a"), network.transport("b")

    async def connect(self) -> None:
        self.a.send(make_heartbeat(0))
        await eventually(lambda: self.received["b"] != [])
        self.received["b"].clear()


@pytest.fixture
async def network() -> AsyncIterator[TlsNetwork]:
    tls_network = TlsNetwork("a", "b")
    async with tls_network.run():
        yield tls_network


@pytest.fixture
async def pair(network: TlsNetwork, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[TransportPair]:
    for module in (connection, peers):
        monkeypatch.setattr(module, "CONNECT_TIMEOUT", 30.0)  # a connect timeout would drop queued messages
    transports = TransportPair(network)
    async with (
        transports.a.run("1", transports.received["a"].append, [].append),
        transports.b.run("2", transports.received["b"].append, transports.disconnected.append),
    ):
        transports.a.update_members(transports.config)
        yield transports


async def test_messages_arrive_in_order(pair: TransportPair) -> None:
    for number in range(500):
        pair.a.send(make_heartbeat(number))
    await eventually(lambda: len(pair.received["b"]) == 500)
    assert pair.received["b"] == [make_heartbeat(number) for number in range(500)]


async def test_member_can_reply_to_unconfigured_peer_after_handshake(pair: TransportPair) -> None:
    await pair.connect()
    pair.b.send(make_heartbeat(1, "b", "a"))  # b has no member configuration
    await eventually(lambda: pair.received["a"] == [make_heartbeat(1, "b", "a")])


async def test_stale_configuration_does_not_override_connected_peer(pair: TransportPair) -> None:
    await pair.connect()
    for addresses, incarnations in (({"a": ""}, {}), (pair.config.addresses, {"a": "an older life"})):
        pair.b.update_members(RaftMemberConfig(pair.config.voters, addresses=addresses, incarnations=incarnations))
        pair.received["a"].clear()
        pair.b.send(make_heartbeat(1, "b", "a"))
        await eventually(lambda: pair.received["a"] == [make_heartbeat(1, "b", "a")])


async def test_messages_for_another_incarnation_are_rejected(pair: TransportPair) -> None:
    incarnations = {"a": "1", "b": "an older life"}
    pair.a.update_members(
        RaftMemberConfig(pair.config.voters, addresses=pair.config.addresses, incarnations=incarnations)
    )
    pair.a.send(make_heartbeat(1))
    await eventually(lambda: pair.b.stats.refused > 0)
    pair.a.update_members(pair.config)

    def resend_and_check() -> bool:
        pair.a.send(make_heartbeat(2))  # messages queued when the rejection arrives are dropped
        return make_heartbeat(2) in pair.received["b"]

    await eventually(resend_and_check)
    assert make_heartbeat(1) not in pair.received["b"]


async def test_broken_connection_is_reestablished(pair: TransportPair) -> None:
    await pair.connect()
    for stream in list(pair.b._streams):
        await stream.close()
    assert pair.disconnected == ["a"]

    def resend_and_check() -> bool:
        pair.a.send(make_heartbeat(1))
        return pair.received["b"] != []

    await eventually(resend_and_check)


async def test_a_queue_is_bounded_and_drops_the_oldest(pair: TransportPair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "MAX_QUEUED_MESSAGES", 10)
    await pair.connect()
    for number in range(30):
        pair.a.send(make_heartbeat(number))  # without yielding to the event loop
    await eventually(lambda: len(pair.received["b"]) == 10)
    assert pair.received["b"] == [make_heartbeat(number) for number in range(20, 30)]
    assert pair.a.stats.dropped == 20


async def test_commit_update_is_coalesced_with_next_append(pair: TransportPair) -> None:
    await pair.connect()
    commit_update, entries = Append("a", "b", 1, 5, 1, 5), Append("a", "b", 1, 5, 1, 5, [RaftEntry(6, 1, b"x")])
    later = Append("a", "b", 1, 6, 1, 6)
    for message in (commit_update, entries, later):
        pair.a.send(message)
    await eventually(lambda: later in pair.received["b"])
    assert pair.received["b"] == [entries, later]


def make_snapshot_message() -> InstallSnapshot:
    return InstallSnapshot("a", "b", 3, RaftSnapshot(7, 2, RaftMemberConfig(frozenset("ab"))))


async def test_heartbeats_do_not_wait_behind_a_snapshot(pair: TransportPair) -> None:
    await pair.connect()
    started, proceed = threading.Event(), threading.Event()

    def data() -> Iterator[bytes]:
        yield b"x" * 3_000_000
        started.set()
        assert proceed.wait(10)
        yield b"y"

    sending = asyncio.ensure_future(pair.a.send_snapshot(make_snapshot_message(), data()))
    await eventually(started.is_set)
    pair.a.send(make_heartbeat(1))
    await eventually(lambda: pair.received["b"] == [make_heartbeat(1)])
    proceed.set()
    await sending
    arrived = pair.received["b"][1]
    assert isinstance(arrived, InstallSnapshot)
    assert arrived.snapshot.data == b"x" * 3_000_000 + b"y"
    assert (arrived.snapshot.index, arrived.snapshot.config.voters) == (7, frozenset("ab"))


async def test_interrupted_snapshot_is_not_delivered(pair: TransportPair) -> None:
    def data() -> Iterator[bytes]:
        yield b"x" * 3_000_000
        raise OSError("the disk fails")

    with pytest.raises(Unavailable, match="failed to send snapshot to manager b"):
        await pair.a.send_snapshot(make_snapshot_message(), data())
    await pair.connect()
    assert pair.received["b"] == []


async def test_snapshot_to_unreachable_peer_raises_unavailable(pair: TransportPair) -> None:
    address = f"127.0.0.1:{free_port()}"
    pair.a.update_members(RaftMemberConfig(frozenset("ab"), addresses={"b": address}))
    with pytest.raises(Unavailable, match=f"failed to send snapshot to manager b at {address}"):
        await pair.a.send_snapshot(make_snapshot_message(), iter([b"x"]))


# -- raw protocol


async def send_raw_frames(
    network: TlsNetwork, hello: RaftStreamHello, *frames: bytes, tls: NodeTlsContexts | None = None
) -> aiohttp.WSMessage:
    """Send `hello` and `frames` to b as member a. Return the message that follows the welcome or replaces it."""
    context = (tls or network.tls["a"]).client
    url = f"https://{network.address('b')}{STREAM_PATH}"
    async with (
        aiohttp.ClientSession() as session,
        session.ws_connect(url, ssl=context, server_hostname=SERVER_NAME) as socket,
    ):
        await socket.send_bytes(encode(hello))
        response = await socket.receive()
        if response.type is aiohttp.WSMsgType.BINARY:
            assert decode_welcome(response.data).protocol == PROTOCOL_VERSION
            for frame in frames:
                await socket.send_bytes(frame)
            response = await socket.receive()
        return response


HELLO = RaftStreamHello("a", "1", "", "b", "2")


async def test_sender_id_must_match_certificate(pair: TransportPair) -> None:
    response = await send_raw_frames(pair.network, RaftStreamHello("c", "1", "", "b", "2"))
    assert (response.data, response.extra) == (4403, "certificate does not belong to manager c")
    response = await send_raw_frames(pair.network, HELLO, pack_frame([encode_message(make_heartbeat(1, "c"))]))
    assert (response.data, response.extra) == (4403, "manager a is not allowed to send messages as c")
    assert pair.received["b"] == []


async def test_certificate_from_unknown_ca_fails_handshake(pair: TransportPair) -> None:
    untrusted_tls = NodeTlsContexts(RootIssuer("stranger").identity("a", roots=[pair.network.root.pem]))
    with pytest.raises((aiohttp.ClientError, OSError)):
        await send_raw_frames(pair.network, HELLO, tls=untrusted_tls)


async def test_protocol_version_negotiation(pair: TransportPair) -> None:
    """Peers use the highest common version. A peer with none in common is asked to upgrade one release at a time."""
    unknown = encode(["Gossip", "a", "b", 3, {"what": "news"}])
    newer = RaftStreamHello("a", "1", "", "b", "2", protocol=PROTOCOL_VERSION + 3, min_protocol=MIN_PROTOCOL_VERSION)
    exchange = asyncio.ensure_future(
        send_raw_frames(pair.network, newer, pack_frame([unknown, encode_message(make_heartbeat(1))]))
    )
    await eventually(lambda: pair.received["b"] == [make_heartbeat(1)])
    assert pair.b.stats.unknown == 1
    exchange.cancel()
    response = await send_raw_frames(
        pair.network, RaftStreamHello("a", "1", "", "b", "2", protocol=9, min_protocol=PROTOCOL_VERSION + 1)
    )
    assert response.extra is not None
    assert "upgrade one release at a time" in response.extra


async def test_invalid_frame_closes_stream(pair: TransportPair) -> None:
    response = await send_raw_frames(pair.network, HELLO, b"garbage")
    assert response.type is aiohttp.WSMsgType.CLOSE
    assert pair.b.stats.refused == 1


async def test_stopped_member_returns_503(network: TlsNetwork) -> None:
    stopped: RaftPeerTransport = network.transport("b")
    assert stopped.stats.refused == 0
    with pytest.raises(aiohttp.WSServerHandshakeError, match="503"):
        await send_raw_frames(network, HELLO)
