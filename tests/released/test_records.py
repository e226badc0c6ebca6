"""Checks that the frozen guides are complete and unedited, and that each exception is documented and justified."""

import re
import runpy
from pathlib import Path

import pytest

from examples.lab.host import REPO
from tests.harness.markdown import find_anchors
from tests.harness.release import PREVIOUS_RELEASE, install_release
from tests.released.corrections.cases import CORRECTIONS
from tests.released.exceptions import KNOWN_BREAKS
from tests.released.freeze import COMMITS, DIRECTORY, PREVIOUS_VERSION, extract_frozen_files, read_release_files

PAGE = "docs/reference/compatibility.md"
OLDER_PAGE = "docs/older-versions.md"
# The previous release made these changes, but had no rows for them. It therefore cannot show their wrong results.
LATE_TITLES = {
    "More problems in status",
    "Repeated exits with code 0",
    "Silent daemons",
    "Images in a drain",
    "Failover of several volumes",
    "Deploys on a low disk",
    "Names in previews",
    "Hostnames that yield",
    "Changes of the host's network",
    "Certificates of previews",
    "Failed reloads",
    "Read-only root file systems",
    "Redirected registry credentials",
}
ADVICE = "restore the released behavior, or show its wrong result in tests/released/corrections"


def _read_released_file(name: str) -> str:
    install_release(PREVIOUS_RELEASE)  # skips the test in a shallow clone
    return read_release_files(PREVIOUS_VERSION, name)[name]


def _parse_exception_titles(page: str) -> set[str]:
    section = page.split("\n## Exceptions\n")[1].split("\n## ")[0]
    tables = section[section.index("\n### ") :]

    titles = set()
    for line in tables.splitlines():
        if line and not line.startswith(("### ", "| Change |", "|---")):
            row = re.fullmatch(r"\| \*\*(.+?)\.?\*\* [^|]+ \| [^|]+ \| [^|]+ \|", line)
            assert row, f"an exception needs a bold title, a reason and a remedy: {line}"
            titles.add(row[1])
    return titles


def _read_titles(name: str) -> set[str]:
    return _parse_exception_titles((REPO / name).read_text())


def _read_released_titles() -> set[str]:
    install_release(PREVIOUS_RELEASE)  # skips the test in a shallow clone
    pages = read_release_files(PREVIOUS_VERSION, PAGE, OLDER_PAGE)
    return {title for page in pages.values() for title in _parse_exception_titles(page)}


def test_previous_release_is_frozen() -> None:
    assert COMMITS[PREVIOUS_VERSION] == PREVIOUS_RELEASE


@pytest.mark.parametrize("version", COMMITS)
def test_frozen_guides_are_those_of_the_release(version: str) -> None:
    install_release(COMMITS[version])  # skips the test in a shallow clone
    expected = extract_frozen_files(version)
    assert {path: path.read_text() for path in expected} == expected
    assert (DIRECTORY / f"test_{version.replace('.', '_')}.py").exists()


def test_manual_gives_a_reason_and_a_remedy_for_each_known_break() -> None:
    titles = _read_titles(PAGE) | _read_titles(OLDER_PAGE)
    assert {known.title for known in KNOWN_BREAKS.values()} <= titles


def test_each_new_exception_has_a_test_of_the_wrong_result() -> None:
    tested = {correction.title for correction in CORRECTIONS.values() if correction.wrong != correction.right}
    assert _read_titles(PAGE) == tested, ADVICE
    assert not tested & _read_released_titles(), "a new exception needs a new title"


def test_older_page_has_exactly_the_released_exceptions() -> None:
    assert _read_titles(OLDER_PAGE) == _read_released_titles() | LATE_TITLES


def test_released_links_to_the_compatibility_page_keep_working() -> None:
    assert find_anchors(_read_released_file(PAGE)) <= find_anchors((REPO / PAGE).read_text())


def test_released_exceptions_excuse_no_further_break(tmp_path: Path) -> None:
    module = tmp_path / "exceptions.py"
    module.write_text(_read_released_file("tests/released/exceptions.py"))
    released = runpy.run_path(str(module))["KNOWN_BREAKS"]

    changed = {known.title for case, known in KNOWN_BREAKS.items() if known != released.get(case)}
    assert changed <= {correction.title for correction in CORRECTIONS.values()}, ADVICE
