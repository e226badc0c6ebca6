"""Tests parsing and detection of detach keys."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common.errors import InvalidArgument
from worker.api.transport.attachment import DEFAULT_DETACH_KEYS, DetachKeyFilter, parse_detach_keys


@pytest.mark.parametrize(
    ("text", "keys"),
    [(DEFAULT_DETACH_KEYS, b"\x10\x11"), ("a", b"a"), ("ctrl-@,b", b"\0b"), ("DEL,x", b"\x7fx"), ("ctrl-\\", b"\x1c")],
)
def test_detach_keys_are_parsed(text: str, keys: bytes) -> None:
    assert parse_detach_keys(text) == keys


@pytest.mark.parametrize("text", ["", "ctrl-", "ctrl-1", "ab", "a,,b", "ä", "ctrl-A,a"])
def test_invalid_keys_are_refused(text: str) -> None:
    with pytest.raises(InvalidArgument, match="Invalid detach keys"):
        parse_detach_keys(text)


def test_sequence_split_across_reads_detaches() -> None:
    keys = DetachKeyFilter(b"\x10\x11")
    assert keys.feed(b"ls\n\x10") == (b"ls\n", False)
    assert keys.feed(b"\x11rest") == (b"", True)


def test_incomplete_sequence_is_forwarded_to_process() -> None:
    keys = DetachKeyFilter(b"\x10\x11")
    assert keys.feed(b"\x10") == (b"", False)
    assert keys.feed(b"x") == (b"\x10x", False)
    assert keys.feed(b"\x10\x10\x11") == (b"\x10", True)


@given(st.lists(st.binary(max_size=8)))
def test_input_without_detach_sequence_passes_unchanged(parts: list[bytes]) -> None:
    keys = DetachKeyFilter(b"\x10\x11")
    data = b"".join(parts).replace(b"\x11", b"")
    assert keys.feed(data + b".")[0] == data + b"."
