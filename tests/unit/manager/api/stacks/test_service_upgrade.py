"""Tests a deploy user's upgrade of a service that an admin or a commit has deployed."""

from collections.abc import AsyncIterator

import pytest

from common.model import PinnedImage, Service
from common.protocol.tag_lookup_api import TagLookup, TagLookupResult
from manager.controllers.registry_credentials.endpoints import PATH as CREDENTIALS_PATH
from manager.dispatcher.registry_auth import has_registry_credentials
from manager.state.images.outdated_images import read_service_image
from tests.harness.api_requests import ALICE, STACKS, forwarded_headers, project
from tests.unit.manager.api.api import Api, open_manager_api

REGISTRY_HOST = "registry.example.com"
CREDENTIALS = {"Registry": REGISTRY_HOST, "Username": "robot", "Password": "hush"}
OLD = f"sha256:{'1' * 64}"
NEW = f"sha256:{'2' * 64}"
UPGRADE = "/shoal/v1/cluster/services/shop_db/upgrade"


async def _look_up_private_tag(lookup: TagLookup) -> TagLookupResult:
    if not lookup.credentials:
        return TagLookupResult(error="pull access denied")
    return TagLookupResult(image=PinnedImage(digest=NEW))


@pytest.fixture
async def manager() -> AsyncIterator[Api]:
    async with open_manager_api(_look_up_private_tag) as api:
        await api.post(CREDENTIALS_PATH, CREDENTIALS)
        request = {"Project": project(db={"image": f"{REGISTRY_HOST}/app:1"}), "Images": {"db": {"Digest": OLD}}}
        await api.post(f"{STACKS}/shop", request)
        yield api


def _read_state(manager: Api) -> tuple[str, bool]:
    """Return the service's digest, and whether its tasks get credentials."""
    (service,) = manager.store.view().all(Service)
    return read_service_image(service).digest, has_registry_credentials(manager.store.view(), service)


async def test_deploy_user_cannot_upgrade_to_an_image_that_the_tasks_could_not_pull(manager: Api) -> None:
    _, response = await manager.call("POST", UPGRADE, {"Replaces": OLD}, forwarded_headers(ALICE))
    assert _read_state(manager) == (OLD, True)
    assert f"shoal registry login --shared {REGISTRY_HOST}" in response["message"]

    await manager.post(UPGRADE, {"Replaces": OLD})
    assert _read_state(manager) == (NEW, True)


async def test_deploy_user_upgrades_with_shared_credentials(manager: Api) -> None:
    await manager.post(CREDENTIALS_PATH, CREDENTIALS | {"Shared": True})
    await manager.post(UPGRADE, {"Replaces": OLD}, forwarded_headers(ALICE))
    assert _read_state(manager) == (NEW, True)
