"""Tests the framing of archives in the pipe between the daemon and a child process."""

import io

from hypothesis import given
from hypothesis import strategies as st

from worker.images.frames import SparseFrameEncoder, decode_sparse_frames
from worker.images.tar.sparse import ZERO_BUFFER

_PIECES = st.binary(max_size=20) | st.sampled_from(
    [bytes(1), bytes(512), ZERO_BUFFER, ZERO_BUFFER + b"\0", bytes(512) + b"x"]
)


def encode_frames(chunks: list[bytes]) -> bytes:
    encoder = SparseFrameEncoder()
    return b"".join(part for chunk in chunks for part in encoder.encode(chunk)) + encoder.flush()


@given(st.lists(_PIECES, max_size=8))
def test_framing_round_trips(pieces: list[bytes]) -> None:
    decoded = [*decode_sparse_frames(io.BytesIO(encode_frames(pieces)).read)]
    assert b"".join(decoded) == b"".join(pieces)
    assert all(decoded), "readers treat an empty chunk as EOF"


def test_runs_of_zeros_are_encoded_compactly() -> None:
    frames = encode_frames([b"head", *[bytes(1 << 15)] * 5000, b"tail"])
    assert len(frames) < 100
    assert sum(map(len, decode_sparse_frames(io.BytesIO(frames).read))) == 8 + (5000 << 15)
