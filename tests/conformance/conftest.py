"""Defines the fixtures that the conformance suites share."""

from collections.abc import Iterator

import pytest

from tests.harness.etcd import stop_shared_etcd


@pytest.fixture(scope="session", autouse=True)
def shared_etcd() -> Iterator[None]:
    """Stop the shared etcd at the end of the session, if a test started it."""
    yield
    stop_shared_etcd()
