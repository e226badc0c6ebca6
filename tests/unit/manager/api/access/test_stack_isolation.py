"""Checks that no manager API route lets a stack-scoped user distinguish another stack's objects from nonexistent ones.

The cases are generated from the route table and the request types, so new routes and fields are covered automatically. Role
permissions are defined in common/auth/role_permissions.py.
"""

import json
import re
from base64 import b64encode
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec import inspect

from common.auth import caller
from common.auth.caller import DEPLOY, METRICS, VIEW, Caller
from common.auth.role_permissions import ACCESS_LEVELS, BUILD, CHANGE, KIND_PERMISSIONS, SEE, KindPermissions
from common.auth.route_policy import ROUTE_POLICY
from common.compose.names import COMPOSE_MODE_LABEL, SHARED_LABEL, STACK_LABEL
from common.model import (
    Config,
    ConfigSpec,
    Network,
    NetworkSpec,
    Node,
    Secret,
    SecretSpec,
    Service,
    ServiceSpec,
    Stack,
    Task,
)
from common.net.tunnel_api import LOCATE_PATH
from common.previews import PREVIEW_GROUPS_PATH, PREVIEWS_PATH
from common.protocol import registry_api
from manager.api import secrets_configs
from manager.api.cluster import nodes
from manager.api.networks import networks
from manager.api.services import services, tasks
from manager.scheduling.allocator.networks import VNI_OPTION
from tests.harness.api_requests import ALICE, BOB, STACKS, deploy_request, forwarded_headers, project
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.registry_calls import fake_digest
from tests.unit.manager.api.stack_specs import stack_service_spec
from tests.unit.manager.api.two_stacks import (
    STREAMING_PATHS,
    USERS,
    StatusAndBody,
    TwoStackCluster,
    identifiers_of,
    objects_for_path,
    real_and_missing_responses,
    request_for,
)

pytestmark = pytest.mark.long

FieldPath = tuple[str | int, ...]
SHARED_OBJECTS = (
    ("secret", "ID", {"Data": "eA=="}),
    ("config", "ID", {"Data": "eA=="}),
    ("network", "Id", {"Driver": "overlay"}),
)
PREVIEW_PATHS = (f"{PREVIEWS_PATH}/{{name}}", f"{PREVIEW_GROUPS_PATH}/{{name}}")  # see test_preview_access.py


def test_every_route_maps_to_a_kind_and_matches_its_role_permissions() -> None:
    """Every route must be under a path listed in common/auth/role_permissions.py, whose entry determines the roles it may allow."""
    kinds = {route: permissions_for_path(route.split()[1]) for route in ROUTE_POLICY if route != "* /{cluster_path}"}
    assert [route for route, kind in kinds.items() if kind is None] == []
    for kind in KIND_PERMISSIONS:
        assert {kind.own, kind.others, kind.view, kind.metrics} <= {*ACCESS_LEVELS}
        routes = [route for route, route_kind in kinds.items() if route_kind is kind]
        for role, access in ((DEPLOY, kind.own), (VIEW, kind.view), (METRICS, kind.metrics)):
            allowed_routes = [route for route in routes if role in ROUTE_POLICY[route]]
            assert (access in (CHANGE, BUILD, SEE)) is bool(allowed_routes), (kind.name, role)


@pytest.fixture
async def cluster(manager: Api) -> TwoStackCluster:
    populated = TwoStackCluster(manager)
    await populated.populate()
    return populated


async def test_paths_treat_objects_of_another_stack_as_nonexistent(cluster: TwoStackCluster) -> None:
    before = cluster.objects_of("blog")
    for method, path in cluster.routes():
        for object in objects_for_path(path, before)[
            : None if DEPLOY in ROUTE_POLICY.get(f"{method} {path}", DEPLOY) else 1
        ]:
            body, params = await request_for(cluster, path, object)

            async def request_with_name(name: str) -> StatusAndBody:
                return await cluster.call_as(ALICE, method, re.sub("{.*?}", name, path), body, **params)  # noqa: B023

            for text in identifiers_of(object):
                real, missing = await real_and_missing_responses(text, request_with_name)
                assert real == missing, (method, path, text)
                assert real[0] in (400, 403, 404), (method, path, text)
    assert cluster.objects_of("blog") == before


