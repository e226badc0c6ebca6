"""Provides a cluster with two stacks, and the requests that test their isolation."""

from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import msgspec
from msgspec.structs import replace

from common.auth.caller import FORWARDED_HEADER, Caller
from common.model import (
    ContainerStatus,
    Node,
    Task,
    TaskState,
    TaskStatus,
)
from common.net.tunnel_api import LOCATE_PATH
from common.protocol import registry_api
from manager.state.lookup import object_names
from manager.state.scoped_view import StackOwnership
from manager.store.base import KINDS as STORED
from manager.store.base import PutObject
from tests.harness.api_requests import ALICE, BOB, STACKS, deploy_request, forwarded_headers, project
from tests.harness.existence_leaks import nonexistent_name, normalize_response
from tests.unit.manager.api.api import NODE, Api
from tests.unit.manager.api.registry_calls import make_blob, put_manifest

USERS = {"shop": (ALICE, 8081), "blog": (BOB, 8082)}  # stack -> (user, port)
StatusAndBody = tuple[int, str]  # status and body
STREAMING_PATHS = ("/shoal/v1/events", "/shoal/v1/users", "/shoal/v1/users/listener", "/shoal/v1/cluster/watch")


def deployment(stack: str, port: int, replicas: int = 2) -> dict[str, Any]:
    """Return a deploy request with one object of each kind, each named STACK_it."""
    web = {
        "secrets": ["it"],
        "configs": ["it"],
        "networks": ["it"],
        "volumes": [{"type": "volume", "source": "it", "target": "/data"}],
        "deploy": {"replicas": replicas},
        "environment": {"PASSWORD": "hunter1"},
    }
    sections = {"networks": {"it": {}}, "secrets": {"it": {}}, "configs": {"it": {"content": "hunter3"}}}
    return deploy_request(
        project(it=web) | sections | {"volumes": {"it": {}}}, secrets_it=b"hunter2", configs_it=b"hunter3"
    ) | {"Templates": {"services.it": {}}}


class TwoStackCluster:
    """A cluster with two stacks, each with its own user and one object of each kind."""

    def __init__(self, manager: Api) -> None:
        self.manager = manager

    async def populate(self) -> None:
        for stack, (user, port) in USERS.items():
            for replicas in (1, 2):
                await self.manager.post(f"{STACKS}/{stack}", deployment(stack, port, replicas), forwarded_headers(user))
            layer, repository = f"layer{port}", f"{stack}/it"
            body = registry_api.PutBlob(node_id=NODE, repository=repository, blob=make_blob(layer))
            await self.manager.post(registry_api.PUT_BLOB, body)
            await put_manifest(self.manager, f"image{port}", layer, repository=repository, tags=["latest"])
        (node,) = self.manager.store.view().all(Node)
        description = replace(node.description, volumes=["blog_it", "shop_it"])
        await self.manager.store.commit([PutObject(replace(node, description=description))])
        await self.manager.settle()
        for number, task in enumerate(self.manager.store.view().all(Task)):
            container = ContainerStatus(container_id=f"{number + 10:x}e" * 32)
            status = TaskStatus(state=TaskState.RUNNING, timestamp=task.created_at, container_status=container)
            await self.manager.store.commit([PutObject(replace(task, node_id=NODE, status=status))])
        await self.manager.settle()

    def objects_of(self, stack: str) -> list[Any]:
        view = self.manager.store.view()
        owners = StackOwnership(view)
        return [object for kind in STORED for object in view.all(kind) if owners.owner_of(object) == stack]

    def routes(self) -> list[tuple[str, str]]:
        """Return the (method, path) of every route, with DELETE routes last, and the removal of a stack at the very end."""
        registered = {(route.method, route.resource.canonical) for route in self.manager.client.app.router.routes()}
        routes = registered - {("HEAD", path) for _, path in registered}
        return sorted(
            routes, key=lambda route: (route[0] == "DELETE", route == ("DELETE", f"{STACKS}/{{name}}"), route)
        )

    async def call_as(
        self, asker: Caller, method: str, path: str, given: object = None, **params: str
    ) -> StatusAndBody:
        data = None if given is None else msgspec.json.encode(given)
        headers = {"Content-Type": "application/json", **forwarded_headers(asker)}
        if path.startswith("/shoal/v1/") and not path.startswith("/shoal/v1/cluster/"):
            del headers[FORWARDED_HEADER]  # a request that the node makes on the user's behalf
        async with self.manager.client.request(method, path, data=data, params=params, headers=headers) as response:
            return response.status, await response.text()


async def real_and_missing_responses(
    text: str, send: Callable[[str], Awaitable[StatusAndBody]]
) -> tuple[StatusAndBody, StatusAndBody]:
    """Return the responses for the name `text` and for a nonexistent name, with the name masked in both."""
    (real_status, real_body), (missing_status, missing_body) = await send(text), await send(nonexistent_name(text))
    return (real_status, normalize_response(real_body, text)), (
        missing_status,
        normalize_response(missing_body, nonexistent_name(text)),
    )


def identifiers_of(object: Any) -> Iterator[str]:
    yield from (object.id, object.id[:12], *filter(None, object_names(object)))
    if isinstance(object, Task) and (status := object.status.container_status):
        yield from (status.container_id, status.container_id[:12], object.name.rpartition(".")[0])


def objects_for_path(path: str, objects: list[Any]) -> list[Any]:
    """Return the objects of the kind that `path` addresses, or all of them if it addresses no such kind."""
    if "{" not in path:
        return []
    word = "tasks" if path.startswith(LOCATE_PATH) else path.partition("/{")[0].rpartition("/")[2]
    return [object for object in objects if f"{type(object).__name__.lower()}s" == word] or objects


async def request_for(cluster: TwoStackCluster, path: str, object: Any) -> tuple[object, dict[str, str]]:
    """Return a valid body and query parameters for `path` that leave the object's spec unchanged."""
    if path == f"{STACKS}/{{name}}":
        return deployment(object.spec.name, 0), {}
    if path == f"{STACKS}/{{name}}/run":
        return {**deployment(object.spec.name, 0), "Only": ["it"]}, {"dry-run": "1"}
    if path.startswith(f"{STACKS}/{{name}}/down"):
        return {"Services": [f"{object.spec.name}_absent"]}, {}
    if path == f"{STACKS}/{{name}}/selection":
        return {"Project": {}}, {}
    if path == f"{STACKS}/{{name}}/variables/import":
        return {"Content": "QT0x"}, {"dry-run": "1"}  # A=1
    if path == f"{STACKS}/{{name}}/images":
        return {}, {"image": f"localhost:5000/{object.spec.name}-it:latest"}
    if path == f"{STACKS}/{{name}}/services":
        return None, {"service": f"{object.spec.name}_it"}
    kind = f"{type(object).__name__.lower()}s"
    if path.endswith(("/update", "/plan")) and f"/{kind}/" in path:
        inspected = await cluster.manager.get(f"/{kind}/{object.id}")
        return inspected["Spec"], {"version": str(inspected["Version"]["Index"])}
    return None, {"stdout": "1"} if path.endswith("/logs") else {}
