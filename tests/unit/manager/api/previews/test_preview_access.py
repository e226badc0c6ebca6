"""Tests who owns the names of previews, and that a group's token reaches all of its previews and nothing else."""

import re

import msgspec
import pytest

from common.auth.caller import DAEMON, DEPLOY, Caller
from common.auth.route_policy import ROUTE_POLICY
from common.compose.names import SHARED_LABEL
from common.errors import Forbidden
from common.previews import PREVIEW_GROUPS_PATH, PREVIEWS_PATH
from common.protocol import registry_api, users_api
from common.protocol.wire import ArchiveSelector
from manager.api.images.registry import _view_for_push
from manager.state.scoped_view import StackOwnership
from tests.harness.api_requests import ALICE, STACKS, forwarded_headers
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.registry_calls import fake_digest, put_manifest
from tests.unit.manager.api.stack_specs import stack_service_spec
from tests.unit.manager.api.two_stacks import (
    STREAMING_PATHS,
    StatusAndBody,
    TwoStackCluster,
    deployment,
    identifiers_of,
    objects_for_path,
    real_and_missing_responses,
    request_for,
)

CI = Caller("ci", DEPLOY, ("shop-pr",), preview_groups=("shop-pr",))
ONE_PREVIEW = Caller("dev", DEPLOY, ("shop-pr-4",))
PREVIEW = "shop-pr-42"
SEPARATED = [(CI, "shop"), (ALICE, PREVIEW), (ONE_PREVIEW, PREVIEW)]


@pytest.fixture
async def cluster(manager: Api) -> TwoStackCluster:
    populated = TwoStackCluster(manager)
    await populated.populate()
    await manager.post(f"{PREVIEW_GROUPS_PATH}/shop-pr", {"Domain": "preview.internal"})
    await manager.post(f"{STACKS}/{PREVIEW}", deployment(PREVIEW, 0), forwarded_headers(CI))
    await manager.settle()
    return populated


async def test_previews_own_their_names_before_they_exist_and_the_group_owns_none(cluster: TwoStackCluster) -> None:
    owners = StackOwnership(cluster.manager.store.view(), CI.stacks)
    repositories = {
        "shop-pr-7-web": "shop-pr-7",
        "shop-pr-70/project-files": "shop-pr-70",
        "shop-pr-7x": "shop",
        "shop-pr-web": "shop",
        "shop-pr/project-files": "shop",
    }
    assert {name: owners.owner_of_repository(name) for name in repositories} == repositories
    names = {"shop-pr-7_data": "shop-pr-7", "shop-pr_data": "", "shop-pr-7{{.Task.Slot}}_data": ""}
    assert {name: owners.owner_of_name(name) for name in names} == names


async def test_template_that_could_expand_to_a_preview_has_no_owner(cluster: TwoStackCluster) -> None:
    await cluster.manager.post(f"{PREVIEW_GROUPS_PATH}/shop_x", {"Domain": "other.internal"})
    assert StackOwnership(cluster.manager.store.view()).owner_of_name("shop_x-{{.Task.Slot}}_data") == ""


@pytest.mark.parametrize(("user", "stack"), SEPARATED)
async def test_paths_treat_the_other_stack_as_nonexistent(cluster: TwoStackCluster, user: Caller, stack: str) -> None:
    before = cluster.objects_of(stack)
    for method, path in cluster.routes():
        if DEPLOY not in ROUTE_POLICY.get(f"{method} {path}", DEPLOY):
            continue
        for object in objects_for_path(path, before):
            body, params = await request_for(cluster, path, object)

            async def send(name: str) -> StatusAndBody:
                return await cluster.call_as(user, method, re.sub("{.*?}", name, path), body, **params)  # noqa: B023

            for text in identifiers_of(object):
                real, missing = await real_and_missing_responses(text, send)
                assert real[0] == missing[0], (method, path, text)
                assert real[0] in (400, 403, 404), (method, path, text)
    assert cluster.objects_of(stack) == before


@pytest.mark.parametrize(("user", "stack"), SEPARATED)
async def test_lists_exclude_the_other_stack(cluster: TwoStackCluster, user: Caller, stack: str) -> None:
    identifiers = [f'"{stack}"', f"{stack}_", *(object.id for object in cluster.objects_of(stack))]
    for method, path in cluster.routes():
        if method == "GET" and "{" not in path and path not in STREAMING_PATHS:
            _, reply = await cluster.call_as(user, method, path, stdout="1")
            assert not [text for text in identifiers if text in reply], path


