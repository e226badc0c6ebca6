"""Tests that searching a log's blocks finds exactly the lines that matching each parsed line finds."""

import io
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common.errors import InvalidArgument
from tests.harness.cri_records import encode, parse
from worker.runtime.cri import CriLogParser
from worker.runtime.log_search import SEARCH_BLOCK_SIZE, LogPattern, MatchingLineParser

PATTERNS = [LogPattern(expression) for expression in (
    "ab", "^a", "b$", "^$", r"\Aab\z", "(?i)AB", "a|b P", "[^a]b", r"[$^]", r"\^a", r"\Qa$\E", r"\p{^L}a", "[[:^alpha:]]$", r"\bab\b",
    "a.*b", r"a\sb", "stdout", "2026", "^a*$", "é",
)]  # fmt: skip
FRAGMENTS = [b"a", b"b", b" ", b" P ", b"$", b"^", b"\r", b"\0", b"\xff", "é".encode()]
TEXTS = st.lists(st.sampled_from(FRAGMENTS), max_size=4)
RECORDS = st.lists(
    st.tuples(st.sampled_from([b"stdout", b"stderr"]), st.sampled_from([b"F", b"F", b"P"]), TEXTS), max_size=12
)


@given(RECORDS, st.integers(1, 600))
def test_search_equals_matching_every_line(records, block_size) -> None:
    data = encode(records)
    lines = parse(CriLogParser(), data, len(data) or 1)
    for pattern in PATTERNS:
        assert parse(MatchingLineParser(pattern), data, block_size) == [*filter(pattern.matches, lines)]


@given(RECORDS, st.integers(1, 200), st.sampled_from(PATTERNS))
def test_parallel_search_returns_the_matching_lines_in_order(records, block_size, pattern) -> None:
    data = encode(records) * 5
    parser, file = MatchingLineParser(pattern), io.BytesIO(data)
    batches = iter(lambda: parser.search(partial(file.read, block_size)), None)
    found = [line for batch in batches for line in batch] + parser.flush()
    assert found == [*filter(pattern.matches, parse(CriLogParser(), data, len(data) or 1))]


def test_search_returns_a_bounded_batch_if_every_line_matches() -> None:
    block = encode([(b"stdout", b"F", [b"a" * 1000])] * 100)
    lines = MatchingLineParser(LogPattern("a")).search(lambda: block)
    assert 0 < len(lines) * 1000 < 3 * SEARCH_BLOCK_SIZE


@pytest.mark.parametrize(
    ("pattern", "found"),
    [("^timeout$", [b"timeout\n", b"timeout\r\n"]), ("a time", [b"a timeout\n"]), ("stdout|2026", [])],
)
def test_pattern_applies_to_the_text_of_whole_lines(pattern: str, found: list[bytes]) -> None:
    parts = [(b"F", b"first"), (b"P", b"time"), (b"F", b"out"), (b"F", b"a timeout"), (b"F", b"timeout\r")]
    data = encode((b"stdout", flag, [text]) for flag, text in parts)
    assert [line.data for line in parse(MatchingLineParser(LogPattern(pattern)), data, len(data))] == found


@pytest.mark.parametrize(("pattern", "message"), [("(", "invalid search pattern: missing"), ("a" * 501, "exceeds 500")])
def test_invalid_pattern_is_rejected(pattern: str, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        LogPattern(pattern)
