"""Tests the admission of `umask` and `use_service_name_alias`."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Node, Service
from common.model.node import EngineDescription
from manager.state.services.network_names import list_private_aliases
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import Api

SHOP = f"{STACKS}/shop"
UNNAMED = {"networks": {"default": {"use_service_name_alias": False, "aliases": ["other"]}}}


def request(**settings: Any) -> dict[str, Any]:
    return deploy_request(project(db=settings))


@pytest.mark.parametrize(("value", "mask"), [(0o027, 0o027), ("027", 0o027), ("0o77", 0o077), ("77", 77), (0, 0)])
async def test_deploy_user_can_set_a_umask(manager: Api, alice: dict[str, str], value: object, mask: int) -> None:
    await manager.post(SHOP, request(umask=value), alice)
    assert (await manager.get("/services/shop_db"))["Spec"]["TaskTemplate"]["ContainerSpec"]["Umask"] == mask


@pytest.mark.parametrize("value", ["u=rwx", "089", -1, True, [1]])
async def test_invalid_umask_is_rejected(manager: Api, value: object) -> None:
    _, message = await manager.expect_error("POST", SHOP, request(umask=value))
    assert message.startswith("services.db.umask: ")


@pytest.mark.parametrize("is_confined", [False, True])
async def test_name_is_withdrawn_without_a_new_version(manager: Api, alice: dict[str, str], is_confined: bool) -> None:
    async def deploy(**settings: Any) -> tuple[int, set[str]]:
        await manager.post(SHOP, request(**settings), alice if is_confined else None)
        (service,) = manager.store.view().all(Service)
        (attachment,) = service.spec.task_template.networks
        return service.spec_version.index, {*attachment.aliases, *list_private_aliases(service.spec, attachment)}

    version, names = await deploy()
    assert names == {"db"}
    assert await deploy(**UNNAMED) == (version, {"other"})
    assert await deploy() == (version, {"db"})


@pytest.mark.parametrize(("settings", "key"), [({"umask": 0}, "umask"), (UNNAMED, "use_service_name_alias")])
async def test_key_is_refused_while_a_node_is_older(manager: Api, settings: dict[str, Any], key: str) -> None:
    (node,) = manager.store.view().all(Node)
    description = replace(node.description, engine=EngineDescription(engine_version="28.0.0+shoal.0.8.0"))
    await manager.store.commit([PutObject(replace(node, description=description))])

    _, message = await manager.expect_error("POST", SHOP, request(**settings))
    assert f"{key} needs Shoal 0.9.0" in message

    await manager.post(SHOP, request())
    template = (await manager.get("/services/shop_db"))["Spec"]["TaskTemplate"]
    assert "Umask" not in template["ContainerSpec"]
    assert "OmitsServiceName" not in template["Networks"][0]
