"""Tests that every way to activate a service spec passes admission, and that no other code writes a spec."""

import ast
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import manager as manager_package
from common.compose.names import STACK_LABEL
from common.errors import Forbidden, NotFound
from common.model import RegistryManifest, Service, User, UserSpec, WebRoute
from common.model.registry import repository_object_id
from common.model.service import NetworkAttachmentConfig
from manager.api.web.web import PATH as WEB
from manager.loops.updates.rollback import UpdateFailure, roll_back_service
from manager.store.base import DeleteObject, PutObject
from manager.validation.admission import admit_job_run
from tests.harness.api_requests import STACKS, deploy_request, make_service_spec, project
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.web.test_web import SHOP, create, traefik_labels

MANAGER = Path(manager_package.__file__).parent
USERS = "/shoal/v1/cluster/users"
WWW = "www.example.com"
# Variables that hold other kinds of objects. A write to the spec of any other variable counts as one to a service.
OTHER_KINDS = {
    "certificate",
    "cluster",
    "file",
    "group",
    "ingress",
    "local",
    "node",
    "placement",
    "resolved",
    "secret",
    "task",
    "user",
}
MODULES_WITHOUT_SERVICES = {"api/secrets_configs.py", "stacks/networks/networks.py", "stacks/secrets_configs.py"}
SPEC_WRITERS = {
    "validation/admission.py": "the pipeline",
    "state/tasks/specs.py": "apply_service_spec, for the pipeline",
    "state/services/stable_version.py": "with_stable_version, for the pipeline",
    "stacks/deploys/planner.py": "changes a scratch view that is never committed",
    "api/stacks/service_upgrade.py": "builds a service to check, which is never committed",
    "stacks/deploys/direct_changes.py": "builds a service to check, which is never committed",
    "stacks/deploys/template_authors.py": "builds a service to check, which is never committed",
    "validation/confinement.py": "builds a service to check, which is never committed",
    "validation/data_retention.py": "builds a service to check, which is never committed",
    "validation/slot_pins.py": "builds a service to check, which is never committed",
    "validation/sidecars.py": "builds a service to check, which is never committed",
    "state/tasks/sidecars.py": "builds a service with an earlier template, which is never committed",
    "api/serializers.py": "builds responses",
    "store/transaction.py": "replaces a committed spec with an equal one",
}


def spec_writes(source: str) -> Iterator[int]:
    """Yield the lines that create a service, replace its spec or call a function that is reserved for the pipeline."""
    for call in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call)):
        function = ast.unparse(call.func).rpartition(".")[2]
        sets_spec = function == "replace" and any(word.arg in ("spec", "previous_spec") for word in call.keywords)
        if function in ("Service", "apply_service_spec", "with_canary_state", "with_stable_version") or (
            sets_spec and ast.unparse(call.args[0]) not in OTHER_KINDS
        ):
            yield call.lineno


def test_only_admission_writes_service_specs() -> None:
    sources = {path.relative_to(MANAGER).as_posix(): path.read_text() for path in MANAGER.rglob("*.py")}
    writers = {name for name, source in sources.items() if "Service" in source and any(spec_writes(source))}
    assert writers - MODULES_WITHOUT_SERVICES == SPEC_WRITERS.keys()


def test_one_module_writes_the_stable_version_and_one_rolls_back() -> None:
    sources = {path.relative_to(MANAGER).as_posix(): path.read_text() for path in MANAGER.rglob("*.py")}
    writers = {name for name, source in sources.items() if " previous_spec=" in source or " fallback=" in source}
    assert writers == {"state/services/stable_version.py"}
    users = {name for name, source in sources.items() if "admit_rollback(" in source}
    assert users == {"validation/admission.py", "loops/updates/rollback.py"}


def stored(manager: Api, id: str) -> Service:
    service = manager.store.view().get(Service, id)
    assert service is not None
    return service


async def update(manager: Api, id: str, spec: dict[str, Any], **query: str) -> tuple[int, Any]:
    version = str(stored(manager, id).version.index)
    return await manager.call("POST", f"/services/{id}/update", spec, {"User-Agent": "shoal"}, version=version, **query)


async def assert_rollback_rejected(manager: Api, id: str, reason: str) -> None:
    before = stored(manager, id)
    plan = await manager.call("POST", f"/shoal/v1/cluster/services/{id}/plan", {}, rollback="previous")
    for status, body in (plan, await update(manager, id, {}, rollback="previous")):
        assert status == 400
        assert body["message"].startswith(reason)
    assert stored(manager, id) == before