async def test_paths_accept_objects_of_the_users_own_stack(cluster: TwoStackCluster) -> None:
    assert (await cluster.call_as(ALICE, "GET", f"{LOCATE_PATH}/shop_it.1"))[0] == 200
    for method, path in cluster.routes():
        if DEPLOY not in ROUTE_POLICY.get(f"{method} {path}", ()) or path in PREVIEW_PATHS:
            continue
        for object in objects_for_path(path, [*cluster.objects_of("shop"), *cluster.manager.store.view().all(Node)])[
            :1
        ]:
            body, params = await request_for(cluster, path, object)
            name = object.spec.name if isinstance(object, Stack) else object.id
            status, reply = await cluster.call_as(ALICE, method, re.sub("{.*?}", name, path), body, **params)
            conflicts = (
                "is in use by",
                "awaiting approval",
                "is not a job",
                "declares no route",
                "build it again",
                "has no task",
                "cannot upgrade service",
            )
            is_conflict = any(text in reply for text in conflicts)
            is_removed = "no such service in stack shop" in reply  # by an earlier DELETE route
            is_not_followed = "stack shop has no build" in reply or "stack shop does not follow" in reply
            assert status < 300 or is_conflict or is_removed or is_not_followed, (method, path, reply)


@pytest.mark.parametrize("action", ["stop", "start"])
async def test_request_that_includes_a_service_of_another_stack_changes_nothing(
    cluster: TwoStackCluster, action: str
) -> None:
    async def request_with_name(name: str) -> StatusAndBody:
        return await cluster.call_as(
            ALICE, "POST", f"/shoal/v1/cluster/services/{action}", {"Services": ["shop_it", name]}
        )

    real, missing = await real_and_missing_responses("blog_it", request_with_name)
    assert real == missing
    assert real[0] == 404
    assert not any(service.stopped for service in cluster.manager.store.view().all(Service))
    assert (await request_with_name("shop_it"))[0] in (200, 204)
    assert (await cluster.call_as(ALICE, "POST", f"{STACKS}/shop/down", {"Volumes": True}))[0] == 200


async def test_lists_and_filters_exclude_other_stacks(cluster: TwoStackCluster) -> None:
    others = cluster.objects_of("blog")
    identifiers = [text for object in others for text in identifiers_of(object)]
    filters = {*services.FILTERS, *tasks.FILTERS, *nodes.FILTERS, *networks.NETWORK_FILTERS, *secrets_configs.FILTERS}
    for method, path in cluster.routes():
        if method != "GET" or "{" in path or path in STREAMING_PATHS:
            continue
        status, reply = await cluster.call_as(ALICE, method, path, stdout="1")
        if (roles := ROUTE_POLICY.get(f"GET {path}")) is not None:
            assert status == (200 if DEPLOY in roles else 403), path
        assert not [text for text in identifiers if text in reply], path
        for name in ("service", *filters) if status == 200 else ():

            async def request_with_name(text: str) -> StatusAndBody:
                params = {"stdout": "1", **({"service": text} if name == "service" else {})}  # noqa: B023
                return await cluster.call_as(ALICE, "GET", path, filters=json.dumps({name: [text]}), **params)  # noqa: B023

            for text in ("blog_it", next(object.id for object in others if isinstance(object, Service))):
                real, missing = await real_and_missing_responses(text, request_with_name)
                assert real == missing, (path, name, text)


