"""Checks that admission confines and limits a preview, whoever the caller is and whichever endpoint it uses."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.auth.caller import DAEMON
from common.compose.import_choice import IMPORT_PROJECT
from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.model import Node
from common.model.service import Limit
from manager.state.volumes.volumes import desired_placement_spec
from manager.store.base import PutObject
from tests.harness.api_requests import Json, deploy_request, deploy_stack, forwarded_headers, make_service_spec, project
from tests.harness.preview_admission import HOST, PREVIEW, PREVIEW_PATH, TOKEN, change_group, find_service, set_up_shop
from tests.unit.manager.api.api import Api

WEB = f"{PREVIEW}_web"
LABELS = {STACK_LABEL: PREVIEW}
SHOAL = {"User-Agent": "shoal"}
JOB = {"x-shoal": {"schedule": "* * * * *"}}


@pytest.fixture(autouse=True)
async def shop(manager: Api) -> None:
    await set_up_shop(manager)


@pytest.fixture(params=[DAEMON, TOKEN], ids=["admin", "token"])
def user(request: pytest.FixtureRequest) -> dict[str, str]:
    return forwarded_headers(request.param)


def request_for(**services: Any) -> Json:
    return deploy_request(project(**services))


def template(container: Json | None = None, **fields: Any) -> Json:
    return {"TaskTemplate": {"ContainerSpec": {"Image": "busybox", **(container or {})}, **fields}}


def replicas(count: int) -> Json:
    return {"Replicated": {"Replicas": count}}


async def update(manager: Api, path: str = f"/services/{WEB}", **fields: Any) -> int:
    current = await manager.get(path)
    version = str(current["Version"]["Index"])
    status, _ = await manager.call("POST", f"{path}/update", current["Spec"] | fields, SHOAL, version=version)
    return status


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"Name": "shop_cache"}, "the name shop_cache"),
        ({"EndpointSpec": {"Ports": [{"TargetPort": 80}]}}, "publish port 80"),
        ({"Networks": [{"Target": "shop_front"}]}, "network shop_front"),
        (template(Networks=[{"Target": "shop-pr-41_default"}]), "network shop-pr-41_default"),
        (template(Networks=[{"Target": "host"}]), "network host"),
        (template({"Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/a"}]}), "volume shop_data"),
        (template({"Mounts": [{"Type": "bind", "Source": "/srv", "Target": "/a"}]}), "from the host"),
        (template(Resources={"Limits": {"MemoryBytes": 1 << 30}}), "memory limit"),
        ({"Labels": LABELS | {"shoal.web": "142.preview.internal"}}, "hostname"),
        ({"Mode": replicas(21)}, "21 tasks"),
    ],
)
async def test_docker_clients_are_confined(manager: Api, user: Json, fields: Json, reason: str) -> None:
    await deploy_stack(manager, request_for(web={}), "shop-pr-41")
    spec = make_service_spec(WEB, Labels=LABELS) | fields
    status, message = await manager.expect_error("POST", "/services/create", spec, user)
    assert status == 403
    assert reason in message


async def test_service_without_networks_stays_off_the_bridge(manager: Api, user: Json) -> None:
    await manager.post("/services/create", make_service_spec(WEB, Labels=LABELS), user)
    spec = find_service(manager).spec
    assert spec.confined
    assert spec.task_template.networks[0].target == (await manager.get(f"/networks/{PREVIEW}_default"))["Id"]


@pytest.mark.parametrize("fields", [{"Name": "shop_back"}, {"IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}}])
async def test_network_cannot_block_production(manager: Api, user: Json, fields: Json) -> None:
    body = {"Name": f"{PREVIEW}_a", "Driver": "overlay", "Labels": LABELS, **fields}
    assert (await manager.expect_error("POST", "/networks/create", body, user))[0] == 403


async def test_objects_cannot_move_into_or_out_of_a_preview(manager: Api) -> None:
    await manager.post(PREVIEW_PATH, request_for(web={}))
    assert await update(manager, Labels={}) == 403
    assert await update(manager, "/services/shop_db", Labels=LABELS) == 403
    assert await update(manager, "/configs/shop_conf", Labels=LABELS) == 403


async def test_only_listed_objects_are_usable(manager: Api, user: Json) -> None:
    await manager.post("/configs/create", {"Name": "common", "Data": "eA==", "Labels": {"shoal.shared": ""}})
    names = {"networks": "shop_front", "secrets": "shop_key", "configs": "common"}
    request = request_for(web={**JOB, **{section: [name] for section, name in names.items()}})
    request["Project"] |= {section: {name: {"external": True}} for section, name in names.items()}
    _, message = await manager.expect_error("POST", PREVIEW_PATH, request, user)
    assert message.count("which the group does not list") == 3

    await change_group(manager, **{section.title(): [name] for section, name in names.items()})
    await manager.post(PREVIEW_PATH, request, user)
    assert find_service(manager).spec.task_template.networks[0].aliases == []
    await manager.post(f"/shoal/v1/cluster/services/{WEB}/run", {"Args": ["id"]}, user)

    await manager.post(PREVIEW_PATH, request_for(web=JOB), user)
    await change_group(manager, Networks=[])
    assert (await manager.expect_error("POST", f"{PREVIEW_PATH}/rollback", {}, user, to="1"))[0] == 403
    plan = f"/shoal/v1/cluster/services/{WEB}/plan"
    assert "network shop_front" in (await manager.expect_error("POST", plan, {}, user, rollback="previous"))[1]


@pytest.mark.parametrize("served", [f"{HOST}/api", "*.preview.internal"])
async def test_preview_takes_no_requests_from_another_stack(manager: Api, served: str) -> None:
    await deploy_stack(manager, request_for(web={"x-shoal": {"web": served}}), "blog")
    _, message = await manager.expect_error("POST", PREVIEW_PATH, request_for(web={"x-shoal": {"web": HOST}}))
    assert "another stack serves" in message


async def test_preview_cannot_take_the_domain_of_the_dashboard(manager: Api, user: Json) -> None:
    host = "42.preview.example.com"
    await change_group(manager, Domain="preview.example.com")
    assert (await manager.call("POST", "/shoal/v1/cluster/dashboard", {"Hostname": host}))[0] == 204
    _, message = await manager.expect_error("POST", PREVIEW_PATH, request_for(web={"x-shoal": {"web": host}}), user)
    assert "reserved for the dashboard" in message


async def test_middlewares_are_not_shared_in_either_direction(manager: Api) -> None:
    def router(host: str, middleware: str) -> Json:
        return {"traefik.http.routers.a.rule": f"Host(`{host}`)", "traefik.http.routers.a.middlewares": middleware}

    labels = LABELS | router(HOST, "office") | {"traefik.http.middlewares.zip.compress": "true"}
    await manager.post("/services/create", make_service_spec(WEB, Labels=labels))
    await deploy_stack(manager, request_for(web={"labels": router("blog.internal", "zip")}), "blog")
    await manager.settle()
    assert not find_service(manager).spec.traefik_middlewares
    assert not find_service(manager, "blog_web").spec.traefik_middlewares


async def test_one_off_on_a_development_node_cannot_join_its_networks(manager: Api) -> None:
    (node,) = manager.store.view().all(Node)
    await manager.store.commit([PutObject(replace(node, description=replace(node.description, is_development=True)))])
    request = request_for(web={"networks": ["lan"], "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}}})
    request["Project"]["networks"] = {"lan": {"external": True}}
    _, message = await manager.expect_error("POST", f"{PREVIEW_PATH}/run", request | {"Only": ["web"]})
    assert "local networks" in message


async def test_sidecar_shares_only_within_its_preview(manager: Api, user: Json) -> None:
    compose = {"deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}}}
    await deploy_stack(manager, request_for(vpn=compose, web={**compose, "network_mode": "service:vpn"}), PREVIEW)
    container = find_service(manager).spec.task_template.container_spec
    assert container.network_mode == f"service:{PREVIEW}_vpn"

    labels = LABELS | {COMPOSE_MODE_LABEL: "true"}
    for mode in ("service:shop_db", "container:shop-db-1"):
        spec = make_service_spec(f"{PREVIEW}_spy", Labels=labels) | template({"PidMode": mode})
        status, message = await manager.expect_error("POST", "/services/create", spec, user | SHOAL)
        assert status == 403
        assert mode.partition(":")[2] in message


async def test_import_is_refused(manager: Api) -> None:
    _, message = await manager.expect_error(
        "POST", PREVIEW_PATH, request_for(web={}) | {"ImportChoice": IMPORT_PROJECT}
    )
    assert "cannot import" in message


async def test_down_keeps_a_declared_volume_of_another_stack(manager: Api, user: Json) -> None:
    request = request_for(web={"volumes": ["own:/own"]})
    request["Project"]["volumes"] = {"own": {}, "other": {"name": "shop_data"}}
    await manager.post(PREVIEW_PATH, request, user)
    plan = await manager.post(f"{PREVIEW_PATH}/down", {"Volumes": True}, user)
    assert [step["Name"] for step in plan["Steps"] if step["Kind"] == "volume"] == [f"{PREVIEW}_own"]


async def test_schedules_backups_and_replicas_stay_inactive(manager: Api, user: Json) -> None:
    request = request_for(web=JOB, db={"volumes": ["a:/a", "b:/b"]})
    request["Project"]["volumes"] = {"a": {"x-shoal": {"copies": 2}}, "b": {"labels": {"shoal.backup": "offsite"}}}
    assert (await manager.post(PREVIEW_PATH, request, user))["Notes"] == [
        f"service web: its schedule is inactive in a preview: run it with `shoal service run {WEB}`",
        f"service db: the replicas of volume {PREVIEW}_a are inactive in a preview",
        f"service db: the backups of volume {PREVIEW}_b are inactive in a preview",
    ]
    await manager.settle()
    assert not (await manager.post(PREVIEW_PATH, request))["Changed"]
    for key in "ab":
        placement = desired_placement_spec(manager.store.view(), f"{PREVIEW}_{key}")
        assert placement is not None
        assert (placement.copies, placement.backup) == (0, None)

    assert await update(manager, Schedule={"Cron": "0 * * * *"}) == 200
    await manager.post(f"/shoal/v1/cluster/services/{WEB}/run", {}, user)
    await manager.settle()
    status = find_service(manager).job_status
    assert status is not None
    assert (len(status.runs), status.next_run) == (1, None)


@pytest.mark.parametrize("is_deploy", [True, False])
async def test_changed_group_replaces_its_earlier_defaults(manager: Api, is_deploy: bool) -> None:
    await change_group(manager, Constraints=["node.labels.pool==a"])
    request = request_for(web={"cpus": 0.5, "deploy": {"placement": {"constraints": ["node.role==worker"]}}})
    await manager.post(PREVIEW_PATH, request)
    await change_group(manager, Constraints=["node.labels.pool==b"], MemoryBytes=64 << 20)
    if is_deploy:
        await manager.post(PREVIEW_PATH, request)
    else:
        assert await update(manager, Mode=replicas(2)) == 200

    task = find_service(manager).spec.task_template
    assert task.resources is not None
    assert task.resources.limits == Limit(memory_bytes=64 << 20, nano_cpus=5 * 10**8)
    assert task.placement is not None
    assert task.placement.constraints == ["node.role==worker", "node.labels.pool==b"]


async def test_task_limit_covers_the_whole_preview(manager: Api) -> None:
    await change_group(manager, MaxTasks=5)
    await manager.post(PREVIEW_PATH, request_for(web={}, db={"scale": 3}, job=JOB))
    request = request_for(web={"scale": 3}, db={}, job=JOB)
    await manager.post(PREVIEW_PATH, request)

    assert await update(manager, Mode=replicas(4)) == 403
    assert await update(manager, Autoscale={"Max": 4, "CPU": 50}) == 403
    assert "6 tasks" in (await manager.expect_error("POST", f"{PREVIEW_PATH}/run", request | {"Only": ["db"]}))[1]
    run = f"/shoal/v1/cluster/services/{PREVIEW}_job/run"
    await manager.post(run, {})
    assert "6 tasks" in (await manager.expect_error("POST", run, {}))[1]

    await change_group(manager, MaxTasks=1)
    assert await update(manager, Mode=replicas(2)) == 200
