"""Tests the Protocol Buffers wire format: known encodings, round trips and malformed input."""

from contextlib import suppress
from datetime import UTC, datetime
from typing import Annotated

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from common.errors import InvalidArgument
from worker.builder.buildkit.messages import (
    BridgeSolveResponse,
    Ref,
    Result,
    SolveRequest,
    StatusResponse,
    TypedAttrs,
    Vertex,
    VertexLog,
)
from worker.builder.buildkit.protobuf import ProtobufMessage, decode_protobuf, encode_protobuf


class _SampleMessage(ProtobufMessage, frozen=True, kw_only=True):
    small: Annotated[int, 1] = 0
    yes: Annotated[bool, 2] = False
    inner: Annotated[ProtobufMessage | None, 3] = None


class _ExtendedMessage(ProtobufMessage, frozen=True, kw_only=True):
    small: Annotated[int, 1] = 0
    extra: Annotated[str, 99] = ""
    more: Annotated[dict[str, bytes], 100] = {}


def test_encoding_matches_known_bytes() -> None:
    assert encode_protobuf(_SampleMessage(small=150)) == bytes.fromhex("089601")  # the encoding guide's first example
    assert encode_protobuf(_SampleMessage(small=-1)) == b"\x08" + b"\xff" * 9 + b"\x01"
    assert encode_protobuf(Ref(id="testing")) == b"\x0a\x07testing"


def test_defaults_are_not_written() -> None:
    assert encode_protobuf(SolveRequest()) == b"\x42\x00"  # only the cache options, an embedded message
    assert encode_protobuf(Vertex()) == b""


def test_maps_and_nested_messages_round_trip() -> None:
    response = BridgeSolveResponse(result=Result(ref=Ref(id="r"), metadata={"a": b"1", "b": b""}))
    assert decode_protobuf(encode_protobuf(response), BridgeSolveResponse) == response


def test_timestamps_keep_microseconds() -> None:
    vertex = Vertex(digest="d", started=datetime(2026, 1, 2, 3, 4, 5, 678901, UTC))
    assert decode_protobuf(encode_protobuf(vertex), Vertex) == vertex


def test_unknown_fields_are_skipped() -> None:
    data = encode_protobuf(_ExtendedMessage(small=7, extra="x", more={"k": b"v"}))
    assert decode_protobuf(data, _SampleMessage) == _SampleMessage(small=7)


@settings(max_examples=40)
@given(st.integers(-(1 << 63), (1 << 63) - 1), st.lists(st.binary(max_size=300), max_size=5), st.text(max_size=50))
def test_round_trip(number: int, blobs: list[bytes], name: str) -> None:
    message = StatusResponse(
        vertexes=(Vertex(name=name, inputs=(name, "x")),),
        logs=tuple(VertexLog(stream=number, msg=blob) for blob in blobs),
    )
    assert decode_protobuf(encode_protobuf(message), StatusResponse) == message


@given(st.binary(max_size=80))
def test_arbitrary_bytes_are_decoded_or_rejected(data: bytes) -> None:
    with suppress(InvalidArgument):
        decode_protobuf(data, SolveRequest)


@pytest.mark.parametrize(
    "data", [b"\x0a\x05abc", b"\x0a", b"\x08\x01", b"\x0f", b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"]
)
def test_malformed_message_is_rejected(data: bytes) -> None:
    with pytest.raises(InvalidArgument, match="Typed"):
        decode_protobuf(data, TypedAttrs)
