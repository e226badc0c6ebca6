"""Runs the guides and scripts of 0.5.0."""

from collections.abc import Iterator

import pytest

from tests.released.gallery_guides import GUIDES, deploy_gallery
from tests.released.node import Node
from tests.released.runner import check_case, list_cases, start_nodes

pytestmark = [pytest.mark.long, pytest.mark.slow]

VERSION = "0.5.0"


@pytest.fixture(scope="module")
def nodes(request: pytest.FixtureRequest) -> Iterator[list[Node]]:
    with start_nodes(VERSION, request, deploy_gallery) as started:
        yield started


@pytest.mark.parametrize("name", list_cases(VERSION, GUIDES))
def test_outcome_is_unchanged_or_a_listed_exception(nodes: list[Node], name: str) -> None:
    check_case(nodes, name, GUIDES)
