"""Tests .dockerignore pattern matching."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common.errors import InvalidArgument
from common.fs.dockerignore import IgnoreMatcher, decode_dockerignore, parse_dockerignore


def excluded(lines: str, *paths: str) -> list[bool]:
    ignore = IgnoreMatcher(parse_dockerignore(lines))
    return [ignore.excludes(path) for path in paths]


@pytest.mark.parametrize(
    ("lines", "path", "expected"),
    [
        ("a", "a", True),
        ("a", "a/b", True),
        ("a", "b/a", False),
        ("/a/", "a", True),
        ("*.o", "x.o", True),
        ("*.o", "d/x.o", False),
        ("**/*.o", "x.o", True),
        ("**/*.o", "d/e/x.o", True),
        ("*/x", "d/x/y", True),
        ("d/**", "d/e", True),
        ("d/**", "d", False),
        ("?.c", "a.c", True),
        ("[a-c].c", "b.c", True),
        ("[^a-c].c", "b.c", False),
        ("./a/../b", "b", True),
        ("# a\n\n  \nb", "b", True),
        ("# a", "# a", False),
        ("a.c", "abc", False),
        (r"\*", "*", True),
        (r"\*", "x", False),
        ("*\n!keep", "keep", False),
        ("*\n!keep", "other", True),
        ("*\n!keep\nkeep/x", "keep/x", True),
        ("*\n!keep\nkeep/x", "keep/y", False),
        ("**", "a/b/c", True),
        ("*a" * 20 + "b", "a" * 200, False),
        ("?", "\udce9", True),
    ],
)
def test_patterns_match_paths(lines: str, path: str, expected: bool) -> None:
    assert excluded(lines, path) == [expected]


def test_excluded_directory_without_exceptions_can_be_skipped() -> None:
    ignore = IgnoreMatcher(parse_dockerignore("node_modules\nbuild\n!build/keep"))
    assert not ignore.may_include_below("node_modules")
    assert ignore.may_include_below("build")


@pytest.mark.parametrize(
    ("line", "message"), [("[z-a]", "invalid pattern"), ("a[b", "missing closing ]"), ("!", "'!' without a pattern")]
)
def test_a_bad_pattern_is_refused(line: str, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        excluded(line, "a")


@given(
    st.lists(st.text(alphabet="ab/*?![]\\.", min_size=1, max_size=8), max_size=4),
    st.text(alphabet="ab/.", min_size=1, max_size=8),
)
def test_arbitrary_patterns_are_evaluated_or_rejected(patterns: list[str], path: str) -> None:
    try:
        ignore = IgnoreMatcher(parse_dockerignore("\n".join(patterns)))
    except InvalidArgument:
        return
    assert ignore.excludes(path) in (True, False)


def test_legacy_encoding_is_rejected_in_patterns_but_allowed_in_comments() -> None:
    assert parse_dockerignore(decode_dockerignore("# Büro\r\n*.log\r\n".encode("cp1252"))) == ("*.log",)
    assert parse_dockerignore(decode_dockerignore("müll\n".encode("utf-16"))) == ("müll",)
    with pytest.raises(InvalidArgument, match="not valid UTF-8"):
        parse_dockerignore(decode_dockerignore("müll\n".encode("cp1252")))
