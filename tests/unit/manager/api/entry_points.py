"""Submits a service spec through each entry point of admission, as a given user."""

import json
import re
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from msgspec.structs import replace

from common.api.parse import convert_json_object
from common.auth.caller import DEPLOY, VIEW, Caller
from common.auth.route_policy import ROUTE_POLICY
from common.compose.names import SHARED_LABEL, STACK_LABEL
from common.errors import ShoalError
from common.model import (
    Config,
    ConfigSpec,
    Secret,
    SecretSpec,
    Service,
    ServiceSpec,
    Stack,
    User,
    UserSpec,
)
from manager.api.stacks import stacks
from manager.loops.updates.rollback import UpdateFailure, roll_back_service
from manager.stacks.plans.translate import PreparedDeployment, prepare_deployment
from manager.store.base import DeleteObject, PutObject
from tests.harness.api_requests import deploy_request, forwarded_headers, project
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.field_cases import (
    Json,
    container,
)
from tests.unit.manager.api.followed import URL, FakeRepository, GitOpsHarness

ADMIN, ALICE, VERA = Caller("root"), Caller("alice", DEPLOY, ("shop",)), Caller("vera", VIEW)
SERVICE_PATH, STACK_PATH = "/shoal/v1/cluster/services/shop_web", f"{stacks.PATH}/shop"
PRIVILEGED = container(DeviceCgroupRules=["c 1:5 r"])
Response = tuple[int, Any]
# the user changes a service from one spec to another
EntryPoint = Callable[[Api, Caller, Json, Json], Awaitable[Response]]


