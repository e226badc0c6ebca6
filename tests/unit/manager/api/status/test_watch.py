"""Tests the watch stream, which sends dashboards a cluster summary and then its changes."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import msgspec
from aiohttp import ClientTimeout
from msgspec.structs import replace

from common.model import ContainerStatus, Node, Task, TaskState, TaskStatus
from common.model.task import RESTARTING_MESSAGE
from manager.api.status import watch
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import NODE, Api


class WatchReader:
    def __init__(self, content: Any) -> None:
        self._content = content

    async def next(self) -> dict[str, Any]:
        self.last: dict[str, Any] = msgspec.json.decode(await self._content.readline())
        return self.last

    async def until(self, kind: str, **fields: object) -> dict[str, Any]:
        """Read lines until one has an object of `kind` with the given field values, and return that object."""
        while True:
            for item in (await self.next()).get(kind, ()):
                if item.items() >= fields.items():
                    return item


@asynccontextmanager
async def open_watch(manager: Api, query: str = "") -> AsyncIterator[WatchReader]:
    async with manager.client.get(watch.PATH + query, timeout=ClientTimeout(total=30)) as response:
        assert response.status == 200
        yield WatchReader(response.content)


async def create(manager: Api, name: str = "web", replicas: int = 1, **fields: Any) -> str:
    spec = {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
        "Mode": {"Replicated": {"Replicas": replicas}},
        **fields,
    }
    return (await manager.post("/services/create", spec))["ID"]


async def test_first_line_is_a_full_snapshot(manager: Api) -> None:
    ports = [{"TargetPort": 8080, "PublishedPort": 80}]
    id = await create(manager, replicas=1200, EndpointSpec={"Ports": ports})
    await manager.settle()
    async with open_watch(manager) as lines:
        first = await lines.next()
    assert first["type"] == "all"
    assert first["revision"] == manager.store.view().revision
    [node], [service] = first["nodes"], first["services"]
    assert (node["id"], node["role"], node["state"]) == (
        NODE,
        "manager",
        manager.store.view().get(Node, NODE).status.state,
    )
    health = service.pop("health")
    assert (health["wanted"], health["running"], health["state"]) == (1200, 0, "troubled")
    assert health["why"].startswith("no suitable node")
    assert service | {"created": 0, "updated": 0} == {
        "id": id,
        "name": "web",
        "stack": "",
        "mode": "replicated",
        "wanted": 1200,
        "image": "busybox",
        "ports": ["80:8080/tcp"],
        "urls": [],
        "update": None,
        "stopped": False,
        "maintenance": False,
        "maintenance_routes": [],
        "follows": "",
        "version": 1,
        "trial": None,
        "next": 0,
        "port_problem": "",
        "restarts": None,
        "memory_kills": None,
        "host_ports": [],
        "excused": False,
        "created": 0,
        "updated": 0,
    }
    assert sorted(task["slot"] for task in first["tasks"]) == list(range(1, 1201))
    assert {task["service"] for task in first["tasks"]} == {id}


async def test_an_empty_cluster_is_one_line(manager: Api) -> None:
    async with open_watch(manager) as lines:
        first = await lines.next()
    assert (first["services"], first["tasks"], first["stacks"]) == ([], [], [])


async def test_task_changes_are_streamed_until_removal(manager: Api) -> None:
    async with open_watch(manager) as lines:
        await lines.next()
        id = await create(manager)
        assert (await lines.until("services"))["id"] == id
        await manager.settle()
        [task] = manager.store.view().find(Task, "service", id)
        assert (await lines.until("tasks", id=task.id))["healthy"] is None
        status = TaskStatus(
            state=TaskState.RUNNING, healthy=False, container_status=ContainerStatus(container_id="c0ffee")
        )
        await manager.store.commit([PutObject(replace(task, status=status))])
        running = await lines.until("tasks", id=task.id, state="running")
        [service] = lines.last["services"]
        assert (running["container"], running["healthy"], running["error"]) == ("c0ffee", False, "")
        assert (service["health"]["running"], service["health"]["why"]) == (1, "health check is failing")
        [task] = manager.store.view().find(Task, "service", id)
        await manager.store.commit([PutObject(replace(task, status=replace(status, message=RESTARTING_MESSAGE)))])
        assert (await lines.until("tasks", healthy=None))["state"] == "running"
        assert lines.last["services"][0]["health"]["why"] == "a process is restarting in its container"
        [task] = manager.store.view().find(Task, "service", id)
        await manager.store.commit(
            [PutObject(replace(task, status=TaskStatus(state=TaskState.FAILED, err="task: <b>no</b>")))]
        )
        assert (await lines.until("tasks", state="failed"))["error"] == "task: <b>no</b>"
        await manager.call("DELETE", f"/services/{id}")
        await manager.settle()
        removed: dict[str, list[str]] = {}
        while not {"services", "tasks"} <= removed.keys():
            removed |= (await lines.next()).get("gone", {})
        assert removed["services"] == [id]
        assert task.id in removed["tasks"]


async def test_change_to_an_unreported_field_emits_no_line(manager: Api) -> None:
    id = await create(manager)
    await manager.settle()
    async with open_watch(manager) as lines:
        await lines.next()
        [task] = manager.store.view().find(Task, "service", id)
        await manager.store.commit([PutObject(replace(task, restarts=(task.created_at,)))])
        await create(manager, "other")
        change = await lines.next()
    assert change["services"][0]["name"] == "other"
    assert "tasks" not in change


async def test_stack_appears_with_first_service_and_disappears_with_last(manager: Api) -> None:
    async with open_watch(manager) as lines:
        await lines.next()
        await manager.post(f"{STACKS}/shop", deploy_request(project(web={})))
        stack = await lines.until("stacks")
        assert stack | {"at": 0} == {"name": "shop", "revision": 1, "by": "me@laptop", "at": 0, "status": "deploying"}
        await create(manager, "old_web", Labels={"com.docker.stack.namespace": "old"})
        assert (await lines.until("stacks"))["revision"] == 0
        for name in ("old_web", "shop_web"):
            await manager.call("DELETE", f"/services/{name}")
        await manager.settle()
        removed: list[str] = []
        while "old" not in removed:
            removed = (await lines.next()).get("gone", {}).get("stacks", [])
        assert removed == ["old"]


async def test_node_problem_is_streamed_with_its_reason(manager: Api, monkeypatch: Any) -> None:
    monkeypatch.setattr(watch, "KEEPALIVE_INTERVAL", 0.01)
    async with open_watch(manager) as lines:
        await lines.next()
        assert (await lines.next())["type"] == "still"
        node = manager.store.view().get(Node, NODE)
        description = replace(node.description, taken_ports=["80/tcp"])
        await manager.store.commit([PutObject(replace(node, description=description))])
        summary = await lines.until("nodes", id=NODE)
        assert f"port 80/tcp on node {NODE} is in use by another process" in summary["reason"]


async def test_other_objects_are_named_by_kind_only_on_request(manager: Api) -> None:
    async with open_watch(manager, "?kinds=1") as lines, open_watch(manager) as plain_lines:
        await lines.next()
        await plain_lines.next()
        await manager.call("POST", f"{STACKS}/shop/variables", {"Set": {"TOKEN": "value"}})
        assert await lines.next() == {
            "type": "change",
            "revision": manager.store.view().revision,
            "kinds": ["variables"],
        }

        await create(manager)
        assert (await plain_lines.next()).keys() == {"type", "revision", "services"}
