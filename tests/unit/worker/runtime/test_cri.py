"""Tests the CRI log format: partial lines, torn records and tailing."""

import asyncio
from datetime import UTC, datetime
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from worker.runtime.cri import MAX_LINE_SIZE, CriLogParser, encode_cri_records
from worker.runtime.inotify import Inotify
from worker.runtime.logs import ContainerLog, LogReadScheduler

TIME = b"2026-01-31T12:00:00.123456789+00:00"


def record(text: bytes, flag: bytes = b"F", stream: bytes = b"stdout") -> bytes:
    return b" ".join((TIME, stream, flag, text)) + b"\n"


def test_timestamp_keeps_nanosecond_precision() -> None:
    (line,) = CriLogParser().feed(record(b"hello world"))
    assert (line.stream, line.data) == (1, b"hello world\n")
    assert line.time == datetime(2026, 1, 31, 12, 0, 0, 123456, tzinfo=UTC)
    assert line.nanos == 1769860800_123456789


def test_written_records_round_trip_through_the_parser() -> None:
    at = datetime(2026, 1, 31, 12, 0, 0, 5, tzinfo=UTC)
    writes = [(1, b"one\ntw"), (2, b"bad\n"), (1, b"o\n\nha"), (1, b"lf")]
    parser = CriLogParser()
    lines = parser.feed(b"".join(encode_cri_records(stream, data, at) for stream, data in writes)) + parser.flush()
    assert [(line.stream, line.data) for line in lines] == [
        (1, b"one\n"),
        (2, b"bad\n"),
        (1, b"two\n"),
        (1, b"\n"),
        (1, b"half"),
    ]
    assert {line.time for line in lines} == {at}


def test_timestamp_utc_offset_is_applied() -> None:
    (line,) = CriLogParser().feed(b"2026-01-31T13:00:00.000000001+01:00 stderr F x\n")
    assert (line.stream, line.nanos) == (2, 1769860800_000000001)


def test_parts_of_two_streams_are_joined_separately() -> None:
    data = record(b"a", b"P") + record(b"x", b"P", b"stderr") + record(b"b") + record(b"y", b"F", b"stderr")
    assert [(line.stream, line.data) for line in CriLogParser().feed(data)] == [(1, b"ab\n"), (2, b"xy\n")]


def test_unterminated_line_is_flushed_at_end_of_input() -> None:
    parser = CriLogParser()
    assert parser.feed(record(b"prompt> ", b"P")) == []
    assert [line.data for line in parser.flush()] == [b"prompt> "]
    assert parser.flush() == []


def test_overlong_line_is_split_at_the_maximum_length() -> None:
    parser = CriLogParser()
    part = record(b"x" * 65536, b"P")
    chunks = [line.data for _ in range(40) for line in parser.feed(part)]
    assert [len(chunk) for chunk in chunks] == [MAX_LINE_SIZE, MAX_LINE_SIZE]


@pytest.mark.parametrize("torn", [b"\0\0\0\n", b"2026 stdout\n", b"garbage F stdout x\n", b"\n"])
def test_a_torn_record_is_left_out(torn: bytes) -> None:
    assert [line.data for line in CriLogParser().feed(torn + record(b"next"))] == [b"next\n"]


@given(st.lists(st.binary(max_size=20).filter(lambda b: b"\n" not in b), max_size=20), st.integers(1, 50))
def test_parsing_is_independent_of_chunk_boundaries(texts: list[bytes], size: int) -> None:
    data = b"".join(record(text) for text in texts)
    parser = CriLogParser()
    lines = [line.data for at in range(0, len(data), size) for line in parser.feed(data[at : at + size])]
    assert lines == [text + b"\n" for text in texts]


async def read_tail(file: Path, lines: int) -> list[bytes]:
    batches = ContainerLog(file, Inotify(), LogReadScheduler()).read_batches(tail=lines)
    return [line.data async for batch in batches for line in batch]


@pytest.mark.parametrize("lines", [0, 1, 2, 3, 5000, 9999, 10000, 12000])
async def test_the_tail_begins_at_a_line(tmp_path: Path, lines: int) -> None:
    texts = [b"line %d" % number for number in range(10000)]
    file = tmp_path / "log"
    file.write_bytes(b"".join(map(record, texts)))
    assert await read_tail(file, lines) == [text + b"\n" for text in texts[max(len(texts) - lines, 0) :]]


async def test_the_tail_counts_joined_lines(tmp_path: Path) -> None:
    file = tmp_path / "log"
    file.write_bytes(record(b"1") + record(b"2a", b"P") + record(b"2b") + record(b"3", b"P"))
    assert await read_tail(file, 1) == [b"3"]
    assert await read_tail(file, 2) == [b"2a2b\n", b"3"]


async def test_carriage_return_ends_no_line_of_the_tail(tmp_path: Path) -> None:
    file = tmp_path / "log"
    file.write_bytes(record(b"first") + record(b"start") + record(b"10%\r50% of F\rdownload failed"))
    assert await read_tail(file, 1) == [b"10%\r50% of F\rdownload failed\n"]
    assert await read_tail(file, 2) == [b"start\n", b"10%\r50% of F\rdownload failed\n"]


async def test_line_that_spans_two_files_counts_once(tmp_path: Path) -> None:
    (tmp_path / "log.1").write_bytes(record(b"1") + record(b"2") + record(b"3a", b"P"))
    file = tmp_path / "log"
    file.write_bytes(record(b"3b"))
    assert await read_tail(file, 1) == [b"3a3b\n"]
    assert await read_tail(file, 2) == [b"2\n", b"3a3b\n"]


async def test_the_tail_skips_a_hole_in_the_file(tmp_path: Path) -> None:
    file = tmp_path / "log"
    file.write_bytes(record(b"1") + bytes(1 << 20) + b"\n" + record(b"2"))
    assert await read_tail(file, 2) == [b"1\n", b"2\n"]


async def test_event_loop_runs_while_the_tail_of_a_long_line_is_searched(tmp_path: Path) -> None:
    file = tmp_path / "log"
    file.write_bytes(record(b"\r" + b"#" * 8000, b"P") * 1000)
    batches = ContainerLog(file, Inotify(), LogReadScheduler()).read_batches(tail=1)
    first_batch = asyncio.ensure_future(anext(batches))
    iterations = 0
    while not first_batch.done():
        iterations += 1
        await asyncio.sleep(0)
    assert iterations > 20
    lines = first_batch.result() + [line async for batch in batches for line in batch]
    assert sum(len(line.data) for line in lines) == 8001 * 1000
