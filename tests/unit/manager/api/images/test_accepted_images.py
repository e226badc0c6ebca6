"""Tests the managers' record of the images for which a registry accepted a service's credentials."""

from msgspec.structs import replace

from common.model import Service, Task
from common.protocol.registry_api import FIND_ACCEPTED_IMAGE, PUT_ACCEPTED_IMAGE
from manager.state.tasks.slots import new_task
from manager.store.base import PutObject
from tests.unit.manager.api.api import NODE, Api

DIGEST = f"sha256:{'1' * 64}"
OTHER_DIGEST = f"sha256:{'2' * 64}"
TAG = "registry.example/app:1"


async def start_service(manager: Api, name: str, image: str) -> dict[str, str]:
    """Return the request that identifies the image of the new service's task."""
    created = await manager.post(
        "/services/create", {"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": image}}}
    )
    await manager.settle()
    [task] = manager.store.view().find(Task, "service", created["ID"])
    await manager.store.commit([PutObject(replace(task, node_id=NODE))])
    return {"node_id": NODE, "task_id": task.id, "image": image}


async def test_record_belongs_to_one_service(manager: Api) -> None:
    web = await start_service(manager, "web", TAG)
    other = await start_service(manager, "other", f"{TAG}@{DIGEST}")
    await manager.post(PUT_ACCEPTED_IMAGE, {**web, "digest": DIGEST})
    assert await manager.post(FIND_ACCEPTED_IMAGE, web) == {"digest": DIGEST}
    assert await manager.post(FIND_ACCEPTED_IMAGE, other) == {"digest": ""}
    assert "AcceptedImages" not in await manager.get("/services/web")


async def test_update_that_names_another_digest_is_not_accepted(manager: Api) -> None:
    web = await start_service(manager, "web", f"{TAG}@{DIGEST}")
    other = await start_service(manager, "other", f"{TAG}@{OTHER_DIGEST}")
    await manager.post(PUT_ACCEPTED_IMAGE, {**web, "digest": DIGEST})
    await manager.post(PUT_ACCEPTED_IMAGE, {**other, "digest": OTHER_DIGEST})

    current = await manager.get("/services/other")
    current["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = web["image"]
    await manager.post(f"/services/other/update?version={current['Version']['Index']}", current["Spec"])
    [service] = manager.store.view().find(Service, "name", "other")
    task = replace(new_task(service, "updated", slot=2), node_id=NODE)
    await manager.store.commit([PutObject(task)])

    assert await manager.post(FIND_ACCEPTED_IMAGE, {**web, "task_id": task.id}) == {"digest": ""}


async def test_node_that_does_not_stand_by_cannot_use_the_record(manager: Api) -> None:
    web = await start_service(manager, "web", TAG)
    [service] = manager.store.view().all(Service)
    response = await manager.call("POST", FIND_ACCEPTED_IMAGE, {**web, "task_id": service.id})
    assert response[0] == 403


async def test_report_must_match_a_task_of_the_node(manager: Api) -> None:
    report = {**await start_service(manager, "web", f"{TAG}@{DIGEST}"), "digest": DIGEST}
    for change, status in (
        ({"node_id": "other"}, 403),
        ({"task_id": "other"}, 403),
        ({"image": f"registry.example/other@{DIGEST}"}, 403),
        ({"digest": OTHER_DIGEST}, 400),
        ({"digest": "invalid"}, 400),
    ):
        response = await manager.call("POST", PUT_ACCEPTED_IMAGE, report | change)
        assert response[0] == status


async def test_report_drops_the_images_that_the_service_no_longer_has(manager: Api) -> None:
    web = await start_service(manager, "web", TAG)
    [service] = manager.store.view().all(Service)
    stale = {TAG: OTHER_DIGEST, "registry.example/app:0": OTHER_DIGEST}
    await manager.store.commit([PutObject(replace(service, accepted_images=stale))])

    await manager.post(PUT_ACCEPTED_IMAGE, {**web, "digest": DIGEST})
    [service] = manager.store.view().all(Service)
    assert service.accepted_images == {TAG: DIGEST}
