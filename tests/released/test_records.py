"""Checks that the frozen guides are complete and unedited, and that the manual lists the suite's exceptions."""

import re

import pytest

from examples.lab.host import REPO
from tests.harness.release import PREVIOUS_RELEASE, install_release
from tests.released.exceptions import KNOWN_BREAKS
from tests.released.freeze import COMMITS, DIRECTORY, extract_frozen_files


def test_previous_release_is_frozen() -> None:
    assert PREVIOUS_RELEASE in COMMITS.values()


@pytest.mark.parametrize("version", COMMITS)
def test_frozen_guides_are_those_of_the_release(version: str) -> None:
    install_release(COMMITS[version])  # skips the test in a shallow clone
    expected = extract_frozen_files(version)
    assert {path: path.read_text() for path in expected} == expected
    assert (DIRECTORY / f"test_{version.replace('.', '_')}.py").exists()


def test_manual_gives_a_reason_and_a_remedy_for_each_known_break() -> None:
    page = (REPO / "docs/reference/compatibility.md").read_text()
    titles = re.findall(r"^\| \*\*(.+?)\.\*\* [^|]+ \| [^|]+ \| [^|]+ \|$", page, re.MULTILINE)
    assert {known.title for known in KNOWN_BREAKS.values()} <= set(titles)
