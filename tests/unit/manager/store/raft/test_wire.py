"""Tests Raft frame encoding, including compatibility between versions."""

import msgspec
import pytest

from manager.store.raft.core import Message, RaftEntry, encode_message
from manager.store.raft.core.messages import Append, Heartbeat, Propose
from manager.store.raft.peers.wire import RaftStreamHello, decode_hello, encode, pack_frame, unpack_frame

HEARTBEAT = Heartbeat("a", "b", 3, 7, 1)


def test_a_frame_carries_messages() -> None:
    messages: list[Message] = [
        HEARTBEAT,
        Append("a", "b", 3, 1, 1, 0, [RaftEntry(2, 3, b"x")]),
        Propose("a", "b", 3, [b"y"]),
    ]
    assert unpack_frame(pack_frame([encode_message(message) for message in messages])) == (messages, 0)
    many: list[Message] = [HEARTBEAT] * 5000
    assert unpack_frame(pack_frame([encode_message(message) for message in many])) == (many, 0)


def test_unknown_message_types_are_skipped_and_counted() -> None:
    newer = encode(["Gossip", "a", "b", 3, {"what": "news"}])
    assert unpack_frame(pack_frame([newer, encode_message(HEARTBEAT), newer])) == ([HEARTBEAT], 2)


def test_fields_that_a_newer_member_adds_are_ignored() -> None:
    assert unpack_frame(pack_frame([encode([*msgspec.msgpack.decode(encode_message(HEARTBEAT)), "more", 1])])) == (
        [HEARTBEAT],
        0,
    )
    hello = RaftStreamHello("a", "1", "host:1", "b", "2")
    assert decode_hello(encode(msgspec.to_builtins(hello) | {"more": 1})) == hello


def test_fields_that_an_older_member_does_not_send_have_a_default() -> None:
    assert unpack_frame(pack_frame([encode(["Heartbeat", "a", "b", 3, 7])])) == ([Heartbeat("a", "b", 3, 7, 0)], 0)


def test_malformed_frame_raises_decode_error() -> None:
    for data in (b"", b"\xdc\x00\x01", encode({"a": 1})):
        with pytest.raises(msgspec.DecodeError):
            unpack_frame(data)