async def test_token_reaches_its_previews_and_the_groups_variables(cluster: TwoStackCluster) -> None:
    for path in ("/services", "/secrets", "/networks", STACKS, PREVIEWS_PATH):
        assert PREVIEW in (await cluster.call_as(CI, "GET", path))[1], path
    for path in (f"{PREVIEW_GROUPS_PATH}/shop-pr", f"{STACKS}/shop-pr/variables", f"{STACKS}/shop-pr-7/variables"):
        assert (await cluster.call_as(CI, "GET", path))[0] == 200, path
    for query in ("", f"?stack={PREVIEW}"):
        watch = cluster.manager.client.get(f"/shoal/v1/cluster/watch{query}", headers=forwarded_headers(CI))
        async with watch as response:
            snapshot = await response.content.readline()
        assert b"shop-pr-42_it" in snapshot
        assert b"shop_it" not in snapshot

    assert (await cluster.call_as(CI, "POST", f"{PREVIEWS_PATH}/shop-pr-7"))[0] == 200
    assert (await cluster.call_as(CI, "DELETE", f"{PREVIEWS_PATH}/shop-pr-7"))[0] == 200


@pytest.mark.parametrize("stack", ["shop-pr", "shop-pr-x", "shop-pr-1-2", "shop-1"])
async def test_token_cannot_deploy_other_names(cluster: TwoStackCluster, stack: str) -> None:
    assert (await cluster.call_as(CI, "POST", f"{STACKS}/{stack}", deployment(stack, 0)))[0] in (403, 409)
    assert not cluster.objects_of(stack)


async def test_only_listed_shared_objects_are_visible(cluster: TwoStackCluster) -> None:
    for name, labels in (("listed", {}), ("shared", {SHARED_LABEL: ""})):
        await cluster.manager.post("/configs/create", {"Name": name, "Data": "eA==", "Labels": labels})
    await cluster.manager.post(f"{PREVIEW_GROUPS_PATH}/shop-pr", {"Configs": ["listed"]})

    for user, statuses in ((CI, [200, 404]), (ONE_PREVIEW, [200, 404]), (ALICE, [404, 200])):
        assert [(await cluster.call_as(user, "GET", f"/configs/{n}"))[0] for n in ("listed", "shared")] == statuses
    assert (await cluster.call_as(CI, "DELETE", "/configs/listed"))[0] == 403


@pytest.mark.parametrize("is_built", [True, False])
async def test_unowned_repository_is_hidden_if_a_stack_built_it(cluster: TwoStackCluster, is_built: bool) -> None:
    await put_manifest(cluster.manager, "app", repository="acme/app", tags=["latest"], collectible=is_built)

    assert "acme/app" in (await cluster.call_as(ALICE, "POST", registry_api.REPOSITORIES, {}))[1]
    assert ("acme/app" not in (await cluster.call_as(CI, "POST", registry_api.REPOSITORIES, {}))[1]) is is_built
    for number, user in enumerate((CI, DAEMON)):
        spec = stack_service_spec(f"{PREVIEW}_new{number}", PREVIEW, Image="localhost:5000/acme/app")
        assert (await cluster.call_as(user, "POST", "/services/create", spec))[0] == (403 if is_built else 201)


async def test_admin_cannot_mount_productions_layer_into_a_preview(cluster: TwoStackCluster) -> None:
    body = {"digest": fake_digest("layer8081"), "source": "shop/it"}
    assert await cluster.manager.post(registry_api.MOUNT, body | {"repository": "blog/it"})
    assert not await cluster.manager.post(registry_api.MOUNT, body | {"repository": f"{PREVIEW}/it"})


async def test_worker_cannot_push_into_a_preview(cluster: TwoStackCluster) -> None:
    with pytest.raises(Forbidden, match="on a manager"):
        _view_for_push(cluster.manager.store.view(), f"{PREVIEW}/it", from_manager=False)


async def test_nodes_learn_of_groups_but_not_of_each_preview(cluster: TwoStackCluster) -> None:
    manager = cluster.manager
    async with manager.client.get(users_api.USERS_PATH) as response:

        async def read_groups() -> list[str]:
            line = await response.content.readline()
            return sorted(msgspec.json.decode(line, type=users_api.UsersUpdate).preview_groups)

        assert await read_groups() == ["shop-pr"]
        await manager.post(f"{PREVIEWS_PATH}/shop-pr-7", None)
        await manager.post(f"{PREVIEW_GROUPS_PATH}/blog-pr", {"Domain": "other.internal"})
        assert await read_groups() == ["blog-pr", "shop-pr"]


def test_archived_logs_cover_the_previews_of_granted_groups_only() -> None:
    selector = ArchiveSelector(allowed_stacks=["shop-pr", "blog"], allowed_preview_groups=["shop-pr"])
    stacks = ("shop-pr-1", "shop-pr-x", "shop", "blog-1")
    assert [stack for stack in stacks if selector.includes(stack, "web")] == ["shop-pr-1"]


@pytest.mark.parametrize("name", ["shop-pr", "shop-pr-7"])
async def test_follow_is_rejected(cluster: TwoStackCluster, name: str) -> None:
    source = {"URL": "https://git.localhost/shop.git"}
    status, reply = await cluster.call_as(DAEMON, "POST", f"{STACKS}/{name}/follow", source)
    assert (status, "cannot follow a repository" in reply) == (409, True), reply
