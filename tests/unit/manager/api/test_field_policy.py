"""Submits every field of a service, route and volume through every entry point, as an admin and as a deploy user.

The cases are generated (field_cases.py). Each is valid for the admin, so a rejection of the deploy user is due to the policy.
"""

import json
import re
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from common.api.parse import parse_object
from common.auth.caller import DEPLOY, FORWARDED_HEADER, VIEW, Caller
from common.auth.route_policy import ROUTE_POLICY
from common.compose.names import STACK_LABEL
from common.model import (
    Cluster,
    Config,
    ConfigSpec,
    Node,
    Secret,
    SecretSpec,
    Service,
    ServiceSpec,
    Stack,
    User,
    UserSpec,
    VolumePlacementSpec,
    VolumeSpec,
)
from common.model.feature_gates import SUPPORTED_FEATURES
from common.model.policy import Rule, Setter, declared_fields
from common.model.web import WEB_SECRET_CONTEXTS, WebConfig
from manager.api import stacks
from manager.stacks.translate import PreparedDeployment, prepare_deployment
from manager.state.scoped_view import SHARED_LABEL
from manager.store.base import Delete, Put
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.field_cases import (
    BASE_SPEC,
    FIELD_CASES,
    HOST,
    RULE_VIOLATIONS,
    SECRET,
    FieldCase,
    Json,
    container,
    leaf_paths,
    merge,
    port,
)
from tests.unit.manager.api.test_stack_isolation import forwarded_headers
from tests.unit.manager.api.test_stacks import deploy_request, project

ADMIN, ALICE, VERA = Caller("root"), Caller("alice", DEPLOY, ("shop",)), Caller("vera", VIEW)
SERVICE_PATH, STACK_PATH = "/shoal/v1/cluster/services/shop_web", f"{stacks.PATH}/shop"
PRIVILEGED = container(DeviceCgroupRules=["c 1:5 r"])
Response = tuple[int, Any]
EntryPoint = Callable[
    [Api, Caller, Json, Json], Awaitable[Response]
]  # the user changes a service from one spec to another
# Jobs cannot have static addresses.
JOB_CASES = [c for c in FIELD_CASES if c.path[0].name == "task_template" and not c.name.endswith("_address")]
for_each_field = pytest.mark.parametrize("case", FIELD_CASES, ids=lambda case: case.name)


