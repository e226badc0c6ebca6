"""What the suites share."""

from collections.abc import Iterator

import pytest

from tests.harness.etcd import stop_shared_etcd


@pytest.fixture(scope="session", autouse=True)
def shared_etcd() -> Iterator[None]:
    """The etcd that runs once a test asked for it ends with the session."""
    yield
    stop_shared_etcd()
