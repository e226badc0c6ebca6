"""Archives in the pipe between the daemon and a child."""

import io

from hypothesis import given
from hypothesis import strategies as st

from worker.images.frames import Framer, unframed
from worker.images.tar.sparse import NOTHING

_PIECES = st.binary(max_size=20) | st.sampled_from([bytes(1), bytes(512), NOTHING, NOTHING + b"\0", bytes(512) + b"x"])


def framed(pieces: list[bytes]) -> bytes:
    framer = Framer()
    return b"".join(map(framer.frame, pieces)) + framer.rest()


@given(st.lists(_PIECES, max_size=8))
def test_all_bytes_come_out_again(pieces: list[bytes]) -> None:
    found = [*unframed(io.BytesIO(framed(pieces)).read)]
    assert b"".join(found) == b"".join(pieces)
    assert all(found), "readers take an empty piece for the end"


def test_zeroes_take_no_room() -> None:
    frames = framed([b"head", *[bytes(1 << 15)] * 5000, b"tail"])
    assert len(frames) < 100
    assert sum(map(len, unframed(io.BytesIO(frames).read))) == 8 + (5000 << 15)
