"""Tests the route policy against the separate list of what each role is meant to have."""

import pytest

from common.auth.route_policy import RESTRICTED_ROLES, ROUTE_POLICY, allowed_api_routes
from tests.harness.role_routes import is_meant_for_role


@pytest.mark.parametrize("role", RESTRICTED_ROLES)
def test_role_has_exactly_the_routes_that_are_meant_for_it(role: str) -> None:
    allowed = {route for route in allowed_api_routes(role) if not route.startswith("*")}
    assert allowed == {route for route in ROUTE_POLICY if is_meant_for_role(route, role)}
