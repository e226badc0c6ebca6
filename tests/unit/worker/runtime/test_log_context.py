"""Tests that a search with context prints what grep prints."""

import subprocess
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common.protocol.log_context import LogContext
from tests.harness.cri_records import encode, parse
from worker.runtime.base import LogLine
from worker.runtime.cri import MAX_LINE_SIZE, CriLogParser
from worker.runtime.inotify import Inotify
from worker.runtime.log_context import MAX_PRECEDING_SIZE, ContextLineParser, ContextWindow
from worker.runtime.log_search import LogPattern
from worker.runtime.logs import ContainerLog, LogReadScheduler

PATTERN = LogPattern("ab")
TEXTS = st.lists(st.sampled_from([b"a", b"b", b"ab", b"x", b"y", b" F ", b" P "]), max_size=2)
RECORDS = st.lists(
    st.tuples(st.sampled_from([b"stdout", b"stderr"]), st.sampled_from([b"F", b"F", b"F", b"P"]), TEXTS),
    min_size=10,
    max_size=60,
)
CONTEXTS = st.builds(LogContext, st.integers(0, 3), st.integers(0, 3))
START = 1_767_225_600 * 10**9  # the time of the first record; each further one is a nanosecond later


def as_text(lines) -> bytes:
    return b"".join(line.data.removesuffix(b"\n") + b"\n" for line in lines)


@given(RECORDS, st.integers(1, 600), CONTEXTS)
def test_search_equals_grep_for_any_block_size(records, block_size, context) -> None:
    data = encode(records)
    text = as_text(parse(CriLogParser(), data, len(data)))
    command = ["grep", f"-B{context.before}", f"-A{context.after}", "ab"]
    expected = subprocess.run(command, input=text, capture_output=True, check=False).stdout

    assert as_text(parse(ContextLineParser(PATTERN, ContextWindow(context)), data, block_size)) == expected


def test_blocks_far_from_a_match_are_not_parsed(monkeypatch: pytest.MonkeyPatch) -> None:
    parsed = []
    feed = CriLogParser.feed
    monkeypatch.setattr(CriLogParser, "feed", lambda parser, data: parsed.append(data) or feed(parser, data))
    quiet = encode([(b"stdout", b"F", [b"x"])] * 10)
    matching = encode([(b"stdout", b"F", [b"ab"])])
    parser = ContextLineParser(PATTERN, ContextWindow(LogContext(2, 1)))

    lines = [line for block in [*[quiet] * 50, matching, *[quiet] * 50] for line in parser.feed(block)]
    assert as_text(lines) == b"x\nx\nab\nx\n"
    assert parsed == [quiet, matching, quiet]


@pytest.mark.parametrize(
    ("bounds", "expected"),
    [
        ({}, "0 ab 2 -- 4 ab 6"),
        ({"tail": 2}, "ab 6"),
        ({"since": START + 2}, "4 ab 6"),
        ({"until": START + 4}, "0 ab 2"),
    ],
)
async def test_matches_and_context_come_from_the_selected_lines(tmp_path: Path, bounds: dict, expected: str) -> None:
    records = encode((b"stdout", b"F", [text]) for text in b"0 ab 2 3 4 ab 6".split()).splitlines(keepends=True)
    (tmp_path / "log.1").write_bytes(b"".join(records[:5]))
    (tmp_path / "log").write_bytes(b"".join(records[5:]))
    log = ContainerLog(tmp_path / "log", Inotify(), LogReadScheduler())

    batches = log.read_batches(pattern="ab", context=LogContext(1, 1), **bounds)
    assert as_text([line async for batch in batches for line in batch]).decode().split() == expected.split()


def test_context_before_a_match_is_limited_in_size() -> None:
    window = ContextWindow(LogContext(before=1000))
    data = bytes(MAX_LINE_SIZE)
    lines = [LogLine(number, 1, data) for number in range(1000)]
    match = LogLine(1000, 1, b"ab\n")

    for _ in range(2):
        selected = window.select([*lines, match], [match])
        kept = [line.nanos for line in selected if line.data is data]
        assert kept == [*range(1000 - MAX_PRECEDING_SIZE // MAX_LINE_SIZE, 1000)]