@pytest.mark.parametrize(("query", "watcher"), [("", ALICE), ("?stack=shop", ALICE), ("?stack=shop", caller.DAEMON)])
async def test_watch_stream_omits_changes_in_other_stacks(
    cluster: TwoStackCluster, query: str, watcher: Caller
) -> None:
    identifiers = [text for item in cluster.objects_of("blog") for text in identifiers_of(item)]
    async with cluster.manager.client.get(
        f"/shoal/v1/cluster/watch{query}", headers=forwarded_headers(watcher)
    ) as response:
        lines = [await response.content.readline()]
        assert len(json.loads(lines[0])["tasks"]) == sum(isinstance(item, Task) for item in cluster.objects_of("shop"))
        for stack, (user, _) in reversed(USERS.items()):
            for method, path, body in (
                ("DELETE", f"/services/{stack}_it", None),
                ("POST", "/services/create", stack_service_spec(f"{stack}_new", stack)),
            ):
                status, reply = await cluster.call_as(user, method, path, body)
                assert status < 300, reply
        while b"shop_new" not in lines[-1]:
            lines.append(await response.content.readline())
    assert not [text for text in (*identifiers, "blog_new") if text.encode() in b"".join(lines)]


async def test_watch_stream_of_another_users_stack_is_empty(cluster: TwoStackCluster) -> None:
    path = "/shoal/v1/cluster/watch?stack=blog"
    async with cluster.manager.client.get(path, headers=forwarded_headers(ALICE)) as response:
        snapshot = json.loads(await response.content.readline())
    assert snapshot["services"] == snapshot["tasks"] == snapshot["stacks"] == []


async def test_registry_hides_repositories_of_other_stacks(cluster: TwoStackCluster) -> None:
    """Push permission is checked earlier, by the node (worker/images/registry/auth.py)."""
    image, layer = fake_digest("image8082"), fake_digest("layer8082")
    for path, body in (
        (registry_api.FIND_MANIFEST, {"repository": "N", "reference": "latest"}),
        (registry_api.FIND_MANIFEST, {"repository": "N", "reference": image}),
        (registry_api.FIND_BLOB, {"repository": "N", "digest": layer}),
        (registry_api.TAGS, {"repository": "N"}),
        (registry_api.REFERRERS, {"repository": "N", "subject": image}),
        (registry_api.MOUNT, {"repository": "shop/it", "digest": layer, "source": "N"}),
        (registry_api.MOUNT, {"repository": "shop/it", "digest": layer}),
        (registry_api.REPOSITORIES, {}),
        (registry_api.USAGE, {}),
    ):

        async def request_with_name(name: str) -> StatusAndBody:
            payload = {key: name if value == "N" else value for key, value in body.items()}  # noqa: B023
            return await cluster.call_as(ALICE, "POST", path, payload)  # noqa: B023

        real, missing = await real_and_missing_responses("blog/it", request_with_name)
        assert real == missing, path
        assert real[0] == 200, (path, real)
        assert not re.search(f"blog|{image}|{layer}", real[1]), path
    assert "shop/it" in (await cluster.call_as(ALICE, "POST", registry_api.REPOSITORIES, {}))[1]
    images = [f"localhost:5000/blog/{name}" for name in ("it", "none")]
    responses = [
        await cluster.call_as(ALICE, "POST", "/services/create", stack_service_spec("shop_new", Image=image))
        for image in images
    ]
    assert (
        len({(status, reply.replace(image, "N")) for (status, reply), image in zip(responses, images, strict=True)})
        == 1
    )


async def test_view_role_sees_everything_except_secrets(cluster: TwoStackCluster) -> None:
    vera = Caller("vera", VIEW)
    secrets = [form for number in "123" for form in (f"hunter{number}", b64encode(f"hunter{number}".encode()).decode())]
    for method, path in cluster.routes():
        if VIEW not in ROUTE_POLICY.get(f"{method} {path}", ()) or path in (*STREAMING_PATHS, *PREVIEW_PATHS):
            continue
        assert method == "GET", path
        for object in objects_for_path(path, [*cluster.objects_of("shop"), *cluster.manager.store.view().all(Node)])[
            :1
        ] or [None]:
            name = object.spec.name if isinstance(object, Stack) else object.id if object else ""
            status, reply = await cluster.call_as(vera, method, re.sub("{.*?}", name, path), stdout="1")
            assert status == 200, (path, reply)
            assert not [text for text in secrets if text in reply], path


