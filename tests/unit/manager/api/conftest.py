from collections.abc import AsyncIterator

import pytest

from common.auth.caller import FORWARDED_HEADER, caller_headers
from tests.harness.deploy_user import as_deploy_user
from tests.unit.manager.api.api import Api, open_manager_api


@pytest.fixture
async def manager() -> AsyncIterator[Api]:
    async with open_manager_api() as api:
        yield api


@pytest.fixture
def alice() -> dict[str, str]:
    """Return the headers of Alice's requests, as forwarded by her node."""
    with as_deploy_user("alice"):
        return caller_headers() | {FORWARDED_HEADER: "1.50", "User-Agent": "shoal"}
