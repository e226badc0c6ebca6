"""Tests quoting and variable expansion in Dockerfiles."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common.errors import InvalidArgument
from worker.builder.dockerfile.expansion import expand_heredoc, expand_word, expand_words

VARIABLES = {"x": "value", "empty": "", "path": "/a/b/c.tar.gz", "n1": "one", "many": "p q", "long": "a" * 200}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("plain", "plain"),
        ("$x", "value"),
        ("a${x}b", "avalueb"),
        ("$xy", ""),
        ("$", "$"),
        ("a$ b", "a$ b"),
        (r"\$x", "$x"),
        ("'$x'", "$x"),
        ('"$x"', "value"),
        (r'"\$x \a"', r"$x \a"),
        ("\"'$x'\"", "'value'"),
        (r"a\ b", "a b"),
        ("${x:-other}", "value"),
        ("${empty:-other}", "other"),
        ("${empty-other}", ""),
        ("${none-other}", "other"),
        ("${none:-${x}}", "value"),
        ("${x:+other}", "other"),
        ("${empty:+other}", ""),
        ("${empty+other}", "other"),
        ("${none+other}", ""),
        ("${path#*/}", "a/b/c.tar.gz"),
        ("${path##*/}", "c.tar.gz"),
        ("${path%.*}", "/a/b/c.tar"),
        ("${path%%.*}", "/a/b/c"),
        ("${path#nothing}", "/a/b/c.tar.gz"),
        ("${path/b/X}", "/a/X/c.tar.gz"),
        ("${path//\\//_}", "_a_b_c.tar.gz"),
        ("${long##" + "*a" * 20 + "b}", "a" * 200),
        ("${long/" + "*a" * 20 + "b/x}", "a" * 200),
        ("${path/?.tar/$x}", "/a/b/value.gz"),
        ("${none:-'}'}", "}"),
        ("$n1", "one"),
    ],
)
def test_expansion(text: str, expected: str) -> None:
    assert expand_word(text, VARIABLES) == expected


@pytest.mark.parametrize(
    "text", ["${x", "'open", '"open', "${}", "${x!y}", "${x:-open", "${none:?must be set}", "${none?}"]
)
def test_invalid_expansions_are_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument):
        expand_word(text, VARIABLES)


def test_required_variable_error_includes_custom_message() -> None:
    with pytest.raises(InvalidArgument, match="none: must be set"):
        expand_word("${none:?must be set}", VARIABLES)


def test_custom_escape_character() -> None:
    assert expand_word("c:\\dir`$x", {"x": "v"}, "`") == "c:\\dir$x"


def test_unquoted_variables_are_split_into_words() -> None:
    assert expand_words('$many "$many" $none x', VARIABLES) == ["p", "q", "p q", "x"]


def test_quotes_in_heredoc_body_are_literal() -> None:
    assert expand_heredoc('it\'s "$x" \\$x\n', VARIABLES) == 'it\'s "value" $x\n'


@given(st.text(alphabet="abc/.*?-", max_size=20), st.text(alphabet="abc/.*?", max_size=6))
def test_prefix_and_suffix_removal_only_shorten_the_value(value: str, pattern: str) -> None:
    results = {op: expand_word(f"${{v{op}{pattern}}}", {"v": value}) for op in ("#", "##", "%", "%%")}
    assert value.endswith(results["#"])
    assert results["#"].endswith(results["##"])
    assert value.startswith(results["%"])
    assert results["%"].startswith(results["%%"])


@given(st.text(max_size=40))
def test_arbitrary_text_is_expanded_or_rejected(text: str) -> None:
    with suppress(InvalidArgument):
        expand_word(text, VARIABLES)
