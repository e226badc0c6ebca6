"""Writes and parses CRI-format logs whose records are a nanosecond apart."""

from worker.runtime.cri import CriLogParser


def encode(records) -> bytes:
    return b"".join(
        b"2026-01-01T00:00:00.%09d+00:00 %s %s %s\n" % (number, stream, flag, b"".join(text))
        for number, (stream, flag, text) in enumerate(records)
    )


def parse(parser: CriLogParser, data: bytes, block_size: int) -> list:
    blocks = (data[start : start + block_size] for start in range(0, len(data), block_size))
    return [line for block in blocks for line in parser.feed(block)] + parser.flush()
