"""Tests that switching the spelling of a renamed key or label changes nothing in the cluster."""

from typing import Any

import pytest

from cli.stack.commit.plan import format_deploy_plan
from common.model import Service, Stack, Task
from tests.unit.manager.api.api import Api

STACK = "/shoal/v1/cluster/stacks/shop"
DOCKER = {"User-Agent": "Docker-Client/28.0.0"}
OLD_MOUNT = {"shoal.after": "30s", "shoal.before": "sync", "shoal.behind": "true", "shoal.anew": "on"}
CURRENT_MOUNT = {
    "shoal.failover_after": "30s",
    "shoal.pre_copy": "sync",
    "shoal.post_copy": "true",
    "shoal.reprovision": "on",
}
ROUTE = {"shoal.web": "shop.example.com:80"}


def service_request(labels: dict[str, str], mount_labels: dict[str, str]) -> dict[str, Any]:
    mount = {"Type": "volume", "Source": "data", "Target": "/data", "VolumeOptions": {"Labels": mount_labels}}
    container = {"Image": "busybox", "Mounts": [mount]}
    return {"Name": "app", "Labels": {**ROUTE, **labels}, "TaskTemplate": {"ContainerSpec": container}}


def stack_request(service: dict[str, Any], volume: dict[str, Any]) -> dict[str, Any]:
    app = {"image": "busybox", "volumes": ["data:/data"], "x-shoal": service}
    return {"Project": {"services": {"app": app}, "volumes": {"data": {"x-shoal": volume}}}}


def stored_service(manager: Api) -> Service:
    [service] = manager.store.view().all(Service)
    return service


async def settled_tasks(manager: Api) -> dict[str, Any]:
    await manager.settle()
    tasks = {task.id: task.desired_state for task in manager.store.view().all(Task)}
    assert tasks
    return tasks


async def update_service(manager: Api, request: dict[str, Any]) -> None:
    await manager.post("/services/app/update", request, DOCKER, version=str(stored_service(manager).version.index))


@pytest.mark.parametrize("label", ["shoal.web.redirect_from", "shoal.web.redirect-from"])
async def test_switching_label_spellings_keeps_the_spec_and_tasks(manager: Api, label: str) -> None:
    await manager.post("/services/create", service_request({"shoal.web.also": "www.example.com"}, OLD_MOUNT), DOCKER)
    tasks, spec = await settled_tasks(manager), stored_service(manager).spec
    await update_service(manager, service_request({label: "www.example.com"}, CURRENT_MOUNT))
    assert (await settled_tasks(manager), stored_service(manager).spec) == (tasks, spec)


async def test_labels_are_stored_with_old_names(manager: Api) -> None:
    request = service_request({"shoal.web.forward_auth": "https://a.example.com"}, CURRENT_MOUNT)
    await manager.post("/services/create", request, DOCKER)
    spec = (await manager.get("/services/app"))["Spec"]
    assert spec["Labels"] == {**ROUTE, "shoal.web.login": "https://a.example.com"}
    assert spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"]["Labels"] == OLD_MOUNT


async def test_docker_label_add_replaces_the_stored_spelling(manager: Api) -> None:
    stored = {"shoal.web.also": "a.example.com"}
    await manager.post("/services/create", service_request(stored, {}), DOCKER)
    await update_service(manager, service_request({**stored, "shoal.web.redirect_from": "b.example.com"}, {}))
    assert stored_service(manager).spec.labels == {**ROUTE, "shoal.web.also": "b.example.com"}


@pytest.mark.parametrize(
    ("labels", "mount_labels", "expected"),
    [
        ({"shoal.web.also": "a.com", "shoal.web.redirect_from": "b.com"}, {}, "keep only shoal.web.redirect_from"),
        ({}, {"shoal.after": "1m", "shoal.failover_after": "1m"}, "keep only shoal.failover_after"),
        ({}, {"shoal.after": "1s"}, "shoal.failover_after: 1s"),
        ({"shoal.web.also": "https://a.com"}, {}, "redirect_from"),
        ({"shoal.web.raw": "retries 2"}, {}, "haproxy-config="),
    ],
)
async def test_label_errors_use_current_names(
    manager: Api, labels: dict[str, str], mount_labels: dict[str, str], expected: str
) -> None:
    status, message = await manager.expect_error(
        "POST", "/services/create", service_request(labels, mount_labels), DOCKER
    )
    assert status == 400
    assert expected in message


async def test_switching_key_spellings_keeps_the_stack_and_tasks(manager: Api) -> None:
    old = stack_request({"one_by_one": True}, {"copies": 1, "after": "30s"})
    await manager.post(STACK, old)
    tasks, service = await settled_tasks(manager), stored_service(manager)
    await manager.post(STACK, stack_request({"ordered_start": True}, {"copies": 1, "failover_after": "30s"}))
    assert (await settled_tasks(manager), stored_service(manager)) == (tasks, service)
    [stack] = manager.store.view().all(Stack)
    assert [revision.project for revision in stack.revisions] == [old["Project"]]


@pytest.mark.parametrize("key", ["Fields", "Shown"])
async def test_plan_keeps_released_names_and_adds_current_ones(manager: Api, key: str) -> None:
    route = {"address": "shop.example.com:80"}
    await manager.post(STACK, stack_request({"web": route}, {"after": "30s"}))
    route_settings = {"redirect_from": "www.example.com", "headers": {"Also": "1"}}
    changed = stack_request({"ordered_start": True, "web": {**route, **route_settings}}, {"failover_after": "40s"})
    changed["Project"]["services"]["app"]["deploy"] = {"labels": {"shoal.web.redirect_from": "a.com", "team": "a"}}
    plan = await manager.post(STACK, changed)
    names = {field["Name"]: field.get("DisplayName") for field in plan["Steps"][-1][key]}
    assert names == {
        "x-shoal.one_by_one": "x-shoal.ordered_start",
        "x-shoal.web.shop.example.com.Also": "x-shoal.web.shop.example.com.redirect_from",
        "x-shoal.web.shop.example.com.Headers.Also": "x-shoal.web.shop.example.com.headers.Also",
        "volumes./data.VolumeOptions.Labels.shoal.after": "volumes./data.failover_after",
        "deploy.labels.shoal.web.also": "deploy.labels.shoal.web.redirect_from",
        "deploy.labels.team": None,
    }


async def test_cli_displays_the_current_name_of_a_plan_field(manager: Api) -> None:
    app = {"image": "busybox", "deploy": {"replicas": 2, "update_config": {"canary": 1, "promote_after": "1m"}}}
    plan = await manager.post(STACK, {"Project": {"services": {"app": app}}})
    assert "deploy.update_config.then" in {field["Name"] for field in plan["Steps"][-1]["Shown"]}
    assert any(line.split()[0] == "deploy.update_config.promote_after" for line in format_deploy_plan(plan))


async def test_plan_displays_rollout_settings_by_their_compose_keys(manager: Api) -> None:
    for action in ("pause", "rollback"):
        app = {"image": "busybox", "deploy": {"update_config": {"failure_action": action}}}
        plan = await manager.post(STACK, {"Project": {"services": {"app": app}}})
    names = {field["Name"]: field["DisplayName"] for field in plan["Steps"][-1]["Shown"]}
    assert names == {"deploy.update_config.FailureAction": "deploy.update_config.failure_action"}
