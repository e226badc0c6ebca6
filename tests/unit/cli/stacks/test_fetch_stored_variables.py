"""Tests which responses mean that a stack has no stored variables."""

import pytest

from cli.api.errors import ApiError
from cli.stack.checkout.variables import fetch_stored_variables


class FailingClient:
    def __init__(self, status, reason):
        self._error = ApiError(status, reason)

    def get(self, path):
        raise self._error


def test_unavailable_managers_are_an_error():
    with pytest.raises(ApiError, match="leader"):
        fetch_stored_variables(FailingClient(503, "The swarm does not have a leader"), "shop")


@pytest.mark.parametrize(("status", "reason"), [(503, "This node is not a swarm manager."), (404, "page not found")])
def test_node_that_cannot_store_variables_has_none(status, reason):
    assert fetch_stored_variables(FailingClient(status, reason), "shop").values == {}
