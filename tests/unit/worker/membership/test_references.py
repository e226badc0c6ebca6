"""Tests the query that precedes a prune of volumes or images."""

from types import SimpleNamespace

import pytest

from common.errors import Forbidden, NotFound, Unavailable
from common.protocol.references import PruneCandidate, ReferenceQuery
from worker.membership.references import fetch_referenced_names


@pytest.mark.parametrize("error_type", [Forbidden, NotFound])
async def test_refused_query_does_not_mean_that_nothing_is_referenced(error_type) -> None:
    async def refuse(*_):
        raise error_type("the node was removed")

    query = ReferenceQuery(kind="volume", candidates=[PruneCandidate(name="data")])
    with pytest.raises(Unavailable, match="the node was removed"):
        await fetch_referenced_names(SimpleNamespace(call_any=refuse), query)