def string_field_paths(type: inspect.Type, field_path: FieldPath = ()) -> Iterator[FieldPath]:
    """Yield the path of every string field in a request of this type."""
    match type:
        case inspect.StructType(fields=fields):
            for field in fields:
                yield from string_field_paths(field.type, (*field_path, field.encode_name))
        case inspect.ListType(item_type=item) | inspect.VarTupleType(item_type=item):
            yield from string_field_paths(item, (*field_path, 0))
        case inspect.DictType(value_type=value):
            yield from string_field_paths(value, (*field_path, STACK_LABEL))
        case inspect.UnionType(types=types):
            for member in types:
                yield from string_field_paths(member, field_path)
        case inspect.StrType():
            yield field_path


def with_field_value(document: Any, field_path: FieldPath, text: str) -> Any:
    """Return a copy of the document with `text` at the field path, creating parent containers as needed."""
    if not field_path:
        return text
    first, *rest = field_path
    if isinstance(first, int):
        return [with_field_value(document[0] if document else None, tuple(rest), text), *(document or ())[1:]]
    return {**(document or {}), first: with_field_value((document or {}).get(first), tuple(rest), text)}


async def test_no_service_field_can_reference_another_stack(cluster: TwoStackCluster) -> None:
    """A reference to another stack's object gets the same response as a reference to a nonexistent one."""
    before = cluster.objects_of("blog")
    inspected = await cluster.manager.get("/services/shop_it")
    ids = [object.id for object in before if isinstance(object, Secret | Config | Network | Service)]
    for field_path in string_field_paths(inspect.type_info(ServiceSpec)):

        async def request_with_name(text: str) -> StatusAndBody:
            (service,) = cluster.manager.store.view().find(Service, "name", "shop_it")
            payload = with_field_value(inspected["Spec"], field_path, text)  # noqa: B023
            if (field := str(field_path[-1])).endswith("ID"):  # noqa: B023
                payload = with_field_value(payload, (*field_path[:-1], f"{field[:-2]}Name"), "blog_it")  # noqa: B023
            path = f"/services/{service.id}/update"
            return await cluster.call_as(ALICE, "POST", path, payload, version=str(service.version.index))

        payload = (
            ["blog" if field_path[-1] == STACK_LABEL else "blog_it"]
            if not str(field_path[-1]).endswith("ID")
            else [*ids]
        )
        for text in payload:
            real, missing = await real_and_missing_responses(text, request_with_name)
            assert real == missing, (field_path, text)
            if text == "blog_it" and "not found" in real[1]:
                payload += ids
    assert cluster.objects_of("blog") == before


@pytest.mark.parametrize(
    ("path", "type"),
    [("/networks/create", NetworkSpec), ("/secrets/create", SecretSpec), ("/configs/create", ConfigSpec)],
)
async def test_no_network_secret_or_config_field_can_reference_another_stack(
    cluster: TwoStackCluster, path: str, type: Any
) -> None:
    before = cluster.objects_of("blog")
    shop_spec = {
        "Name": "shop_new",
        "Labels": {STACK_LABEL: "shop"},
        "Driver": "overlay" if type is NetworkSpec else None,
    }

    async def request_with_name(text: str) -> StatusAndBody:
        status, reply = await cluster.call_as(ALICE, "POST", path, with_field_value(shop_spec, field_path, text))
        if status == 201:
            await cluster.call_as(ALICE, "DELETE", path.replace("create", "shop_new"))
        return status, reply if status != 201 else ""

    for field_path in string_field_paths(inspect.type_info(type)):
        real, missing = await real_and_missing_responses(
            "blog" if field_path[-1] == STACK_LABEL else "blog_it", request_with_name
        )
        assert real == missing, field_path
    assert cluster.objects_of("blog") == before


