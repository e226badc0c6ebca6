"""Tests that control characters in untrusted text are escaped for display, but not in machine-readable output."""

import json

import pytest

from cli.escape import escape_control_chars, escape_controls_keep_newlines
from cli.show.listing import print_list

UNSAFE_TEXT = "\x1b[2Jgone\u202egnp.exe\r\nnext\x9b1m"
ESCAPED_TEXT = r"\x1b[2Jgone\u202egnp.exe\r\nnext\x9b1m"


def test_control_characters_are_escaped() -> None:
    assert escape_control_chars(UNSAFE_TEXT) == ESCAPED_TEXT
    assert escape_controls_keep_newlines("a\nb\x07") == "a\nb\\x07"


@pytest.mark.parametrize("text", ["Zoë müller", "👩\u200d💻 ✅", "می\u200cخواهم", "a\tb", "\u00a0", "日本語"])
def test_ordinary_unicode_text_is_unchanged(text: str) -> None:
    assert escape_control_chars(text) == text


def test_json_and_template_output_is_not_escaped(capsys: pytest.CaptureFixture[str]) -> None:
    columns = {"Name": ("NAME", lambda item: str(item["Name"]))}
    print_list([{"Name": UNSAFE_TEXT}], columns, ["Name"])
    assert capsys.readouterr().out == f"NAME\n{ESCAPED_TEXT}\n"
    print_list([{"Name": UNSAFE_TEXT}], columns, ["Name"], form="json")
    assert json.loads(capsys.readouterr().out) == {"Name": UNSAFE_TEXT}
    print_list([{"Name": UNSAFE_TEXT}], columns, ["Name"], form="{{.Name}}")
    assert capsys.readouterr().out == f"{UNSAFE_TEXT}\n"
