"""Tests format detection by magic bytes, concatenated streams and the rejection of damaged data."""

import bz2
import gzip
import lzma
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest
import zstandard

from common.errors import InvalidArgument
from worker.images.tar.compression import decompress, detect_compression

COMPRESSORS: dict[str, Callable[[bytes], bytes]] = {
    "gzip": gzip.compress,
    "zstd": zstandard.compress,
    "bzip2": bz2.compress,
    "xz": lzma.compress,
}
PLAIN = bytes(range(256)) * 50


def unpack(data: bytes, chunk: int = 100) -> bytes:
    chunks: Iterator[bytes] = iter([data[start : start + chunk] for start in range(0, len(data), chunk)])
    return b"".join(decompress(next(chunks), chunks))


@pytest.mark.parametrize("name", COMPRESSORS)
def test_round_trip(name: str) -> None:
    compressed = COMPRESSORS[name](PLAIN)
    assert detect_compression(compressed) == name
    assert unpack(compressed) == PLAIN
    assert unpack(compressed + compressed) == PLAIN + PLAIN


def test_imported_codecs_need_no_further_import() -> None:
    script = """if True:
        import sys
        from worker.images.tar import compression
        compression.import_codecs()
        sys.meta_path.clear()
        for text in sys.argv[1:]:
            print(b"".join(compression.decompress(bytes.fromhex(text), iter(()))).decode())
    """
    archives = [compress(name.encode()).hex() for name, compress in COMPRESSORS.items()]
    output = subprocess.check_output([sys.executable, "-c", script, *archives], text=True)
    assert output.split() == [*COMPRESSORS]


def test_zstd_frames_without_data_are_skipped() -> None:
    compressed, empty = zstandard.compress(PLAIN), b"\x5a\x2a\x4d\x18\x08\0\0\0" + bytes(8)
    assert detect_compression(empty + compressed) == "zstd"
    assert unpack(empty + compressed + empty + compressed + empty) == PLAIN + PLAIN


def test_plain_passes_through() -> None:
    assert detect_compression(PLAIN) == ""
    assert unpack(PLAIN) == PLAIN


@pytest.mark.parametrize("name", ["gzip", "bzip2", "xz"])
def test_truncated_is_refused(name: str) -> None:
    with pytest.raises(InvalidArgument, match=f"invalid archive: {name} stream is corrupt or truncated"):
        unpack(COMPRESSORS[name](PLAIN)[:-10])


@pytest.mark.parametrize("name", COMPRESSORS)
def test_decompression_bomb_yields_bounded_chunks(name: str) -> None:
    compressed = COMPRESSORS[name](bytes(4 << 20))
    chunks = iter([compressed])
    assert max(len(piece) for piece in decompress(next(chunks), chunks)) <= 1 << 18
