"""Tests the list of services that would lose their image to `registry rm`."""

from tests.unit.manager.api.api import Api
from tests.unit.manager.api.registry_calls import fake_digest, put_manifest


async def list_consumers(manager: Api, name: str) -> set[str]:
    found = await manager.get("/shoal/v1/cluster/references", kind="image", name=f"localhost:5000/{name}", registry="1")
    return {each["Name"] for each in found}


async def test_only_services_that_lose_their_image_are_listed(manager: Api) -> None:
    child, index = fake_digest("child"), fake_digest("index")
    await put_manifest(manager, "child")
    await put_manifest(manager, "index", children=[child], tags=["1"])
    images = {"pinned": f"app:1@{index}", "unpinned": "app:1", "platform": f"app@{child}", "copy": f"copy@{index}"}
    for name, image in images.items():
        template = {"ContainerSpec": {"Image": f"localhost:5000/{image}"}}
        await manager.post("/services/create", {"Name": name, "TaskTemplate": template})

    assert await list_consumers(manager, "app:1") == {"unpinned"}
    assert await list_consumers(manager, f"app@{index}") == {"pinned", "unpinned"}
    assert await list_consumers(manager, f"app@{child}") == {"pinned", "unpinned", "platform"}
    assert await list_consumers(manager, f"missing@{index}") == set()
