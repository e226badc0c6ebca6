"""Lists the reference pages that describe a feature, and finds the example that each opens with."""

from pathlib import Path

from examples.lab.host import REPO

REFERENCE_PAGES = sorted(REPO.glob("docs/reference/*.md"))
_LOOKUP_TABLES = ("compatibility", "docker-differences", "performance", "ports", "renamed", "roles")
FEATURE_PAGES = [page for page in REFERENCE_PAGES if page.stem not in _LOOKUP_TABLES]


def read_opening(page: Path) -> str:
    """Return the text above the page's first section."""
    return page.read_text().partition("\n## ")[0]
