"""Checks the markers that the Makefile finds by searching the test files."""

import re
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
FILE_MARKER = re.compile(r"pytest\.mark\.(?:browser_lab|debian_haproxy|long)\b")
# The formatter indents the continuation lines of an assignment, except for its closing bracket.
PYTESTMARK = re.compile(r"^pytestmark = .*\n(?: .*\n)*", re.MULTILINE)


def test_markers_that_select_a_file_are_not_used_on_single_tests() -> None:
    misplaced = [
        str(file.relative_to(REPOSITORY))
        for file in (REPOSITORY / "tests").rglob("test_*.py")
        if FILE_MARKER.search(PYTESTMARK.sub("", file.read_text()))
    ]
    assert not misplaced, "the marker selects the whole file: put it in `pytestmark`, or split the file"