async def test_rollback_to_a_deleted_secret_is_rejected(manager: Api) -> None:
    secret = (await manager.post("/secrets/create", {"Name": "key", "Data": "eA=="}))["ID"]
    reference = {"SecretID": secret, "SecretName": "key", "File": {"Name": "key"}}
    id = await create(manager, "web", TaskTemplate={"ContainerSpec": {"Image": "x", "Secrets": [reference]}})
    await update(manager, id, make_service_spec("web"))
    await manager.settle()
    assert await manager.call("DELETE", f"/secrets/{secret}") == (204, None)
    await assert_rollback_rejected(manager, id, "secret not found: key")


@pytest.mark.parametrize(
    ("claim", "reason"),
    [
        ({"Web": [SHOP]}, "route shop.example.com is already in use by service 'other'"),
        ({"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}}, "port '8080' is already in use"),
    ],
)
async def test_rollback_to_another_services_claim_is_rejected(manager: Api, claim: dict[str, Any], reason: str) -> None:
    id = await create(manager, "web", **claim)
    await update(manager, id, make_service_spec("web"))
    await manager.settle()
    await create(manager, "other", **claim)
    await assert_rollback_rejected(manager, id, reason)


async def test_arguments_of_a_job_run_are_validated(manager: Api) -> None:
    id = await create(manager, "job", Mode={"ReplicatedJob": {}})
    status, _ = await manager.expect_error("POST", f"/shoal/v1/cluster/services/{id}/run", {"Args": ["a\0b"]})
    assert status == 400


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({**SHOP, "Also": [WWW]}, {"Host": WWW}),
        ({"Host": WWW, "Weight": 1}, {**SHOP, "Also": [WWW.upper()], "Weight": 1}),
        ({**SHOP, "Also": [WWW]}, {"Host": "blog.example.com", "Also": [WWW]}),
    ],
)
async def test_redirected_hostname_is_exclusive(manager: Api, first: dict[str, Any], second: dict[str, Any]) -> None:
    await create(manager, "web", Web=[first])
    status, text = await manager.expect_error("POST", "/services/create", make_service_spec("other", Web=[second]))
    assert status == 400
    assert text.startswith(f"route {WWW} is already in use by service 'web'")


async def test_services_on_one_host_can_share_a_redirect(manager: Api) -> None:
    await create(manager, "web", Web=[{**SHOP, "Also": [WWW]}])
    await create(manager, "api", Web=[{**SHOP, "Path": "/api", "Also": [WWW]}])


async def test_conflict_stored_by_an_earlier_release_does_not_block_updates(manager: Api) -> None:
    await create(manager, "web", Web=[{**SHOP, "Also": [WWW]}])
    service = stored(manager, await create(manager, "other"))
    await manager.store.commit([PutObject(replace(service, spec=replace(service.spec, web=[WebRoute(host=WWW)])))])
    status, _ = await update(manager, service.id, make_service_spec("other", Web=[{"Host": WWW}], Labels={"a": "b"}))
    assert status == 200


async def test_deploy_and_stack_rollback_move_a_hostname_between_services(manager: Api) -> None:
    route = {"x-shoal": {"web": WWW}}
    await manager.post(f"{STACKS}/shop", deploy_request(project(a=route, b={})))
    assert (await manager.expect_error("POST", f"{STACKS}/shop", deploy_request(project(b=route, a=route))))[0] == 400
    await manager.post(f"{STACKS}/shop", deploy_request(project(a={}, b=route)))
    await manager.post(f"{STACKS}/shop/rollback", None)
    assert [route["Service"] for route in await manager.get(WEB)] == ["shop_a"]


@pytest.mark.parametrize("route", [{"Host": "web.shop.internal"}, {"Host": "web.localhost", "Also": [WWW]}])
async def test_proxy_keeps_port_80_for_any_hostname_outside_localhost(manager: Api, route: dict[str, Any]) -> None:
    await create(manager, "web", Web=[route])
    spec = make_service_spec("late", EndpointSpec={"Ports": [{"TargetPort": 80, "PublishedPort": 80}]})
    _, text = await manager.expect_error("POST", "/services/create", spec)
    assert text.startswith("port '80/tcp' is already in use by the proxy")


async def add_deploy_user(manager: Api, name: str, *hostnames: str) -> None:
    spec = UserSpec(name=name, role="deploy", stacks=["shop"], web=[*hostnames])
    await manager.store.commit([PutObject(User(id=name, spec=spec))])


