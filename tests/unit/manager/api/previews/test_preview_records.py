"""Tests how preview groups reserve names, and how previews are recorded."""

import asyncio

import pytest
from msgspec.structs import replace

from common import model
from common.compose.names import STACK_LABEL
from common.model import Node, Preview, PreviewGroup, Service, StackVariables
from common.previews import PREVIEW_GROUPS_PATH, PREVIEWS_PATH
from manager.store.base import PutObject
from tests.unit.manager.api.api import NODE

GROUP = f"{PREVIEW_GROUPS_PATH}/shop-pr"
SETTINGS = {"Domain": "preview.internal"}


def service_spec(name, stack, **container):
    template = {"ContainerSpec": {"Image": "busybox", **container}}
    return {"Name": name, "Labels": {STACK_LABEL: stack} if stack else {}, "TaskTemplate": template}


def mounting(volume):
    return service_spec("shop_db", "shop", Mounts=[{"Type": "volume", "Source": volume, "Target": "/data"}])


async def describe_node(manager, **fields):
    node = manager.store.view().get(Node, NODE)
    await manager.store.commit([PutObject(replace(node, description=replace(node.description, **fields)))])


async def test_repeated_create_changes_only_the_given_settings(manager):
    first = await manager.post(
        GROUP, {"Domain": "Preview.Internal", "MaxTasks": 3, "Constraints": ["node.role==worker"]}
    )
    assert first["Domain"] == "preview.internal"
    assert await manager.post(GROUP, {"MaxPreviews": 9}) == {**first, "MaxPreviews": 9}


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"Domain": ""}, "pass --domain"),
        ({"Domain": "*.preview.internal"}, "invalid domain"),
        ({"Domain": "https://preview.internal"}, "invalid domain"),
        ({"Domain": "192.0.2.1"}, "invalid domain"),
        ({"MaxPreviews": 0}, "invalid --max "),
        ({"ExpireAfter": 0}, "invalid --expire"),
        ({"MemoryBytes": -1}, "invalid --memory"),
        ({"Constraints": ["worker"]}, "constraint"),
        ({"Networks": ["ingress"]}, "cannot use network ingress"),
        ({"Secrets": ["missing"]}, "missing"),
        ({"BasicAuthSecret": "missing"}, "missing"),
    ],
)
async def test_invalid_settings_create_no_group(manager, settings, message):
    _, error = await manager.expect_error("POST", GROUP, SETTINGS | settings)
    assert message in error
    assert not manager.store.view().count(PreviewGroup)


@pytest.mark.parametrize(
    ("path", "body", "message"),
    [
        ("/services/create", service_spec("web", "shop-pr-7"), "stack shop-pr-7"),
        ("/services/create", service_spec("web", "Shop-PR-7-old"), "stack Shop-PR-7-old"),
        ("/services/create", service_spec("web", "shop-pr"), "a stack of that name"),
        ("/services/create", mounting("shop-pr-7_data"), "volume shop-pr-7_data"),
        ("/services/create", {**service_spec("web", ""), "Web": [{"Host": "api-2.preview.internal"}]}, "api-2."),
        ("/configs/create", {"Name": "shop-pr-7_nginx", "Data": "eA=="}, "config shop-pr-7_nginx"),
        ("/shoal/v1/cluster/stacks/shop-pr/variables", {"Set": {"KEY": "1"}}, "a stack of that name"),
        ("/shoal/v1/cluster/stacks/shop-pr-7/variables", {"Set": {"KEY": "1"}}, "stack shop-pr-7"),
        (f"{GROUP}-7", {"Domain": "other.internal"}, "preview group shop-pr-7"),
        (f"{PREVIEW_GROUPS_PATH}/blog-pr", SETTINGS, "overlaps"),
    ],
)
async def test_group_that_would_own_an_existing_object_is_refused(manager, path, body, message):
    status, response = await manager.call("POST", path, body)
    assert status < 300, response
    status, error = await manager.expect_error("POST", GROUP, SETTINGS)
    assert status == 409
    assert message in error


async def test_group_that_would_own_a_repository_or_a_local_volume_is_refused(manager):
    blob = model.RegistryBlob(id="blob", repository="shop-pr-1/web", digest="sha256:1", content="sha256:1", size=1)
    await manager.store.commit([PutObject(blob)])
    await describe_node(manager, volumes=["shop-pr-2_data", "shop-pr-old_data"])
    _, error = await manager.expect_error("POST", GROUP, SETTINGS)
    assert "repository shop-pr-1/web" in error
    assert "volume shop-pr-2_data" in error
    assert "shop-pr-old_data" not in error


