"""Tests splitting a Dockerfile into logical lines."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common.errors import InvalidArgument
from common.fs.textfiles import decode_text
from worker.builder.dockerfile.lines import Heredoc, split_dockerfile_lines, split_words


def line_texts(text: str) -> list[str]:
    return [line.text for line in split_dockerfile_lines(text)[1]]


def test_comments_empty_lines_and_continuations() -> None:
    text = "# a comment\n\nFROM a\n  # another\nRUN one \\\n# between\n\n   two \\  \n three\n"
    assert line_texts(text) == ["FROM a", "RUN one    two  three"]


def test_doubled_escape_is_not_a_line_continuation() -> None:
    assert line_texts("RUN a\\\\\nRUN b\n") == ["RUN a\\\\", "RUN b"]


def test_directives_are_recognized_only_at_the_top() -> None:
    directives, lines = split_dockerfile_lines(
        "# syntax=docker/dockerfile:1\n# escape=`\nFROM a\nRUN x `\n y\n# escape=\\\n"
    )
    assert (directives.syntax, directives.escape) == ("docker/dockerfile:1", "`")
    assert [line.text for line in lines] == ["FROM a", "RUN x  y"]
    assert split_dockerfile_lines("# comment\n# escape=`\nFROM a\n")[0].escape == "\\"


def test_duplicate_or_invalid_directive_is_rejected() -> None:
    with pytest.raises(InvalidArgument, match="only one escape"):
        split_dockerfile_lines("# escape=`\n# escape=`\nFROM a\n")
    with pytest.raises(InvalidArgument, match="invalid escape token"):
        split_dockerfile_lines("# escape=x\nFROM a\n")


def test_multiple_quoted_and_tab_stripped_heredocs_are_parsed() -> None:
    _, lines = split_dockerfile_lines('FROM a\nCOPY <<one.txt <<-"two" /d/\n1 $x\none.txt\n\t\ttabbed\n\ttwo\nRUN x\n')
    assert lines[1].heredocs == (
        Heredoc("one.txt", "1 $x\n"),
        Heredoc("two", "\t\ttabbed\n", expand=False, chomp=True),
    )
    assert lines[1].heredocs[1].content == "tabbed\n"
    assert lines[2].text == "RUN x"
    assert lines[2].number == 7


def test_unterminated_heredoc_error_includes_line_number() -> None:
    with pytest.raises(InvalidArgument, match="line 2: unterminated heredoc"):
        split_dockerfile_lines("FROM a\nRUN <<EOF\necho\n")


def test_heredocs_are_recognized_only_in_run_copy_and_add() -> None:
    assert line_texts("FROM a\nENV x=<<EOF\n") == ["FROM a", "ENV x=<<EOF"]
    assert split_dockerfile_lines("FROM a\nONBUILD RUN <<E\nx\nE\n")[1][1].heredocs == (Heredoc("E", "x\n"),)


def test_crlf_and_byte_order_mark_are_accepted() -> None:
    assert line_texts(decode_text("\ufeffFROM a\r\nRUN b \\\r\n c\r\n".encode())) == ["FROM a", "RUN b  c"]


def test_words_keep_quotes_and_escapes() -> None:
    assert split_words(r"""a "b c" 'd \' e\ f x"y z" """, "\\") == ["a", '"b c"', r"'d \'", r"e\ f", 'x"y z"']


@given(st.text(alphabet="ab \\\n#\"'<EOF=FROMRUN\t$", max_size=60))
def test_arbitrary_text_is_parsed_or_rejected(text: str) -> None:
    try:
        _, lines = split_dockerfile_lines(text)
    except InvalidArgument:
        return
    assert all(line.keyword == line.keyword.upper() and 1 <= line.number <= text.count("\n") + 1 for line in lines)
    assert [line.number for line in lines] == sorted({line.number for line in lines})