@pytest.fixture(autouse=True)
async def cluster_objects(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """Create the objects that the cases reference, and let a compose project carry a complete spec in `x-spec`."""
    (node,) = manager.store.view().all(Node)
    objects: list[Any] = [replace(node, description=replace(node.description, features=SUPPORTED_FEATURES))]
    for stack in ("shop", "blog"):
        key, page, labels = f"{stack}_key", f"{stack}_page", {STACK_LABEL: stack}
        objects += [
            Secret(id=key, spec=SecretSpec(name=key, labels=labels, data=manager.vault.seal(key, b"x"))),
            Config(id=page, spec=ConfigSpec(name=page, labels=labels, data=b"x")),
            User(id=stack, spec=UserSpec(name=stack, role=DEPLOY, stacks=[stack])),
        ]
    await manager.store.commit([*map(Put, objects)])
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
    spec = parse_object(json.loads(deployment.project["services"]["web"]["x-spec"]), ServiceSpec)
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


UPDATES: tuple[EntryPoint, ...] = (update, plan_update, roll_back, deploy_stack, plan_stack, roll_back_stack)


async def call_entry_point(manager: Api, entry_point: EntryPoint, user: Caller, before: Json, after: Json) -> Response:
    """Call the entry point in a cluster without services."""
    view = manager.store.view()
    if leftovers := [*view.all(Service), *view.all(Stack)]:
        await manager.store.commit([*map(Delete, leftovers)])
    return await entry_point(manager, user, before, after)


async def check_entry_points(
    manager: Api, entry_points: tuple[EntryPoint, ...], before: Json, after: Json, *, allowed: bool
) -> None:
    for entry_point in entry_points:
        status, body = await call_entry_point(manager, entry_point, ALICE, before, after)
        if allowed:
            assert status < 300, (entry_point.__name__, body)
        else:
            is_hidden = re.search(
                "not found: blog_|blog_[a-z]+ does not exist", str(body)
            )  # as other stacks' objects are
            assert status == 403 or is_hidden, (entry_point.__name__, status, body)
            check_accepted(await call_entry_point(manager, entry_point, ADMIN, before, after))


def needs_admin(case: FieldCase) -> bool:
    """Return whether the field is admin-only, or belongs to a kind of mount that is."""
    return any(f.policy.setter is Setter.ADMIN or f.name in ("bind_options", "driver_config") for f in case.path)


def undeclared_fields(kind: type[msgspec.Struct]) -> Iterator[str]:
    declared = {field.name: field for field in declared_fields(kind)}
    for name in kind.__struct_fields__:
        if (field := declared.get(name)) is None:
            yield f"{kind.__name__}.{name}"
        elif field.struct and field.policy.setter is not Setter.ADMIN:
            yield from undeclared_fields(field.struct)


@pytest.mark.parametrize("kind", [ServiceSpec, VolumeSpec, VolumePlacementSpec])
def test_every_field_declares_a_policy(kind: type[msgspec.Struct]) -> None:
    assert not [*undeclared_fields(kind)], "annotate these fields as common/model/policy.py describes"


def test_known_dangerous_fields_stay_restricted() -> None:
    """The other tests take their expectations from the declarations, so they cannot notice a weakened one."""
    fields = [path[-1] for path in leaf_paths(ServiceSpec)]
    assert {field.name for field in fields if field.policy.setter is Setter.ADMIN} >= {
        "annotations", "cgroupns_mode", "cpu_realtime_period", "cpu_realtime_runtime", "credential_spec", "device_cgroup_rules",
        "device_requests", "devices", "ipc_mode", "login", "mode", "oom_kill_disable", "pid_mode", "privileged", "profile", "raw",
        "runtime", "security_opt", "selinux_context", "userns_mode", "uts_mode",
    }  # fmt: skip
    assert {field.name for field in fields if field.policy.effect} >= {
        "accounts", "allow", "host", "metric", "path", "port", "published_port", "target_port", "url", "users",
    }  # fmt: skip
    assert {field.name for field in fields if field.policy.mask} >= {
        "driver_opts", "env", "labels", "login", "options", "raw", "request_headers", "url", "users",
    }  # fmt: skip


@for_each_field
async def test_deploy_user_sets_field_unless_it_is_admin_only(manager: Api, case: FieldCase) -> None:
    await check_entry_points(manager, (create, *UPDATES), case.before, case.after, allowed=not needs_admin(case))


@pytest.mark.parametrize("rule", Rule)
async def test_rule_rejects_value_at_every_entry_point(manager: Api, rule: Rule) -> None:
    for change in RULE_VIOLATIONS[rule]:
        await check_entry_points(manager, (create, *UPDATES), BASE_SPEC, merge(BASE_SPEC, change), allowed=False)


@pytest.mark.parametrize("case", [c for c in FIELD_CASES if c.before != c.after], ids=lambda c: c.name)
async def test_privileged_service_accepts_only_changes_without_effect(manager: Api, case: FieldCase) -> None:
    before, after = merge(PRIVILEGED, case.before), merge(PRIVILEGED, case.after)
    in_template = case.path[0].name == "task_template"
    allowed = not in_template and not any(field.policy.effect for field in case.path)
    await check_entry_points(manager, (update,) if in_template else UPDATES, before, after, allowed=allowed)


@pytest.mark.parametrize("case", JOB_CASES, ids=lambda c: c.name)
async def test_job_arguments_need_admin_if_field_is_admin_only(manager: Api, case: FieldCase) -> None:
    await manager.post("/services/create", merge(case.after, {"Mode": {"ReplicatedJob": {}}}))
    status, body = await post(manager, ALICE, f"{SERVICE_PATH}/run", {"Args": ["sh"]})
    assert status == (403 if needs_admin(case) else 201), body


@pytest.mark.parametrize("exposure", [port(), {"Web": [{"Host": HOST}]}, {"Labels": {"shoal.web": HOST}}])
async def test_privileged_service_can_be_closed_but_not_exposed(manager: Api, exposure: Json) -> None:
    closed = merge(BASE_SPEC, PRIVILEGED)
    await check_entry_points(manager, UPDATES, closed, merge(closed, exposure), allowed=False)
    await check_entry_points(manager, UPDATES, merge(closed, exposure), closed, allowed=True)


async def test_service_cannot_be_exposed_while_privileged_tasks_remain(manager: Api) -> None:
    await manager.post("/services/create", merge(BASE_SPEC, PRIVILEGED))
    await manager.settle()
    check_accepted(await submit_update(manager, ALICE, BASE_SPEC))
    status, body = await submit_update(manager, ALICE, merge(BASE_SPEC, port()))
    assert (status, "still has an earlier version" in body["message"]) == (403, True)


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
        async with manager.client.get(path, headers=forwarded_headers(VERA)) as response:
            assert response.status == 200, path
            texts.append((await response.content.readline()).decode())  # the watch stream does not end
    return texts


@for_each_field
async def test_viewer_sees_field_unless_it_is_masked(manager: Api, case: FieldCase) -> None:
    await manager.post("/services/create", case.after)
    stored = await manager.get("/services/shop_web")
    if case.path[-1].policy.mask:
        assert SECRET in str(stored)
        await manager.settle()
        assert not [text for text in await viewer_responses(manager) if SECRET in text]
    else:
        assert await manager.call("GET", "/services/shop_web", headers=forwarded_headers(VERA)) == (200, stored)


async def test_only_admin_receives_encrypted_web_secrets(manager: Api) -> None:
    (cluster,) = manager.store.view().all(Cluster)
    secrets: dict[str, Any] = dict.fromkeys(WEB_SECRET_CONTEXTS, b"sealed")
    await manager.store.commit([Put(replace(cluster, web=WebConfig(**secrets)))])
    for user, expected in ((ADMIN, "c2VhbGVk"), (ALICE, "***"), (VERA, "***")):
        headers = {name: value for name, value in forwarded_headers(user).items() if name != FORWARDED_HEADER}
        _, info = await manager.call("GET", "/shoal/v1/swarm-info", headers=headers)
        assert info["Cluster"]["Web"] == dict.fromkeys(("SealedAccountKey", "SealedBindingKey", "SealedDNS"), expected)
    for user in (ALICE, VERA):
        assert (await manager.call("GET", "/swarm", headers=forwarded_headers(user)))[0] == 403


async def test_proxy_errors_are_hidden_from_viewers_and_other_stacks(manager: Api) -> None:
    await manager.post("/services/create", merge(BASE_SPEC, {"Web": [{"Host": HOST, "Raw": ["x"]}]}))
    (node,) = manager.store.view().all(Node)
    errors = {HOST: f"unknown keyword {SECRET}"}
    description = replace(node.description, raw_config_errors=errors, route_errors=errors)
    await manager.store.commit([Put(replace(node, description=description))])
    assert SECRET in str(await manager.get("/shoal/v1/cluster/web"))
    assert not [text for text in await viewer_responses(manager) if SECRET in text]
    status, nodes = await manager.call("GET", "/nodes", headers=forwarded_headers(Caller("bob", DEPLOY, ("blog",))))
    assert (status, HOST in str(nodes)) == (200, False)
