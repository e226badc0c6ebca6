"""Checks the manual's table. `make test-builds` runs the comparison itself."""

from tests.comparison.builds.differences import DIFFERENCES
from tests.harness.daemon import REPO


def test_manual_lists_exactly_the_accepted_differences() -> None:
    page = (REPO / "docs/reference/images.md").read_text()
    section = page.partition("### Differences from BuildKit")[2].partition("\n#")[0]
    _, *cases = [line.split("|")[1].strip() for line in section.splitlines() if line.startswith("| ")]
    assert cases == [*DIFFERENCES]
