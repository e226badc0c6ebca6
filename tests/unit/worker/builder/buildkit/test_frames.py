"""Tests that coalescing HTTP/2 DATA frames preserves their content, however the input is chunked."""

from hypothesis import given
from hypothesis import strategies as st

from worker.builder.buildkit.frames import Http2FrameCoalescer

Frame = tuple[int, int, int, bytes]  # type, flags, stream, payload
_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_payloads = st.binary(max_size=20) | st.sampled_from([9000, 16384, 20000]).map(bytes)
_frames = st.tuples(
    st.sampled_from([0, 0, 0, 1, 8]), st.sampled_from([0, 0, 0, 1, 8]), st.sampled_from([1, 3]), _payloads
)


def _encode_frames(frames: list[Frame]) -> bytes:
    return b"".join(
        len(data).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big") + data
        for kind, flags, stream, data in frames
    )


def _decode_frames(data: bytes) -> list[Frame]:
    frames = []
    while data:
        end = 9 + int.from_bytes(data[:3], "big")
        frames.append((data[3], data[4], int.from_bytes(data[5:9], "big"), data[9:end]))
        data = data[end:]
    return frames


def _normalize_frames(frames: list[Frame]) -> list[Frame]:
    merged: list[Frame] = []
    for frame in frames:
        if merged and frame[:2] == (0, 0) and merged[-1][:3] == frame[:3]:
            frame = (*frame[:3], merged.pop()[3] + frame[3])
        merged.append(frame)
    return merged


@given(st.lists(_frames, max_size=12), st.sampled_from([1, 7, 30, 5000, 1 << 20]), st.booleans())
def test_coalescing_preserves_stream_content(frames: list[Frame], step: int, at_server: bool) -> None:
    preface = _PREFACE * at_server
    data, coalescer = preface + _encode_frames(frames), Http2FrameCoalescer(at_server=at_server)
    step = max(step, len(data) // 500)
    out = b"".join(coalescer.coalesce(data[offset : offset + step]) for offset in range(0, len(data), step))
    assert out.startswith(preface)
    coalesced = _decode_frames(out.removeprefix(preface))
    assert _normalize_frames(coalesced) == _normalize_frames(frames)
    assert all(len(frame[3]) <= 16384 or frame in frames for frame in coalesced)


def test_consecutive_data_frames_are_coalesced() -> None:
    coalesced = Http2FrameCoalescer(at_server=False).coalesce(_encode_frames([(0, 0, 1, b"ab")] * 100))
    assert _decode_frames(coalesced) == [(0, 0, 1, b"ab" * 100)]
