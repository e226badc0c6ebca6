"""Tests that a blob's gzip stream is valid for any mix of compressible and incompressible data."""

import random
import zlib
from collections.abc import Sequence

import pytest

from worker.images.tar.compression import decompress
from worker.images.tar.gzip_writer import GzipWriter

TEXT = b"".join(b"line %d of a log\n" % number for number in range(20_000))


def compress(chunks: Sequence[bytes]) -> bytes:
    output: list[bytes] = []
    writer = GzipWriter(output.append)
    for chunk in chunks:
        writer.write(chunk)
    writer.finish()
    return b"".join(output)


@pytest.mark.parametrize("seed", range(20))
def test_mixed_data_becomes_one_valid_member(seed: int) -> None:
    rng = random.Random(seed)
    sizes = rng.choices([0, 1, 512, 32_767, 32_768, 65_535, 65_536, 131_070, 1 << 18], k=seed)
    chunks = [rng.choice([TEXT[:size], rng.randbytes(size), bytes(size)]) for size in sizes]

    compressed = compress(chunks)

    reader = zlib.decompressobj(wbits=31)
    assert reader.decompress(compressed) == b"".join(chunks)
    assert reader.eof
    assert not reader.unused_data
    assert b"".join(decompress(compressed, iter([]))) == b"".join(chunks)


def test_only_incompressible_data_is_stored_verbatim() -> None:
    noise = random.Random(0).randbytes(1 << 18)

    compressed = compress([TEXT, noise, TEXT])

    assert noise[:65_535] in compressed
    assert len(compressed) < len(noise) + len(TEXT) // 2