@pytest.mark.parametrize("section", ["networks", "secrets", "configs", "volumes"])
@pytest.mark.parametrize("external", [True, False])
async def test_compose_file_cannot_reference_objects_of_another_stack(
    cluster: TwoStackCluster, section: str, external: bool
) -> None:
    before = cluster.objects_of("blog")
    use = {"type": "volume", "source": "its", "target": "/x"} if section == "volumes" else "its"

    async def request_with_name(text: str) -> StatusAndBody:
        real = project(web={section: [use], "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}}}) | {
            section: {"its": {"name": text, "external": external}}
        }
        payload = deploy_request(real) if external else deploy_request(real, **{f"{section}_its": b"x"})
        return await cluster.call_as(ALICE, "POST", f"{STACKS}/shop", payload, **{"dry-run": "1"})

    real, missing = await real_and_missing_responses("blog_it", request_with_name)
    assert real == missing
    assert real[0] in (400, 403, 404)
    assert cluster.objects_of("blog") == before


async def test_shared_resource_conflicts_do_not_name_other_stacks(cluster: TwoStackCluster) -> None:
    """The conflicts involve ports, subnets, VXLAN IDs and objects that an admin shared with all stacks."""
    (network,) = (
        item for item in cluster.objects_of("blog") if isinstance(item, Network) and item.spec.name == "blog_it"
    )
    ports = {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}}
    shop_spec = {"Name": "shop_open", "Labels": {STACK_LABEL: "shop", SHARED_LABEL: ""}}
    shared_ids = {
        kind: (await cluster.manager.post(f"/{kind}s/create", shop_spec | more))[id]
        for kind, id, more in SHARED_OBJECTS
    }
    file = {"File": {"Name": "x", "UID": "0", "GID": "0", "Mode": 292}}
    container = {
        "Image": "busybox",
        "Secrets": [{"SecretID": shared_ids["secret"], "SecretName": "shop_open"} | file],
        "Configs": [{"ConfigID": shared_ids["config"], "ConfigName": "shop_open"} | file],
    }
    template = {"ContainerSpec": container, "Networks": [{"Target": shared_ids["network"]}]}
    blog_spec = {"Name": "blog_new", "Labels": {STACK_LABEL: "blog"}, "TaskTemplate": template}
    assert (await cluster.call_as(BOB, "POST", "/services/create", blog_spec | ports))[0] == 201
    subnet = {"IPAM": {"Config": [{"Subnet": network.ipam.config[0].subnet}]}}
    payload = {"Name": "shop_new", "Labels": {STACK_LABEL: "shop"}, "Driver": "overlay"}
    vni = {"Options": {VNI_OPTION: str(network.vni)}}
    service = {"Name": "shop_new", "Labels": {STACK_LABEL: "shop"}, "TaskTemplate": {"ContainerSpec": {"Image": "x"}}}
    for method, path, body in (
        ("POST", "/services/create", service | ports),
        ("POST", "/networks/create", payload | subnet),
        ("POST", "/networks/create", payload | vni),
        *(("DELETE", f"/{kind}s/{id}", None) for kind, id in shared_ids.items()),
    ):
        status, reply = await cluster.call_as(ALICE, method, path, body)
        assert (status >= 400, "in another stack" in reply) == (True, True), (path, reply)
        assert not [text for item in cluster.objects_of("blog") for text in identifiers_of(item) if text in reply], (
            reply
        )


def permissions_for_path(path: str) -> KindPermissions | None:
    """Return the permissions for a path in common/auth/route_policy.py, or None if the table does not cover it."""
    matches = [
        (len(prefix), kind) for kind in KIND_PERMISSIONS for prefix in kind.paths if f"{path}/".startswith(f"{prefix}/")
    ]
    return max(matches, default=(0, None), key=lambda match: match[0])[1]
