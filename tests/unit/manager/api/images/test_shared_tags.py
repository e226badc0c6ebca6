"""Tests that services which share an image stay on one release when its tag moves."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Node, Service, Stack, StackVariables
from common.model.volume_placement import VolumePlacement, VolumePlacementSpec
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS
from tests.unit.manager.api.api import NODE, Api

OWN = {"OwnTags": ["app", "migrate"]}


def encode(image: str, release: str, jobs: str = "migrate") -> dict[str, Any]:
    base = {"image": image, "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}}}
    server = {**base, "volumes": [{"type": "volume", "source": "data", "target": "/data"}]}
    services = {"app": server, **dict.fromkeys(jobs.split(), base)}
    return {
        "Project": {"services": services, "volumes": {"data": {}}},
        "Images": {key: {"Digest": "sha256:" + release * 64} for key in services},
        "ResolvedTags": dict.fromkeys(services, "1970-01-01T00:00:00Z"),
        "MovedTags": "keep official",
    }


async def deploy(
    manager: Api, image: str, release: str, jobs: str = "migrate", action: str = "", **fields: Any
) -> dict[str, str]:
    """Deploy a server with data and its jobs, and return the release of each service."""
    await manager.post(f"{STACKS}/shop{action}", encode(image, release, jobs) | fields)
    specs = (service.spec for service in manager.store.view().all(Service))
    return {spec.name.removeprefix("shop_"): spec.task_template.container_spec.image[-1] for spec in specs}


@pytest.mark.parametrize(
    ("image", "fields", "app", "migrate"),
    [
        ("kong", {}, "1", "1"),
        ("kong", {"MovedTags": "follow"}, "2", "2"),
        ("kong", {"Only": ["app", "migrate"], "Dependencies": ["migrate"]}, "1", "1"),
        ("kong", {"Only": ["migrate"], "Dependencies": ["migrate"]}, "1", "1"),
        ("kong", {"Only": ["migrate"]}, "1", "2"),
        ("vendor/app", {}, "1", "1"),
        ("vendor/app", {"Only": ["migrate"], "Dependencies": ["migrate"]}, "1", "1"),
        ("vendor/app", {**OWN, "Only": ["migrate"], "Dependencies": ["migrate"]}, "1", "2"),
    ],
)
async def test_job_keeps_the_digest_of_its_server_unless_named(
    manager: Api, image: str, fields: dict[str, Any], app: str, migrate: str
) -> None:
    await deploy(manager, image, "1")
    assert await deploy(manager, image, "2", **fields) == {"app": app, "migrate": migrate}


async def test_new_job_joins_the_kept_release_and_one_with_another_digest_does_not(manager: Api) -> None:
    await deploy(manager, "kong", "1")
    await deploy(manager, "kong", "2", Only=["migrate"])
    assert await deploy(manager, "kong", "3", "migrate seed") == {"app": "1", "migrate": "3", "seed": "1"}


@pytest.mark.parametrize(("policy", "release"), [("keep official", "1"), ("follow", "2")])
async def test_one_off_stays_on_the_kept_release_until_a_pull(manager: Api, policy: str, release: str) -> None:
    await deploy(manager, "kong", "1")
    releases = await deploy(manager, "kong", "2", action="/run", Only=["migrate"], MovedTags=policy)
    assert [value for name, value in releases.items() if "-run-" in name] == [release]


async def test_deploy_of_other_services_after_down_does_not_spend_a_pull(manager: Api) -> None:
    spec = VolumePlacementSpec(name="shop_data")
    placement = VolumePlacement(
        id="shop_data", spec=spec, primary=NODE, writer_images=["kong:latest@sha256:" + "1" * 64]
    )
    await manager.store.commit([PutObject(placement)])
    pulled = {"ResolvedTags": dict.fromkeys(["app", "migrate"], "2000-01-01T00:00:00Z")}

    await deploy(manager, "kong", "2", Only=["migrate"], **pulled)
    assert await deploy(manager, "kong", "2", **pulled) == {"app": "2", "migrate": "2"}


@pytest.mark.parametrize(
    ("image", "release"),
    [
        ("vendor/server", "2"),
        ("localhost:5000/shop/app", "2"),
        ("kong", "1"),
        ("localhost:5000/pgvector/pgvector:pg17", "1"),
        ("timescale/timescaledb-ha", "1"),
        ("bitnami/postgresql", "1"),
        ("mcr.microsoft.com/mssql/server:2022-latest", "1"),
    ],
)
async def test_own_tag_is_followed_unless_it_is_a_data_store_or_official(
    manager: Api, image: str, release: str
) -> None:
    await deploy(manager, image, "1")
    assert await deploy(manager, image, "2", **OWN) == {"app": release, "migrate": release}


async def test_stack_that_is_not_strict_keeps_its_image_and_names_the_newer_one(manager: Api) -> None:
    await manager.call("POST", f"{STACKS}/shop/strict?enabled=false")
    await deploy(manager, "gitea/gitea", "1")
    plan = await manager.post(f"{STACKS}/shop", encode("gitea/gitea", "2"))
    assert not plan["Changed"]
    assert (
        f"service app has data, so it keeps {'1' * 12}, although gitea/gitea:latest is now {'2' * 12}: "
        "to upgrade, run `shoal up --pull always --no-deps app migrate`"
    ) in plan["Notes"]


@pytest.mark.parametrize("data_stores", ["follow", "keep if strict", "keep"])
@pytest.mark.parametrize("policy", ["keep official", "ask", "keep"])
async def test_requests_of_earlier_clients_keep_the_image(manager: Api, policy: str, data_stores: str) -> None:
    await deploy(manager, "gitea/gitea", "1")
    releases = await deploy(manager, "gitea/gitea", "2", MovedTags=policy, DataStoreTags=data_stores)
    assert releases == {"app": "1", "migrate": "1"}


NFS = {"driver_opts": {"type": "nfs", "device": ":/data", "o": "addr=192.0.2.1"}}


@pytest.mark.parametrize(
    ("before", "after", "release"),
    [
        (NFS, NFS, "1"),
        ({"external": True}, {"external": True}, "1"),
        (NFS, {**NFS, "name": "other"}, "2"),
        ({}, {}, "2"),  # it has no placement, so it was deleted or never created
    ],
)
async def test_service_keeps_its_image_after_down_if_its_data_is_external_or_shared(
    manager: Api, before: dict[str, Any], after: dict[str, Any], release: str
) -> None:
    node = manager.store.view().get(Node, NODE)
    assert node is not None
    await manager.store.commit([PutObject(replace(node, description=replace(node.description, volumes=["data"])))])

    def with_volume(volume: dict[str, Any]) -> dict[str, Any]:
        return {**encode("kong", "1")["Project"], "volumes": {"data": volume}}

    await deploy(manager, "kong", "1", Project=with_volume(before))
    await manager.call("DELETE", f"{STACKS}/shop")
    await manager.settle()
    assert await deploy(manager, "kong", "2", Project=with_volume(after)) == {"app": release, "migrate": release}


async def remove(manager: Api, *paths: str) -> None:
    for path in paths:
        await manager.call("DELETE", path)
        await manager.settle()


SHARED = {**encode("kong", "1")["Project"], "volumes": {"data": NFS}}


async def test_service_with_shared_data_keeps_its_image_after_down_of_only_that_service(manager: Api) -> None:
    await deploy(manager, "kong", "1", Project=SHARED)
    await remove(manager, f"{STACKS}/shop/services?service=shop_app")
    assert not manager.store.view().find(Service, "name", "shop_app")
    assert await deploy(manager, "kong", "2", Project=SHARED) == {"app": "1", "migrate": "1"}


@pytest.mark.parametrize("removals", [["/services/shop_app"], ["/services/shop_app", f"{STACKS}/shop"]])
async def test_image_of_an_earlier_down_never_replaces_a_later_upgrade(manager: Api, removals: list[str]) -> None:
    await deploy(manager, "kong", "1", Project=SHARED)
    await remove(manager, f"{STACKS}/shop")
    await deploy(manager, "kong", "2", Project=SHARED, MovedTags="follow")
    await remove(manager, *removals)
    assert await deploy(manager, "kong", "2", Project=SHARED) == {"app": "2", "migrate": "2"}


async def test_down_of_one_service_records_the_image_that_it_ran_instead_of_the_deployed_one(manager: Api) -> None:
    await deploy(manager, "kong", "1", Project=SHARED)
    await deploy(manager, "kong", "2", Project=SHARED, MovedTags="follow")
    service = await manager.get("/services/shop_app")
    version = str(service["Version"]["Index"])
    await manager.post("/services/shop_app/update", service["Spec"], version=version, rollback="previous")

    await remove(manager, f"{STACKS}/shop/services?service=shop_app")
    assert (await deploy(manager, "kong", "3", Project=SHARED))["app"] == "1"


APP = SHARED["services"]["app"]
MIGRATE = SHARED["services"]["migrate"]


async def deploy_services(
    manager: Api, release: str, services: dict[str, Any], volumes: dict[str, Any] = SHARED["volumes"], **fields: Any
) -> dict[str, str]:
    """Deploy a project with these services, by default on shared data, and return the release of each service."""
    project = {"services": services, "volumes": volumes}
    images = {key: {"Digest": "sha256:" + release * 64} for key in services}
    tags = dict.fromkeys(services, "1970-01-01T00:00:00Z")
    releases = await deploy(manager, "kong", release, Project=project, Images=images, ResolvedTags=tags, **fields)
    await manager.settle()
    return releases


async def update_directly(manager: Api, name: str, release: str) -> None:
    service = await manager.get(f"/services/{name}")
    service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = "kong:latest@sha256:" + release * 64
    await manager.post(f"/services/{name}/update", service["Spec"], version=str(service["Version"]["Index"]))


@pytest.mark.parametrize("removals", [[], [f"{STACKS}/shop"], [f"{STACKS}/shop/services?service=shop_app"]])
async def test_renamed_service_keeps_the_image_of_its_shared_data(manager: Api, removals: list[str]) -> None:
    await deploy(manager, "kong", "1", Project=SHARED)
    await remove(manager, *removals)
    assert await deploy_services(manager, "2", {"db": APP, "migrate": MIGRATE}) == {"db": "1", "migrate": "1"}


@pytest.mark.parametrize("removals", [[], [f"{STACKS}/shop"]])
async def test_service_that_a_deploy_removed_returns_with_its_image(manager: Api, removals: list[str]) -> None:
    await deploy(manager, "kong", "1", Project=SHARED)
    assert await deploy_services(manager, "1", {"migrate": MIGRATE}) == {"migrate": "1"}
    assert not manager.store.view().count(StackVariables)

    await remove(manager, *removals)
    assert await deploy(manager, "kong", "2", Project=SHARED) == {"app": "1", "migrate": "1"}


async def test_service_returns_with_the_image_that_another_service_has_run_on_its_data_since(manager: Api) -> None:
    await deploy(manager, "kong", "1", Project=SHARED)
    await remove(manager, f"{STACKS}/shop")
    await deploy_services(manager, "2", {"db": APP}, MovedTags="follow")
    await deploy_services(manager, "2", {"migrate": MIGRATE})
    assert await deploy_services(manager, "3", {"app": APP}) == {"app": "2"}


@pytest.mark.parametrize("upgraded", ["app", "worker"])
@pytest.mark.parametrize("removal", ["", "/services?service=shop_{}"])
async def test_writer_that_was_not_upgraded_does_not_downgrade_the_other(
    manager: Api, upgraded: str, removal: str
) -> None:
    services = {"app": APP, "worker": APP}
    await deploy_services(manager, "1", services)
    await deploy_services(manager, "2", services, Only=[upgraded], MovedTags="follow")
    await remove(manager, f"{STACKS}/shop{removal.format(upgraded)}")
    assert (await deploy_services(manager, "3", services))[upgraded] == "2"


@pytest.mark.parametrize(
    "removal", [f"{STACKS}/shop", "/services/shop_app", f"{STACKS}/shop/services?service=shop_app&volumes=1"]
)
async def test_direct_update_is_never_undone_by_the_recorded_image(manager: Api, removal: str) -> None:
    await deploy(manager, "kong", "1", Project=SHARED)
    await remove(manager, f"{STACKS}/shop")
    await deploy(manager, "kong", "1", Project=SHARED)
    await update_directly(manager, "shop_app", "2")
    await remove(manager, removal)
    assert (await deploy(manager, "kong", "3", Project=SHARED))["app"] == "2"


async def test_image_is_forgotten_once_another_tag_has_run_on_the_data(manager: Api) -> None:
    await deploy_services(manager, "1", {"app": APP})
    await deploy_services(manager, "2", {"app": {**APP, "image": "kong:4"}})
    await remove(manager, f"{STACKS}/shop")
    assert await deploy_services(manager, "2", {"app": APP}) == {"app": "2"}


async def test_down_with_volumes_leaves_no_record(manager: Api) -> None:
    await deploy(manager, "kong", "1", Project=SHARED)
    await remove(manager, f"{STACKS}/shop")
    await deploy(manager, "kong", "1", Project=SHARED)
    await remove(manager, f"{STACKS}/shop?volumes=1")
    assert not manager.store.view().count(StackVariables)


async def test_unchanged_deploy_and_removal_of_a_service_without_data_write_no_record(manager: Api) -> None:
    await deploy(manager, "kong", "1", Project=SHARED)
    (before,) = manager.store.view().all(Stack)
    await deploy(manager, "kong", "2", Project=SHARED)
    await remove(manager, f"{STACKS}/shop/services?service=shop_migrate")

    (after,) = manager.store.view().all(Stack)
    assert after.data_writers == before.data_writers
    assert not manager.store.view().count(StackVariables)


@pytest.mark.parametrize("action", ["", "/run"])
@pytest.mark.parametrize("volume", [NFS, {}], ids=["shared", "local"])
@pytest.mark.parametrize(
    ("server_image", "policy", "release"),
    [("kong", "keep official", "1"), ("kong", "follow", "2"), ("kong:4", "keep official", "2")],
)
async def test_job_gets_the_release_with_which_its_absent_server_will_return(
    manager: Api, action: str, volume: dict[str, Any], server_image: str, policy: str, release: str
) -> None:
    if volume:
        await deploy(manager, "kong", "1", Project=SHARED)
        await remove(manager, f"{STACKS}/shop")
    else:
        spec = VolumePlacementSpec(name="shop_data")
        images = ["kong:latest@sha256:" + "1" * 64]
        await manager.store.commit(
            [PutObject(VolumePlacement(id="shop_data", spec=spec, primary=NODE, writer_images=images))]
        )

    project = {"services": {"app": {**APP, "image": server_image}, "migrate": MIGRATE}, "volumes": {"data": volume}}
    fields: dict[str, Any] = {"Project": project, "MovedTags": policy}
    job = await deploy(manager, "kong", "2", action=action, Only=["migrate"], Dependencies=["migrate"], **fields)
    assert [*job.values()] == [release]
    assert (await deploy(manager, "kong", "2", **fields))["app"] == release


@pytest.mark.parametrize(("old", "new"), [("1", "2"), ("2", "1")])
@pytest.mark.parametrize("removal", ["", "/services?service=shop_app"])
async def test_other_writer_of_a_local_volume_does_not_downgrade_a_service(
    manager: Api, old: str, new: str, removal: str
) -> None:
    services = {"app": APP, "worker": APP}
    placement = VolumePlacement(id="shop_data", spec=VolumePlacementSpec(name="shop_data"), primary=NODE)
    await manager.store.commit([PutObject(placement)])
    await deploy_services(manager, old, services, {"data": {}})
    await deploy_services(manager, new, services, {"data": {}}, Only=["app"], MovedTags="follow")

    await remove(manager, f"{STACKS}/shop{removal}")
    assert await deploy_services(manager, "3", services, {"data": {}}) == {
        "app": new,
        "worker": old if removal else new,
    }


async def test_image_of_a_restored_volume_wins_over_the_stacks_record(manager: Api) -> None:
    dumps = {"type": "bind", "source": "/srv/dumps", "target": "/dumps"}
    services = {"app": {**APP, "volumes": [*APP["volumes"], dumps]}}
    await deploy_services(manager, "2", services, {"data": {}})
    await remove(manager, f"{STACKS}/shop")
    spec = VolumePlacementSpec(name="shop_data")
    restored = VolumePlacement(
        id="shop_data", spec=spec, primary=NODE, writer_images=["kong:latest@sha256:" + "1" * 64]
    )
    await manager.store.commit([PutObject(restored)])
    assert await deploy_services(manager, "3", services, {"data": {}}) == {"app": "1"}


@pytest.mark.parametrize("upgraded", ["db1", "db2"])
async def test_services_that_share_one_of_their_volumes_return_with_the_image_that_was_pulled(
    manager: Api, upgraded: str
) -> None:
    def mounting(*names: str) -> dict[str, Any]:
        return {**APP, "volumes": [{"type": "volume", "source": name, "target": f"/{name}"} for name in names]}

    volumes = {name: {"driver_opts": {**NFS["driver_opts"], "device": f":/{name}"}} for name in ("a", "b", "dumps")}
    services = {"db1": mounting("a", "dumps"), "db2": mounting("b", "dumps")}
    await deploy_services(manager, "1", services, volumes)
    await deploy_services(manager, "2", services, volumes, Only=[upgraded], MovedTags="follow")

    await remove(manager, f"{STACKS}/shop")
    assert await deploy_services(manager, "3", services, volumes) == {"db1": "2", "db2": "2"}


async def test_removal_of_a_stacks_last_service_does_not_revive_an_earlier_record(manager: Api) -> None:
    await deploy_services(manager, "1", {"app": APP})
    await remove(manager, f"{STACKS}/shop")
    await deploy_services(manager, "2", {"app": APP}, MovedTags="follow")
    await remove(manager, "/services/shop_app")
    assert not manager.store.view().count(Stack)
    assert await deploy_services(manager, "2", {"app": APP}) == {"app": "2"}


async def test_removal_of_one_writer_keeps_the_image_of_the_other(manager: Api) -> None:
    services = {"app": APP, "worker": APP}
    await deploy_services(manager, "1", services)
    await remove(manager, "/services/shop_worker")
    await deploy_services(manager, "1", {"app": APP})
    await remove(manager, f"{STACKS}/shop")
    assert await deploy_services(manager, "2", services) == {"app": "1", "worker": "1"}


async def test_deploy_of_a_writer_that_was_not_upgraded_does_not_make_its_image_the_latest(manager: Api) -> None:
    services = {"app": APP, "worker": APP}
    await deploy_services(manager, "1", services)
    await deploy_services(manager, "2", services, Only=["app"], MovedTags="follow")
    await remove(manager, f"{STACKS}/shop/services?service=shop_app")
    await deploy_services(manager, "3", services, Only=["worker"])
    assert await deploy_services(manager, "3", {"db": APP, "worker": APP}) == {"db": "2", "worker": "1"}


async def test_rollback_of_one_writer_does_not_downgrade_the_other(manager: Api) -> None:
    services = {"app": APP, "worker": APP}
    await deploy_services(manager, "1", services)
    await deploy_services(manager, "2", services, MovedTags="follow")
    await update_directly(manager, "shop_worker", "1")
    await remove(manager, f"{STACKS}/shop")
    assert (await deploy_services(manager, "3", services))["app"] == "2"


async def test_other_image_on_a_second_volume_does_not_discard_the_record(manager: Api) -> None:
    await deploy_services(manager, "1", {"app": APP})
    await remove(manager, f"{STACKS}/shop")
    spec = VolumePlacementSpec(name="shop_dumps")
    dumps = VolumePlacement(id="shop_dumps", spec=spec, primary=NODE, writer_images=["alpine:3@sha256:" + "9" * 64])
    await manager.store.commit([PutObject(dumps)])

    app = {**APP, "volumes": [*APP["volumes"], {"type": "volume", "source": "dumps", "target": "/dumps"}]}
    assert await deploy_services(manager, "3", {"app": app}, {"data": NFS, "dumps": {}}) == {"app": "1"}
