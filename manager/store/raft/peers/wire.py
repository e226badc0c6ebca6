"""Defines the MessagePack wire format between members: a handshake, followed by frames that each hold an array of messages.

Fields and message types may be added, because older members ignore those that they do not know. Any other change needs a new
protocol version. Peers use the highest version that both support.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from manager.store.raft.core import InstallSnapshot, Message, decode_message

PROTOCOL_VERSION, MIN_PROTOCOL_VERSION = 1, 1
STREAM_PATH, SNAPSHOT_PATH = "/shoal/v1/raft", "/shoal/v1/raft/snapshot"
TARGET_FRAME_BYTES = 1 << 20  # a frame is closed once it reaches this size
MAX_FRAME_BYTES = 64 << 20


class RaftStreamHello(msgspec.Struct, frozen=True):
    """Opens a stream. Identifies the sender, its address, the intended recipient and the supported protocol versions."""

    sender: str
    incarnation: str = msgspec.field(name="birth")
    address: str
    to: str
    to_incarnation: str = msgspec.field(name="to_birth")
    protocol: int = PROTOCOL_VERSION
    min_protocol: int = msgspec.field(name="oldest", default=MIN_PROTOCOL_VERSION)


class RaftStreamWelcome(msgspec.Struct, frozen=True):
    """Responds to `RaftStreamHello` with the negotiated protocol version."""

    protocol: int


class SnapshotStreamHeader(msgspec.Struct, frozen=True):
    """Precedes a snapshot's data, and is itself prefixed with its length as 4 big-endian bytes."""

    hello: RaftStreamHello
    message: InstallSnapshot


encode = msgspec.msgpack.Encoder().encode
decode_hello = msgspec.msgpack.Decoder(RaftStreamHello).decode
decode_welcome = msgspec.msgpack.Decoder(RaftStreamWelcome).decode
decode_head = msgspec.msgpack.Decoder(SnapshotStreamHeader).decode
_decode_all = msgspec.msgpack.Decoder(list[Message]).decode
_decode_each = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


def pack_frame(messages: Sequence[bytes]) -> bytes:
    """Build a frame from up to 65,535 encoded messages."""
    return b"\xdc" + len(messages).to_bytes(2, "big") + b"".join(messages)


def unpack_frame(frame: bytes) -> tuple[list[Message], int]:
    """Return a frame's messages and the number skipped as unknown. Raises msgspec.DecodeError if the frame is malformed."""
    try:
        return _decode_all(frame), 0
    except msgspec.ValidationError:
        return _decode_known_messages(_decode_each(frame))


def _decode_known_messages(raw: Sequence[msgspec.Raw]) -> tuple[list[Message], int]:
    messages: list[Message] = []
    for item in raw:
        try:
            messages.append(decode_message(item))
        except msgspec.ValidationError:
            continue
    return messages, len(raw) - len(messages)