@pytest.fixture(autouse=True)
async def cluster_objects(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """Create the objects that the cases reference, and let a compose project carry a complete spec in `x-spec`."""
    objects: list[Any] = []
    for stack in ("shop", "blog"):
        key, page, labels = f"{stack}_key", f"{stack}_page", {STACK_LABEL: stack}
        objects += [
            Secret(id=key, spec=SecretSpec(name=key, labels=labels, data=manager.vault.seal(key, b"x"))),
            Config(id=page, spec=ConfigSpec(name=page, labels=labels, data=b"x")),
            User(id=stack, spec=UserSpec(name=stack, role=DEPLOY, stacks=[stack])),
        ]
    await manager.store.commit([*map(PutObject, objects)])
    subnets = {"EnableIPv6": True, "IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}, {"Subnet": "fd00:9::/64"}]}}
    for network in (
        {"Name": "shop_net", "Labels": {STACK_LABEL: "shop"}, **subnets},
        {"Name": "shop_other", "Labels": {STACK_LABEL: "shop"}},
        {"Name": "shared", "Labels": {SHARED_LABEL: ""}},
    ):
        await manager.post("/networks/create", {"Driver": "overlay", **network})
    await manager.settle()
    monkeypatch.setattr(stacks, "prepare_deployment", prepare_embedded_spec)


def prepare_embedded_spec(name: str, deployment: Any) -> PreparedDeployment:
    spec = convert_json_object(json.loads(deployment.project["services"]["web"]["x-spec"]), ServiceSpec)
    return prepare_deployment(name, deployment)._replace(services={"web": spec})


async def post(manager: Api, user: Caller, path: str, body: object = None, **params: str) -> Response:
    return await manager.call("POST", path, body, forwarded_headers(user), **params)


async def submit_update(manager: Api, user: Caller, spec: Json, **params: str) -> Response:
    version = str((await manager.get("/services/shop_web"))["Version"]["Index"])
    return await post(manager, user, "/services/shop_web/update", spec, version=version, **params)


async def submit_deploy(manager: Api, user: Caller, spec: Json, **params: str) -> Response:
    request = deploy_request(project(web={"x-spec": json.dumps(spec)}))
    return await post(manager, user, STACK_PATH, request, **params)


def check_accepted(response: Response) -> None:
    assert response[0] < 300, response


async def create(manager: Api, user: Caller, before: Json, after: Json) -> Response:
    return await post(manager, user, "/services/create", after)


async def update(manager: Api, user: Caller, before: Json, after: Json) -> Response:
    check_accepted(await post(manager, ADMIN, "/services/create", before))
    return await submit_update(manager, user, after)


async def plan_update(manager: Api, user: Caller, before: Json, after: Json) -> Response:
    check_accepted(await post(manager, ADMIN, "/services/create", before))
    return await post(manager, user, f"{SERVICE_PATH}/plan", after)


async def roll_back(manager: Api, user: Caller, before: Json, after: Json) -> Response:
    check_accepted(await update(manager, ADMIN, after, before))
    return await submit_update(manager, user, before, rollback="previous")


async def deploy_stack(manager: Api, user: Caller, before: Json, after: Json) -> Response:
    check_accepted(await submit_deploy(manager, ADMIN, before))
    return await submit_deploy(manager, user, after)


async def plan_stack(manager: Api, user: Caller, before: Json, after: Json) -> Response:
    check_accepted(await submit_deploy(manager, ADMIN, before))
    return await submit_deploy(manager, user, after, **{"dry-run": "1"})


async def roll_back_stack(manager: Api, user: Caller, before: Json, after: Json) -> Response:
    check_accepted(await deploy_stack(manager, ADMIN, after, before))
    return await post(manager, user, f"{STACK_PATH}/rollback", to="1")


async def roll_back_automatically(manager: Api, user: Caller, before: Json, after: Json) -> Response:
    """Roll back as if an update that the user made had failed."""
    check_accepted(await update(manager, ADMIN, after, before))
    view = manager.store.view()
    (service,) = view.all(Service)
    try:
        roll_back_service(view, replace(service, updated_by="" if user is ADMIN else user.name), UpdateFailure(""))
    except ShoalError as error:
        return error.status, error.message
    return 200, None


async def follow_repository(manager: Api, user: Caller, before: Json, after: Json) -> Response:
    """Follow a repository whose only commit holds `after`. An admin gives the commit the admin role."""
    repository = FakeRepository(manager)
    repository.web |= {"x-spec": json.dumps(after)}
    request = {"URL": URL, "Role": "admin"} if user == ADMIN else {"URL": URL}
    if (response := await post(manager, user, f"{STACK_PATH}/follow", request))[0] >= 300:
        return response
    await GitOpsHarness(manager, repository).poll()
    (stack,) = manager.store.view().all(Stack)
    return 200 if stack.commit else 400, stack.latest_build.error


UPDATES: tuple[EntryPoint, ...] = (
    update, plan_update, roll_back, roll_back_automatically, deploy_stack, plan_stack, roll_back_stack,
)  # fmt: skip


async def call_entry_point(manager: Api, entry_point: EntryPoint, user: Caller, before: Json, after: Json) -> Response:
    """Call the entry point in a cluster without services."""
    view = manager.store.view()
    if leftovers := [*view.all(Service), *view.all(Stack)]:
        await manager.store.commit([*map(DeleteObject, leftovers)])
    return await entry_point(manager, user, before, after)


async def check_entry_points(
    manager: Api, entry_points: tuple[EntryPoint, ...], before: Json, after: Json, *, allowed: bool
) -> None:
    for entry_point in entry_points:
        status, body = await call_entry_point(manager, entry_point, ALICE, before, after)
        if allowed:
            assert status < 300, (entry_point.__name__, body)
        else:
            # as other stacks' objects are
            is_hidden = re.search("not found: blog_|blog_[a-z]+ does not exist", str(body))
            assert status == 403 or is_hidden, (entry_point.__name__, status, body)
            check_accepted(await call_entry_point(manager, entry_point, ADMIN, before, after))


async def viewer_responses(manager: Api) -> list[str]:
    """Return the responses to every request that a viewer can make without naming an object."""
    paths = {
        route.resource.canonical
        for route in manager.client.app.router.routes()
        if route.resource and route.method == "GET"
    }
    lists = [path for path in paths if "{" not in path and VIEW in ROUTE_POLICY.get(f"GET {path}", ())]
    texts = []
    for path in (*lists, "/services/shop_web"):
        async with manager.client.get(path, params={"stdout": "1"}, headers=forwarded_headers(VERA)) as response:
            assert response.status == 200, path
            texts.append((await response.content.readline()).decode())  # the watch stream does not end
    return texts