async def test_enabling_traefik_labels_requires_a_grant_for_a_deploy_users_stack(manager: Api) -> None:
    await add_deploy_user(manager, "alice", "*.shop.example.com")
    await create(manager, "shop_web", Labels={STACK_LABEL: "shop", **traefik_labels(WWW)})
    _, text = await manager.expect_error("POST", f"{WEB}/settings", {"Labels": "traefik"})
    assert text.endswith(f"run `shoal user update alice --web '*.shop.example.com' --web {WWW}`")
    await add_deploy_user(manager, "bob", WWW)
    assert await manager.call("POST", f"{WEB}/settings", {"Labels": "traefik"}) == (204, None)
    assert [route["Address"] for route in await manager.get(WEB)] == [WWW]


async def test_rollback_requires_a_grant_for_labels_that_were_enabled_since(manager: Api) -> None:
    await add_deploy_user(manager, "alice")
    id = await create(manager, "shop_web", Labels={STACK_LABEL: "shop", **traefik_labels(WWW)})
    await update(manager, id, make_service_spec("shop_web", Labels={STACK_LABEL: "shop"}))
    assert await manager.call("POST", f"{WEB}/settings", {"Labels": "traefik"}) == (204, None)
    with pytest.raises(Forbidden, match=f"allowed to use the hostname {WWW}"):
        roll_back_service(manager.store.view(), stored(manager, id), UpdateFailure("update rolled back"))


async def test_last_grant_of_a_hostname_in_use_cannot_be_revoked(manager: Api) -> None:
    await add_deploy_user(manager, "alice", "*.example.com")
    await add_deploy_user(manager, "bob", WWW)
    id = await create(manager, "shop_web", Labels={STACK_LABEL: "shop"}, Web=[{"Host": WWW}])
    assert await manager.call("POST", f"{USERS}/bob/update", {"Web": [""]}) == (204, None)
    status, text = await manager.expect_error("POST", f"{USERS}/alice/update", {"Web": ["blog.example.com"]})
    assert status == 409
    assert text.startswith(f"cannot revoke the hostname {WWW} from user alice: service shop_web uses it")
    await update(manager, id, make_service_spec("shop_web", Labels={STACK_LABEL: "shop"}))
    assert await manager.call("POST", f"{USERS}/alice/update", {"Web": ["blog.example.com"]}) == (204, None)


async def test_job_run_without_arguments_is_admitted(manager: Api) -> None:
    job = stored(manager, await create(manager, "job", Mode={"ReplicatedJob": {}}))
    template = replace(job.spec.task_template, networks=[NetworkAttachmentConfig(target="deleted")])
    with pytest.raises(NotFound, match="network deleted not found"):
        admit_job_run(manager.store.view(), replace(job, spec=replace(job.spec, task_template=template)), None)


async def test_autoscaling_range_is_checked_like_a_replica_count(manager: Api) -> None:
    await manager.post("/networks/create", {"Name": "net", "Driver": "overlay"})
    template = {"ContainerSpec": {"Image": "x"}, "Networks": [{"Target": "net", "MacAddress": "02:00:00:00:00:01"}]}
    static = make_service_spec(TaskTemplate=template, Autoscale={"Min": 1, "Max": 2, "CPU": 50})
    assert "set the autoscaling max to 1" in (await manager.expect_error("POST", "/services/create", static))[1]
    large = make_service_spec(Autoscale={"Min": 1, "Max": 10**6, "CPU": 50})
    assert "requests 1000000 tasks" in (await manager.expect_error("POST", "/services/create", large))[1]


@pytest.mark.parametrize(
    ("repository", "is_rejected"), [("shop-web", True), ("elsewhere", False), ("docker.io/library/nginx", False)]
)
async def test_rollback_to_an_image_deleted_from_the_registry(manager: Api, repository: str, is_rejected: bool) -> None:
    digests = [f"sha256:{digit * 64}" for digit in "12"]
    manifests = [
        RegistryManifest(
            id=repository_object_id(name, digest), repository=name, digest=digest, content="", size=1, media_type=""
        )
        for name in ("shop-web", "docker.io/library/nginx")
        for digest in digests
    ]
    await manager.store.commit([*map(PutObject, manifests)])
    for digest in digests:
        image = f"localhost:5000/{repository}@{digest}"
        await manager.post(f"{STACKS}/shop", deploy_request(project(web={"image": image})))
    await manager.store.commit([*map(DeleteObject, manager.store.view().find(RegistryManifest, "digest", digests[0]))])
    await manager.settle()
    status, body = await manager.call("POST", f"{STACKS}/shop/rollback")
    assert (status, "was deleted from the registry" in str(body)) == ((400, True) if is_rejected else (200, False))
    if is_rejected:
        (service,) = manager.store.view().all(Service)
        await assert_rollback_rejected(manager, service.id, "image localhost:5000/shop-web@")
