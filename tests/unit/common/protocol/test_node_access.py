"""Tests which host clients use for a manager's TCP API."""

import pytest

from common.protocol.node_access import API_HOST_LABEL, SSH_ADDRESS_LABEL, SSH_RESOLVED_LABEL, find_api_host


@pytest.mark.parametrize(
    ("labels", "expected"),
    [
        ({API_HOST_LABEL: "api.example.com", SSH_RESOLVED_LABEL: "root@203.0.113.1"}, "api.example.com"),
        ({API_HOST_LABEL: "api:2376", SSH_RESOLVED_LABEL: "root@[2001:db8::1]:2222"}, "2001:db8::1"),
        ({SSH_ADDRESS_LABEL: "root@203.0.113.1"}, "203.0.113.1"),
        ({SSH_ADDRESS_LABEL: "alias"}, "10.0.0.1"),
    ],
)
def test_public_host_is_preferred_to_the_advertised_address(labels: dict[str, str], expected: str) -> None:
    assert find_api_host(labels, "10.0.0.1:2377") == expected
