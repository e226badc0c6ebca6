"""Tests cluster-wide registry credentials: encryption, distribution to nodes, renewal and failure reporting."""

from collections.abc import Mapping
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from common.api.parse import encode_base64_json_header, parse_base64_json_header
from common.auth import caller
from common.auth.caller import Caller
from common.errors import ShoalError, Unauthorized, Unavailable
from common.model import ClusterCredentials, Service, Task, TaskState
from common.protocol.registry_credentials_api import REGISTRY_CREDENTIALS_PATH
from common.protocol.wire import Assignments
from common.text.image_reference import parse_reference
from manager.api.status.events import events_for_store_change
from manager.context import Context
from manager.controllers.members import StandaloneConsensusGroup
from manager.controllers.registry_credentials.endpoints import PATH
from manager.controllers.registry_credentials.refresher import HELPER_REFRESH_INTERVAL, RegistryCredentialRefresher
from manager.dispatcher.dispatcher import Dispatcher
from manager.dispatcher.registry_auth import has_registry_credentials, unseal_service_credentials
from manager.findings.finding import Kind
from manager.store.base import ObjectChange, PutObject
from tests.harness.api_requests import deploy_request, deploy_stack, project
from tests.harness.controllers import SteppedController
from tests.harness.findings import list_alerts, list_findings
from tests.unit.manager.api.api import NODE, POOLS, Api
from tests.unit.manager.api.images.test_service_credentials import app_service_spec, encode_auth_header
from worker.agent.images.images import select_pull_credentials

REGISTRY_HOST = "registry.example.com"
CREDENTIALS = {"Registry": f"https://{REGISTRY_HOST}/v2/", "Username": "robot", "Password": "hush"}


async def create_service(
    manager: Api, name: str = "app", headers: dict[str, str] | None = None, **fields: Any
) -> Service:
    labels = {"com.docker.stack.namespace": name.partition("_")[0]} if "_" in name else {}
    created = await manager.post(
        "/services/create", app_service_spec(**fields) | {"Name": name, "Labels": labels}, headers=headers
    )
    service = manager.store.view().get(Service, created["ID"])
    assert service is not None
    return service


def pull_passwords(manager: Api, service: Service, image: str = f"{REGISTRY_HOST}/app:1") -> list[str]:
    """Return the passwords that a node tries, in order, to pull the service's image."""
    credentials = unseal_service_credentials(manager.store.view(), service, manager.vault.unseal)
    assert (credentials is not None) is has_registry_credentials(manager.store.view(), service)
    assignments = Assignments(accounts={service.id: credentials} if credentials else {})
    candidates = select_pull_credentials(Task(id="t", service_id=service.id), assignments, parse_reference(image))
    return [*dict.fromkeys(credentials.password for credentials in candidates)]


async def test_credentials_are_sent_only_for_services_using_the_registry(manager: Api) -> None:
    assert await manager.post(PATH, CREDENTIALS) == {
        "ID": next(iter(manager.store.view().all(ClusterCredentials))).id,
        "Registry": REGISTRY_HOST,
    }
    assert pull_passwords(manager, await create_service(manager)) == ["hush"]
    other = await create_service(manager, "other", image="elsewhere.example.com/app:1")
    assert (pull_passwords(manager, other), has_registry_credentials(manager.store.view(), other)) == ([], False)
    with_auth = await create_service(manager, "own", headers={"X-Registry-Auth": encode_auth_header("mine")})
    assert pull_passwords(manager, with_auth) == ["mine", "hush"], "the service's own credentials must be tried first"
    assert pull_passwords(manager, with_auth, "elsewhere.example.com/app:1") == []


async def test_update_that_only_adds_credentials_ends_the_restart_backoff(manager: Api) -> None:
    service = await create_service(manager)
    await manager.settle()
    [task] = manager.store.view().all(Task)
    held = replace(task, desired_state=TaskState.PENDING, consecutive_restarts=20)
    await manager.store.commit([PutObject(held)])

    path = f"/services/{service.id}"
    headers = {"X-Registry-Auth": encode_auth_header("mine")}
    await manager.post(f"{path}/update", (await manager.get(path))["Spec"], headers, version=str(service.version.index))

    assert [task.consecutive_restarts for task in manager.store.view().all(Task)] == [0]