@pytest.mark.parametrize(
    ("name", "stack"),
    [("shop-pr-1_web", ""), ("shop-pr-1_web", "shop"), ("shop-pr_web", "shop-pr"), ("web", "shop-pr-1-old")],
)
async def test_other_stacks_cannot_take_reserved_names(manager, name, stack):
    await manager.post(GROUP, SETTINGS)
    await manager.expect_error("POST", "/services/create", service_spec(name, stack))
    assert not manager.store.view().count(Service)


async def test_preview_that_would_own_a_mounted_volume_is_refused(manager):
    await manager.post(GROUP, SETTINGS)
    await manager.post("/services/create", mounting("shop-pr-7_data"))
    _, error = await manager.expect_error("POST", f"{PREVIEWS_PATH}/shop-pr-7")
    assert "would own volume shop-pr-7_data" in error


async def test_docker_clients_create_and_renew_the_record(manager):
    await manager.post(GROUP, SETTINGS)
    await manager.post("/services/create", service_spec("shop-pr-1_web", "shop-pr-1"))
    (first,) = manager.store.view().all(Preview)
    earlier = first.deployed_at.replace(year=2000)
    await manager.store.commit([PutObject(replace(first, deployed_at=earlier))])

    status, _ = await manager.call("POST", "/shoal/v1/cluster/stacks/shop-pr-1/variables", {"Set": {"KEY": "1"}})
    assert status == 204
    assert manager.store.view().get(Preview, first.id).deployed_at == earlier

    await manager.post("/services/create", service_spec("shop-pr-1_db", "shop-pr-1"))
    assert manager.store.view().get(Preview, first.id).deployed_at > earlier


async def test_concurrent_creations_stay_within_the_maximum(manager):
    await manager.post(GROUP, {**SETTINGS, "MaxPreviews": 2})
    requests = [manager.call("POST", f"{PREVIEWS_PATH}/shop-pr-{number}") for number in range(5)]
    responses = await asyncio.gather(*requests)
    assert sorted(status for status, _ in responses) == [200, 200, 409, 409, 409]


async def test_late_removal_by_id_spares_a_reopened_preview(manager):
    await manager.post(GROUP, SETTINGS)
    first = await manager.post(f"{PREVIEWS_PATH}/shop-pr-1", None)
    await manager.call("DELETE", f"{PREVIEWS_PATH}/shop-pr-1")
    _, error = await manager.expect_error("POST", "/services/create", service_spec("shop-pr-1_web", "shop-pr-1"))
    assert "is being removed" in error

    await manager.settle()
    second = await manager.post(f"{PREVIEWS_PATH}/shop-pr-1", None)
    await manager.expect_error("DELETE", f"{PREVIEWS_PATH}/{first['ID']}")
    assert await manager.get(PREVIEWS_PATH) == [second]


async def test_only_an_unused_group_is_removed_with_its_variables(manager):
    await manager.post(GROUP, SETTINGS)
    await manager.call("POST", "/shoal/v1/cluster/stacks/shop-pr/variables", {"Set": {"KEY": "1"}})
    assert manager.store.view().count(StackVariables) == 1
    await manager.post(f"{PREVIEWS_PATH}/shop-pr-1", None)
    _, error = await manager.expect_error("DELETE", GROUP)
    assert "shoal preview rm shop-pr-1" in error

    await manager.call("DELETE", f"{PREVIEWS_PATH}/shop-pr-1")
    await manager.settle()
    user = model.User(id="ci", spec=model.UserSpec(name="ci", role="deploy", stacks=["shop-pr"]))
    await manager.store.commit([PutObject(user)])
    _, error = await manager.expect_error("DELETE", GROUP)
    assert "granted to ci" in error

    await manager.call("DELETE", "/shoal/v1/cluster/users/ci")
    assert await manager.call("DELETE", GROUP) == (204, None)
    assert not manager.store.view().count(StackVariables)


async def test_prune_keeps_a_network_that_a_group_lists(manager):
    for name in ("listed", "unused"):
        await manager.post("/networks/create", {"Name": name, "Driver": "overlay"})
    await manager.post(GROUP, {**SETTINGS, "Networks": ["listed"]})
    assert await manager.post("/networks/prune", None) == {"NetworksDeleted": ["unused"]}
