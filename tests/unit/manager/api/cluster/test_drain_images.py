"""Tests what the API reports while a drain waits for an image."""

from msgspec.structs import replace

from common.model import Node, Task
from common.protocol.node_data import NODE_DATA_PATH
from manager.store.base import PutObject
from tests.unit.manager.api.api import NODE, Api
from tests.unit.manager.api.deploys import deploy, start_tasks, workers  # noqa: F401


async def report_standby(manager: Api, node_id: str, errors: dict[str, str]) -> None:
    node = manager.store.view().get(Node, node_id)
    description = replace(node.description, standby_versions={}, standby_errors=errors)
    await manager.store.commit([PutObject(replace(node, description=description))])
    await manager.settle()


async def start_drain(manager: Api) -> Task:
    """Drain the node of a task that only one other node can run, and return the task."""
    await deploy(manager, {"web": {"deploy": {"placement": {"constraints": [f"node.id!={NODE}"]}}}})
    await start_tasks(manager)
    for id in ("w1", "w2"):
        await report_standby(manager, id, {})

    [task] = manager.store.view().all(Task)
    node = manager.store.view().get(Node, task.node_id)
    await manager.store.commit([PutObject(replace(node, spec=replace(node.spec, availability="drain")))])
    await manager.settle()
    return manager.store.view().get(Task, task.id)


async def test_status_and_node_data_name_the_wait(manager: Api) -> None:
    task = await start_drain(manager)
    [target] = task.image_wait.node_ids
    for errors, cause in (({}, ""), ({task.service_id: "denied"}, ": denied")):
        await report_standby(manager, target, errors)
        expected = f"node {target} to pull the image{cause}"
        assert expected in str((await manager.get("/shoal/v1/cluster/status"))["Problems"])

        [wait] = (await manager.get(f"{NODE_DATA_PATH}/{task.node_id}"))["ImageWaits"]
        assert wait["Text"].endswith(expected)
        assert (wait["Task"], bool(wait["Remedy"])) == (task.id, bool(errors))
    assert "ImageWait" not in await manager.get(f"/tasks/{task.id}")