async def test_password_is_never_returned_and_can_be_replaced(manager: Api) -> None:
    await manager.post(PATH, CREDENTIALS)
    await manager.post(PATH, CREDENTIALS | {"Password": "newer"})
    (stored,) = manager.store.view().all(ClusterCredentials)
    (listed,) = await manager.get(PATH)
    assert "hush" not in str(stored)
    assert "newer" not in str((stored, listed))
    assert (listed["Spec"]["Name"], listed["Spec"]["Username"], listed["Trouble"]) == (REGISTRY_HOST, "robot", "")
    assert pull_passwords(manager, await create_service(manager)) == ["newer"]
    assert await manager.call("DELETE", f"{PATH}/{REGISTRY_HOST}") == (204, None)
    status, message = await manager.expect_error("DELETE", f"{PATH}/{REGISTRY_HOST}")
    assert (status, f"the cluster has no credentials for {REGISTRY_HOST}" in message) == (404, True)


@pytest.mark.parametrize(
    ("overrides", "status", "expected"),
    [
        ({"Password": "wrong"}, 401, "name or password"),
        ({"Registry": "two words"}, 400, "invalid registry 'two words'"),
        ({"Helper": "cloud"}, 400, "a credential helper cannot be combined with a username or password"),
        ({"Env": ["A=1"]}, 400, "environment variables require a credential helper"),
        ({"Username": "", "Password": "", "Helper": "../sh"}, 400, "invalid credential helper '../sh'"),
        ({"Username": "", "Password": "", "Helper": "of-nobody"}, 404, "docker-credential-of-nobody not found"),
    ],
)
async def test_invalid_credentials_are_rejected(
    manager: Api, overrides: dict[str, Any], status: int, expected: str
) -> None:
    actual_status, message = await manager.expect_error("POST", PATH, CREDENTIALS | overrides)
    assert (actual_status, expected in message) == (status, True), message
    assert not manager.store.view().count(ClusterCredentials)


async def test_deploy_users_get_credentials_only_if_shared(manager: Api) -> None:
    caller.set_caller(Caller("alice", "deploy", ("shop",)))
    alice = caller.caller_headers()
    caller.set_caller(caller.DAEMON)
    for shared in (False, True):
        await manager.post(PATH, CREDENTIALS | {"Shared": shared})
        created = await create_service(manager, f"shop_{shared}", alice)
        assert pull_passwords(manager, created) == ["hush"] * shared
        status, registries = await manager.call("GET", REGISTRY_CREDENTIALS_PATH, headers=alice)
        assert (status, [*registries]) == (200, [REGISTRY_HOST] * shared)


class FakeCloudRegistry:
    """Fakes a credential helper with rotating passwords, a registry that can reject logins, and the clock."""

    def __init__(self, manager: Api) -> None:
        self.password, self.error = "one", ""
        self.login_error: Exception | None = None
        self.attempted_passwords: list[str] = []
        context = Context(
            manager.store, Dispatcher(manager.store), manager.vault, StandaloneConsensusGroup(NODE), NODE, POOLS
        )
        refresher = RegistryCredentialRefresher(context, self.log_in, self.run_helper)
        self.advance_clock = SteppedController(manager.store, refresher).advance

    async def run_helper(self, helper: str, registry: str, environment: Mapping[str, str]) -> str:
        assert (helper, registry, environment) == ("cloud", REGISTRY_HOST, {"KEY": "hush"})
        if self.error:
            raise ShoalError(self.error)
        return encode_base64_json_header({"username": "cloud", "password": self.password, "serveraddress": registry})

    async def log_in(self, header: str) -> str:
        self.attempted_passwords.append(parse_base64_json_header(header, dict[str, str])["password"])
        if self.login_error:
            raise self.login_error
        return ""


