"""A deploy warns if it would create a volume that a node's Docker has."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from common.auth.caller import DEPLOY, Caller
from common.model import Node, NodeDescription
from manager.findings.advice import advice_findings
from manager.store.base import PutObject
from tests.harness.api_requests import forwarded_headers
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.deploys import deploy
from worker.agent.volumes.docker_volumes import list_docker_volumes

WARNING = "volume shop_data starts empty, although Docker has a volume of that name on"
SERVICES = {"db": {"volumes": ["data:/data"]}}


async def add_node(manager: Api, volumes: list[str]) -> None:
    description = NodeDescription(hostname="old", docker_volumes=["shop_data"], volumes=volumes)
    await manager.store.commit([PutObject(Node(id="old", description=description))])


def test_only_named_volumes_are_reported(tmp_path: Path) -> None:
    root = tmp_path / "var/lib/docker"
    for directory in ("containers", "volumes/shop_data", f"volumes/{'a' * 64}"):
        (root / directory).mkdir(parents=True)
    (root / "volumes/metadata.db").touch()

    assert list_docker_volumes(tmp_path) == ["shop_data"]


async def test_deploy_warns_only_about_its_own_volumes(manager: Api) -> None:
    await add_node(manager, [])

    assert WARNING in str(await deploy(manager, SERVICES, volumes={"data": {}}))
    assert "Docker" not in str(await deploy(manager, SERVICES, "blog", volumes={"data": {}}))


@pytest.mark.parametrize("is_repository", [False, True])
async def test_confined_commit_gets_the_warning_unlike_a_deploy_user(manager: Api, is_repository: bool) -> None:
    await add_node(manager, [])
    project = {"services": {"db": {"image": "db:1", **SERVICES["db"]}}, "volumes": {"data": {}}}
    headers = forwarded_headers(Caller("ci", DEPLOY, ("shop",), is_repository=is_repository))

    plan = await manager.post("/shoal/v1/cluster/stacks/shop", {"Project": project}, headers)

    assert (WARNING in str(plan)) == is_repository


async def test_dockers_client_gets_the_warning(manager: Api) -> None:
    await add_node(manager, [])
    container = {"Image": "busybox", "Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]}

    created = await manager.post("/services/create", {"Name": "shop_db", "TaskTemplate": {"ContainerSpec": container}})

    assert WARNING in str(created["Warnings"])


@pytest.mark.parametrize("is_copied", [False, True])
async def test_doctor_repeats_the_warning_that_docker_stack_deploy_hides(manager: Api, is_copied: bool) -> None:
    await add_node(manager, ["shop_data"] if is_copied else [])
    container = {"Image": "busybox", "Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]}
    await manager.post("/services/create", {"Name": "shop_db", "TaskTemplate": {"ContainerSpec": container}})
    service = await manager.get("/services/shop_db")
    await manager.post(f"/services/shop_db/update?version={service['Version']['Index']}", service["Spec"])
    assert "UncopiedVolumes" not in service

    for docker_volumes, is_expected in ((["shop_data"], not is_copied), ([], False)):
        node = manager.store.view().get(Node, "old")
        assert node is not None
        description = replace(node.description, volumes=["shop_data"], docker_volumes=docker_volumes)
        await manager.store.commit([PutObject(replace(node, description=description))])
        findings = advice_findings(manager.store.view(), uses_raft=False)
        assert any("volume shop_data started empty" in finding.text for finding in findings) == is_expected


async def test_copied_volume_causes_no_warning(manager: Api) -> None:
    await add_node(manager, ["shop_data"])

    assert WARNING not in str(await deploy(manager, SERVICES, volumes={"data": {}}))


async def test_volume_on_a_device_causes_no_warning(manager: Api) -> None:
    await add_node(manager, [])
    options = {"type": "none", "o": "bind", "device": "/srv/data"}

    assert WARNING not in str(await deploy(manager, SERVICES, volumes={"data": {"driver_opts": options}}))
