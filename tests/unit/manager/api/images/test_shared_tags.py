"""Tests that services which share an image stay on one release when its tag moves."""

from typing import Any

import pytest

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Service
from common.model.volume_placement import VolumePlacement, VolumePlacementSpec
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS
from tests.unit.manager.api.api import NODE, Api


async def deploy(
    manager: Api, image: str, release: str, jobs: str = "migrate", action: str = "", **fields: Any
) -> dict[str, str]:
    """Deploy a server with data and its jobs, and return the release of each service."""
    base = {"image": image, "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}}}
    server = {**base, "volumes": [{"type": "volume", "source": "data", "target": "/data"}]}
    services = {"app": server, **dict.fromkeys(jobs.split(), base)}
    body = {
        "Project": {"services": services, "volumes": {"data": {}}},
        "Images": {key: {"Digest": "sha256:" + release * 64} for key in services},
        "ResolvedTags": dict.fromkeys(services, "1970-01-01T00:00:00Z"),
        "MovedTags": "keep official",
    }
    await manager.post(f"{STACKS}/shop{action}", body | fields)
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
        ("vendor/app", {}, "2", "2"),
        ("vendor/app", {"MovedTags": "keep"}, "1", "1"),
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


SCRIPT = {"DataStoreTags": "keep if strict"}


@pytest.mark.parametrize(
    ("image", "fields", "release"),
    [
        ("pgvector/pgvector:pg17", SCRIPT, "1"),
        ("timescale/timescaledb-ha", SCRIPT, "1"),
        ("bitnami/postgresql", SCRIPT, "1"),
        ("mcr.microsoft.com/mssql/server:2022-latest", SCRIPT, "1"),
        ("vendor/server", SCRIPT, "2"),
        ("pgvector/pgvector", {**SCRIPT, "MovedTags": "follow"}, "2"),
        ("pgvector/pgvector", {**SCRIPT, "Only": ["migrate"], "Dependencies": ["migrate"]}, "1"),
        ("pgvector/pgvector", {"DataStoreTags": "follow"}, "2"),
    ],
)
async def test_strict_stack_keeps_a_data_store_of_any_publisher(
    manager: Api, image: str, fields: dict[str, Any], release: str
) -> None:
    await manager.call("POST", f"{STACKS}/shop/strict")
    await deploy(manager, image, "1")
    assert await deploy(manager, image, "2", **fields) == {"app": release, "migrate": release}


@pytest.mark.parametrize(("policy", "release"), [("keep if strict", "2"), ("keep", "1")])
async def test_without_strict_only_a_terminal_keeps_a_data_store(manager: Api, policy: str, release: str) -> None:
    await deploy(manager, "pgvector/pgvector", "1")
    assert await deploy(manager, "pgvector/pgvector", "2", DataStoreTags=policy) == {"app": release, "migrate": release}
