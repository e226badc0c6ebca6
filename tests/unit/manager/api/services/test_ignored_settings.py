"""Tests that a setting without effect is rejected if that is unsafe, and produces a warning otherwise."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Service
from manager.api.web.web import PATH
from manager.store.base import PutObject
from tests.harness.api_requests import make_service_spec
from tests.unit.manager.api.api import Api

STACK = "/shoal/v1/cluster/stacks/shop"
HOST = "shop.internal"
USERS = ["ann:$2y$05$x"]
PASSTHROUGH = {"Host": HOST, "TLS": "passthrough"}
HOOK = {"shoal.pre_copy": "sync"}


def with_mount_labels(labels: dict[str, str]) -> dict[str, Any]:
    mount = {"Type": "volume", "Source": "data", "Target": "/data", "VolumeOptions": {"Labels": labels}}
    return {"TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Mounts": [mount]}}}


def volume_project(volume: dict[str, Any], mount: str = "data:/data") -> dict[str, Any]:
    return {"Project": {"services": {"db": {"image": "busybox", "volumes": [mount]}}, "volumes": {"data": volume}}}


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"Web": [{**PASSTHROUGH, "Users": USERS}]}, "basic_auth_users has no effect with tls: passthrough"),
        ({"Web": [{**PASSTHROUGH, "Login": "https://a.example.com"}]}, "forward_auth has no effect"),
        ({"Web": [{**PASSTHROUGH, "Maintenance": True}]}, "maintenance has no effect"),
        (
            {"Web": [{"Host": HOST, "UserHeader": "X-User"}]},
            "basic_auth_header has no effect without basic_auth_secret",
        ),
        ({"Web": [{**PASSTHROUGH, "Path": "/public"}]}, "the path has no effect"),
        (
            {"Labels": {"shoal.web": HOST, "shoal.web.tls": "passthrough", "shoal.web.users": USERS[0]}},
            "basic_auth_users has no effect",
        ),
        ({"Web": [{"Host": HOST}], "Labels": {"shoal.web.allow": "10.0.0.0/8"}}, "shoal.web.allow applies only to"),
    ],
)
async def test_access_control_without_effect_is_rejected(manager: Api, fields: dict[str, Any], expected: str) -> None:
    status, message = await manager.expect_error("POST", "/services/create", make_service_spec(**fields))
    assert status == 400
    assert expected in message


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"Web": [{**PASSTHROUGH, "Compress": True, "Allow": ["10.0.0.0/8"]}]}, "compress has no effect with tls"),
        ({"Web": [{**PASSTHROUGH, "Also": ["www.internal"]}]}, "redirects only plain HTTP"),
        ({"Web": [{"Host": HOST, "Redirect": "https://a.com", "Sticky": True}]}, "sticky has no effect with redirect"),
        ({"Web": [{"Host": HOST, "Strip": True}]}, "strip has no effect"),
        ({"Web": [{"Host": HOST, "CorsCredentials": True}]}, "cors_credentials has no effect without cors_origins"),
        ({"Web": [{"Host": HOST, "TLS": "off", "HSTS": True}]}, "hsts has no effect"),
        ({"Web": [{"Host": HOST, "Login": "http://auth:9091/verify"}]}, "forward_auth uses the name auth"),
        ({"Labels": {"shoal.web.port": "80"}}, "shoal.web.port applies only to"),
        ({"Labels": {"shoal.wbe": HOST, "shop.web": "a"}}, "did you mean 'shoal.web'?"),
        ({"Labels": {"shaol.web": HOST}}, "did you mean 'shoal.web'?"),
        ({"Labels": {"shoal.copies": "1"}}, "set it on the mount"),
        ({"TaskTemplate": {"ContainerSpec": {"Image": "x", "Labels": {"shoal.web": HOST}}}}, "as a service label"),
        (with_mount_labels({"shoal.copys": "1"}), "did you mean 'shoal.copies'?"),
        ({**with_mount_labels({"shoal.copies": "1"}), "Mode": {"Global": {}}}, "a global service"),
    ],
)
async def test_setting_without_effect_produces_a_warning(manager: Api, fields: dict[str, Any], expected: str) -> None:
    [warning] = (await manager.post("/services/create", make_service_spec(**fields)))["Warnings"]
    assert expected in warning


async def test_stored_route_with_unenforced_password_is_reported_and_can_be_updated(manager: Api) -> None:
    await manager.post("/services/create", make_service_spec("web", Web=[PASSTHROUGH]))
    [service] = manager.store.view().all(Service)
    spec = replace(service.spec, web=[replace(service.spec.web[0], users=USERS)])
    await manager.store.commit([PutObject(replace(service, spec=spec))])
    [route] = await manager.get(PATH)
    assert route["Troubles"][-1].startswith("basic_auth_users has no effect")
    stored = await manager.get("/services/web")
    response = await manager.post("/services/web/update", stored["Spec"], version=str(stored["Version"]["Index"]))
    assert "basic_auth_users has no effect" in response["Warnings"][0]


@pytest.mark.parametrize(
    ("first", "second"),
    [({"Weight": 9}, {"Weight": 1, "Users": USERS}), ({"Weight": 1, "Users": USERS}, {"Weight": 1})],
)
async def test_shared_route_cannot_drop_a_password(manager: Api, first: dict[str, Any], second: dict[str, Any]) -> None:
    await manager.post("/services/create", make_service_spec("blue", Web=[{"Host": HOST, **first}]))
    request = make_service_spec("green", Web=[{"Host": HOST, **second}])
    _, message = await manager.expect_error("POST", "/services/create", request)
    assert "basic_auth_users of" in message


async def test_deploy_compares_the_new_settings_of_a_shared_route(manager: Api) -> None:
    async def deploy(both: dict[str, Any], green: dict[str, Any]) -> Any:
        routes = {"green": {"weight": 1, "port": 81, **green}, "blue": {"weight": 9}}
        services = {
            name: {"image": "busybox", "x-shoal": {"web": {"address": HOST, **both, **route}}}
            for name, route in routes.items()
        }
        project = {"services": services, "secrets": {"people": {"external": True}}}
        return (await manager.post(STACK, {"Project": project}))["Notes"]

    await manager.post("/secrets/create", {"Name": "people", "Data": "YTpi"})
    assert await deploy({}, {}) == []
    assert await deploy({"basic_auth_secret": "people"}, {}) == []
    notes = await deploy({}, {"compress": True})
    assert "compress of this service is overridden by service shop_blue" in notes[0]


async def test_plan_warns_about_replication_labels_of_an_external_volume(manager: Api) -> None:
    plan = await manager.post(STACK, volume_project({"external": True, "labels": {"shoal.copies": "1"}}))
    assert plan["Notes"] == ["Ignoring label shoal.copies of services.db.volumes[0]: volume data is external"]


async def test_plan_shows_replication_and_backup_settings(manager: Api) -> None:
    async def shown(options: dict[str, Any], mount: str) -> dict[str, str]:
        plan = await manager.post(STACK, volume_project({"x-shoal": options}, mount))
        return {
            field["DisplayName"]: field.get("New", "") for field in plan["Steps"][-1]["Shown"] if "DisplayName" in field
        }

    options = {"copies": 1, "backup": {"to": "offsite", "every": "6h"}}
    assert await shown(options, "data:/data") == {
        "volumes./data.copies": "1",
        "volumes./data.backup": "offsite every=6h",
    }
    assert await shown({"copies": 1}, "data:/data:ro") == {"volumes./data.backup": ""}


@pytest.mark.parametrize("is_passthrough_first", [True, False])
@pytest.mark.parametrize(("settings", "expected_status"), [({}, 201), ({"Users": USERS}, 400)])
async def test_path_on_a_passthrough_host_is_reported(
    manager: Api, is_passthrough_first: bool, settings: dict[str, Any], expected_status: int
) -> None:
    routes = [PASSTHROUGH, {"Host": HOST, "Path": "/admin", **settings}]
    first, second = routes if is_passthrough_first else reversed(routes)
    await manager.post("/services/create", make_service_spec("first", Web=[first]))
    status, body = await manager.call("POST", "/services/create", make_service_spec("second", Web=[second]))
    assert status == expected_status
    assert "use another hostname, or remove tls: passthrough" in str(body)


@pytest.mark.parametrize(("writer_labels", "replicas", "expected_status"), [({}, 0, 400), ({}, 1, 201), (HOOK, 0, 201)])
async def test_hook_that_no_task_would_run_is_rejected(
    manager: Api, writer_labels: dict[str, str], replicas: int, expected_status: int
) -> None:
    await manager.post("/services/create", make_service_spec("db", **with_mount_labels(writer_labels)))
    spec = make_service_spec("plan", Mode={"Replicated": {"Replicas": replicas}}, **with_mount_labels(HOOK))
    status, body = await manager.call("POST", "/services/create", spec)
    assert status == expected_status
    assert ("the pre_copy hook of volume data would never run" in str(body)) == (status == 400)