async def test_leader_renews_credentials_and_reports_failures(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    cloud = FakeCloudRegistry(manager)
    monkeypatch.setattr(
        "manager.controllers.registry_credentials.credential_helper.run_credential_helper", cloud.run_helper
    )
    await manager.post(PATH, {"Registry": REGISTRY_HOST, "Helper": "cloud", "Env": ["KEY=hush"]})
    app = await create_service(manager)

    async def state_after(seconds: float) -> tuple[list[str], str]:
        await cloud.advance_clock(seconds)
        findings = list_findings(manager.store.view(), Kind.REGISTRY_CREDENTIALS)
        return pull_passwords(manager, app), findings[0].text if findings else ""

    assert await state_after(0) == (["one"], "")
    before = manager.store.view().revision
    assert (await state_after(HELPER_REFRESH_INTERVAL), manager.store.view().revision) == ((["one"], ""), before), (
        "unchanged credentials must cause no write"
    )
    cloud.password = "two"
    assert await state_after(HELPER_REFRESH_INTERVAL - 1) == (["one"], "")
    assert await state_after(1) == (["two"], "")
    cloud.login_error = Unauthorized("login failed: incorrect username or password")
    assert (await state_after(HELPER_REFRESH_INTERVAL))[1].endswith(
        f"login failed: incorrect username or password (node {NODE})"
    )
    assert "UTC (last success: 20" in (await state_after(0))[1]
    cloud.login_error = Unavailable("registry is unreachable")
    assert "incorrect username or password" in (await state_after(HELPER_REFRESH_INTERVAL))[1], (
        "an unreachable registry must not change the status of the credentials"
    )
    cloud.login_error = None
    assert await state_after(HELPER_REFRESH_INTERVAL) == (["two"], "")
    cloud.error = "docker-credential-cloud failed: no role"
    assert "no role" in (await state_after(HELPER_REFRESH_INTERVAL))[1]
    assert "accounts" in {alert.topic for alert in list_alerts(manager.store.view())}
    assert cloud.attempted_passwords == ["one", "one", "two", "two", "two", "two"]
    assert b"hush" not in msgspec.msgpack.encode([*manager.store.view().all(ClusterCredentials)])


async def test_credential_status_appears_in_plans_services_and_events(manager: Api) -> None:
    async def credentials_in_plan() -> list[str]:
        step = (
            await deploy_stack(
                manager, deploy_request(project(app={"image": f"{REGISTRY_HOST}/app:1"})), **{"dry-run": "1"}
            )
        )["services.app"]
        return [field["New"] for field in step["Shown"] if field["Name"] == "registry account"]

    assert await credentials_in_plan() == []
    await manager.post(PATH, CREDENTIALS)
    assert await credentials_in_plan() == [f"cluster credentials for {REGISTRY_HOST}"]
    (good,) = manager.store.view().all(ClusterCredentials)
    bad = replace(good, error="helper error")
    await manager.store.commit([PutObject(bad)])
    app = await create_service(manager)
    failing_status = f"cluster credentials for {REGISTRY_HOST} (failing: run `shoal registry credentials` for details)"
    assert (
        await credentials_in_plan()
        == [(await manager.get(f"/services/{app.id}", explain="1"))["RegistryAccount"]]
        == [failing_status]
    )
    (event,) = events_for_store_change(ObjectChange(good, bad))
    assert event["Type"] == "registry"
    assert event["Actor"]["Attributes"] == {"name": REGISTRY_HOST, "state.old": "ok", "state.new": "failing"}
    assert [*events_for_store_change(ObjectChange(good, replace(good, sealed=b"renewed")))] == []


async def test_creation_does_not_replace_credentials(manager: Api) -> None:
    await manager.post(f"{PATH}?create=1", CREDENTIALS)
    status, _ = await manager.expect_error("POST", f"{PATH}?create=1", CREDENTIALS | {"Username": "other"})
    assert status == 409
    assert [each["Spec"]["Username"] for each in await manager.get(PATH)] == ["robot"]
