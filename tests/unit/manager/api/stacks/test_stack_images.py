"""Tests how a deploy treats missing images, the platforms of built ones, and their build inputs."""

from typing import Any

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import ContainerSpec, Service, ServiceSpec, Stack, TaskSpec, User
from common.model.shared import Mount, Platform
from common.model.user import UserSpec
from manager.state.images.foreign_images import find_foreign_images
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import Api

ARM = {"OS": "linux", "Architecture": "arm64"}


def pinned_request(digit: str, inputs: str = "", **pin: Any) -> dict[str, Any]:
    images = {"web": {"Digest": "sha256:" + digit * 64, **pin}}
    return deploy_request(project(web={})) | {"Images": images, "BuildInputs": {"web": inputs} if inputs else {}}


def service_platforms(manager: Api) -> list[Platform]:
    (service,) = manager.store.view().all(Service)
    placement = service.spec.task_template.placement
    return placement.platforms if placement else []


async def test_missing_image_rejects_the_whole_deploy(manager: Api) -> None:
    await manager.post(f"{STACKS}/shop", deploy_request(project(web={})))
    before = [*manager.store.view().all(Service)]
    request = deploy_request(project(web={"image": "busybox:typo"}, db={})) | {
        "Images": {"web": {"Error": "not found"}}
    }
    for query in ({}, {"dry-run": "1"}):
        status, message = await manager.expect_error("POST", f"{STACKS}/shop", request, **query)
        assert (status, message) == (400, "services.web.image: not found")
    assert [service.spec for service in manager.store.view().all(Service)] == [before[0].spec]


async def test_platform_is_added_with_the_next_changed_image(manager: Api) -> None:
    await manager.post(f"{STACKS}/shop", pinned_request("a"))  # as versions before 0.2.0 deployed a built image
    plan = await manager.post(f"{STACKS}/shop", pinned_request("a", "one", Platforms=[ARM]))
    assert (plan["Changed"], plan["Revision"]) == (False, 1)

    await manager.post(f"{STACKS}/shop", pinned_request("b", Platforms=[ARM]))
    assert service_platforms(manager) == [Platform(os="linux", architecture="arm64")]
    assert not (await manager.post(f"{STACKS}/shop", pinned_request("b")))["Changed"]


async def test_build_inputs_stay_with_the_image_that_they_produced(manager: Api) -> None:
    async def deploy(request: dict[str, Any] | None, action: str = "") -> tuple[int, dict[str, str]]:
        await manager.post(f"{STACKS}/shop{action}", request)
        (stack,) = manager.store.view().all(Stack)
        return stack.current_revision.number, stack.current_revision.build_inputs

    assert await deploy(pinned_request("a", "one")) == (1, {"web": "one"})
    assert await deploy(pinned_request("a", "two")) == (1, {"web": "two"})
    assert await deploy(pinned_request("a")) == (1, {"web": "two"})
    assert await deploy(pinned_request("b")) == (2, {})
    assert await deploy(None, "/rollback?to=1") == (3, {"web": "two"})


async def test_images_named_after_another_stack_are_foreign_to_a_deploy_user(manager: Api) -> None:
    for stack in ("shop", "shop-eu", "bank"):
        await manager.post(f"{STACKS}/{stack}", deploy_request(project(web={})))
    names = ("shop-web", "shop-eu-web", "bank/core:1", "bankers", "busybox")
    mounts = [Mount(type="image", source=name, target=f"/{index}") for index, name in enumerate(names)]
    template = TaskSpec(container_spec=ContainerSpec(image="bank_web", mounts=mounts))
    service = Service(id="id", spec=ServiceSpec(labels={STACK_LABEL: "shop"}, confined=True))
    assert find_foreign_images(manager.store.view(), service, template) == ("bank_web", "shop-eu-web", "bank/core:1")
    assert not find_foreign_images(manager.store.view(), replace(service, spec=ServiceSpec()), template)

    user = User(id="u", spec=UserSpec(name="ci", role="deploy", stacks=["shop", "bank"]))
    await manager.store.commit([PutObject(user)])
    assert find_foreign_images(manager.store.view(), service, template) == ("shop-eu-web",)
