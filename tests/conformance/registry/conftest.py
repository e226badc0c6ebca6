"""Provides each test with a fresh registry and a client for one repository."""

from collections.abc import AsyncIterator

import pytest

from tests.harness.registry_client import RegistryClient, registry_client
from tests.harness.registry_node import RegistryGroup, registry_group


@pytest.fixture
async def group() -> AsyncIterator[RegistryGroup]:
    async with registry_group("a") as registries:
        yield registries


@pytest.fixture
async def app(group: RegistryGroup) -> AsyncIterator[RegistryClient]:
    async with registry_client(group.nodes["a"].url, "team/app") as client:
        yield client
