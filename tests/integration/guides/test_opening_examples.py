"""Runs the example that each reference page opens with, if one node suffices for it. Such commands are in `sh` blocks."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.harness.lab import ClusterLab
from tests.harness.manual import Reader, manual_lab
from tests.harness.manual_gallery import command_with_private_directory
from tests.harness.reference_pages import FEATURE_PAGES, read_opening

pytestmark = pytest.mark.long

RUNNABLE_PAGES = [page for page in FEATURE_PAGES if "```sh\n" in read_opening(page)]


@pytest.fixture(scope="module")
def server() -> Iterator[ClusterLab]:
    with manual_lab(workers=0, form=True) as cluster_lab:
        yield cluster_lab


@pytest.mark.parametrize("page", RUNNABLE_PAGES, ids=lambda page: page.stem)
def test_opening_example_works(server: ClusterLab, page: Path, tmp_path: Path) -> None:
    """The daemon cannot see the reader's directory, as with a laptop."""
    opening = tmp_path / page.name
    opening.write_text(read_opening(page))
    directory = f"/tmp/{page.stem}"
    enter = partial(command_with_private_directory, server.hosts[0], directory)

    reader = Reader(server, str(opening), directory, enter)
    try:
        reader.finish()
    finally:
        reader.run("[ ! -e compose.yaml ] || shoal down --volumes")
