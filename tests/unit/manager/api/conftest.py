from collections.abc import AsyncIterator

import pytest

from tests.unit.manager.api.api import Api, open_manager_api


@pytest.fixture
async def manager() -> AsyncIterator[Api]:
    async with open_manager_api() as api:
        yield api
