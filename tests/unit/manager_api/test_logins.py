"""The cluster's accounts for registries: sealed, given to the nodes that need them, renewed, and told of when they fail."""

from collections.abc import Mapping
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from common import caller
from common.caller import Caller
from common.errors import ShoalError, Unauthorized, Unavailable
from common.logins import HEADERS
from common.model import RegistryAccount, Service, Task
from common.parse import packed_header, parse_header
from common.reference import parse_reference
from common.wire import Assignments
from manager.api.cluster_checks import Known, accounts
from manager.api.context import Context
from manager.api.events import described
from manager.dispatcher.accounts import has_one, told
from manager.dispatcher.dispatcher import Dispatcher
from manager.logins.endpoints import PATH
from manager.logins.keeper import HELPER, Keeper
from manager.members import Alone
from manager.notices.judged import of_cluster
from manager.store.base import Changed, Put
from tests.unit.manager_api.api import NODE, POOLS, Api
from tests.unit.manager_api.test_accounts import packed, spec
from tests.unit.manager_api.test_stacks import body, project, up
from worker.session.images import accounts_for

PLACE = "registry.example.com"
ACCOUNT = {"Registry": f"https://{PLACE}/v2/", "Username": "robot", "Password": "hush"}


async def service(manager: Api, name: str = "app", headers: dict[str, str] | None = None, **fields: Any) -> Service:
    labels = {"com.docker.stack.namespace": name.partition("_")[0]} if "_" in name else {}
    made = await manager.post("/services/create", spec(**fields) | {"Name": name, "Labels": labels}, headers=headers)
    found = manager.store.view().get(Service, made["ID"])
    assert found is not None
    return found


def passwords(manager: Api, service: Service, image: str = f"{PLACE}/app:1") -> list[str]:
    """By which a node tries to pull the image for the service, in turn."""
    account = told(manager.store.view(), service, manager.vault.unseal)
    assert (account is not None) is has_one(manager.store.view(), service)
    given = Assignments(accounts={service.id: account} if account else {})
    found = accounts_for(Task(id="t", service_id=service.id), given, parse_reference(image))
    return [*dict.fromkeys(account.password for account in found)]


async def test_it_is_for_the_nodes_that_run_services_of_its_registry(manager: Api) -> None:
    assert await manager.post(PATH, ACCOUNT) == {
        "ID": next(iter(manager.store.view().all(RegistryAccount))).id,
        "Registry": PLACE,
    }
    assert passwords(manager, await service(manager)) == ["hush"]
    other = await service(manager, "other", image="elsewhere.example.com/app:1")
    assert (passwords(manager, other), has_one(manager.store.view(), other)) == ([], False)
    own = await service(manager, "own", headers={"X-Registry-Auth": packed("mine")})
    assert passwords(manager, own) == ["mine", "hush"], "its own goes first"
    assert passwords(manager, own, "elsewhere.example.com/app:1") == []


async def test_it_is_never_shown_and_replaced_by_the_next_one(manager: Api) -> None:
    await manager.post(PATH, ACCOUNT)
    await manager.post(PATH, ACCOUNT | {"Password": "newer"})
    (stored,) = manager.store.view().all(RegistryAccount)
    (shown,) = await manager.get(PATH)
    assert "hush" not in str(stored)
    assert "newer" not in str((stored, shown))
    assert (shown["Spec"]["Name"], shown["Spec"]["Username"], shown["Trouble"]) == (PLACE, "robot", "")
    assert passwords(manager, await service(manager)) == ["newer"]
    assert await manager.call("DELETE", f"{PATH}/{PLACE}") == (204, None)
    status, said = await manager.refused("DELETE", f"{PATH}/{PLACE}")
    assert (status, f"the cluster has no account for {PLACE}" in said) == (404, True)


@pytest.mark.parametrize(
    ("wish", "status", "sentence"),
    [
        ({"Password": "wrong"}, 401, "the registry refused the user name or password"),
        ({"Registry": "two words"}, 400, "invalid registry 'two words'"),
        ({"Helper": "cloud"}, 400, "a helper tells the user name and the password"),
        ({"Env": ["A=1"]}, 400, "variables are for a helper"),
        ({"Username": "", "Password": "", "Helper": "../sh"}, 400, "invalid helper '../sh'"),
        ({"Username": "", "Password": "", "Helper": "of-nobody"}, 404, "docker-credential-of-nobody is not there"),
    ],
)
async def test_what_cannot_work_is_refused(manager: Api, wish: dict[str, Any], status: int, sentence: str) -> None:
    refused, said = await manager.refused("POST", PATH, ACCOUNT | wish)
    assert (refused, sentence in said) == (status, True), said
    assert not manager.store.view().count(RegistryAccount)


async def test_users_of_stacks_have_it_where_an_admin_shares_it(manager: Api) -> None:
    caller.enter(Caller("alice", "deploy", ("shop",)))
    alice = caller.headers()
    caller.enter(caller.DAEMON)
    for shared in (False, True):
        await manager.post(PATH, ACCOUNT | {"Shared": shared})
        made = await service(manager, f"shop_{shared}", alice)
        assert passwords(manager, made) == ["hush"] * shared
        status, known = await manager.call("GET", HEADERS, headers=alice)
        assert (status, [*known]) == (200, [PLACE] * shared)


class Cloud:
    """A helper with passwords that expire, a registry that takes the present one, and the clock."""

    def __init__(self, manager: Api) -> None:
        self.now, self.password, self.error = 0.0, "one", ""
        self.refuses: Exception | None = None
        self.tried: list[str] = []
        context = Context(manager.store, Dispatcher(manager.store), manager.vault, Alone(NODE), NODE, POOLS)
        self.keeper = Keeper(context, self.log_in, self.ask, lambda: self.now)

    async def ask(self, helper: str, registry: str, environment: Mapping[str, str]) -> str:
        assert (helper, registry, environment) == ("cloud", PLACE, {"KEY": "hush"})
        if self.error:
            raise ShoalError(self.error)
        return packed_header({"username": "cloud", "password": self.password, "serveraddress": registry})

    async def log_in(self, header: str) -> str:
        self.tried.append(parse_header(header, dict[str, str])["password"])
        if self.refuses:
            raise self.refuses
        return ""

    async def pass_time(self, seconds: float) -> None:
        self.now += seconds
        for account in self.keeper.due():
            await self.keeper.look(account)


async def test_the_leader_renews_it_and_tells_why_it_fails(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    cloud = Cloud(manager)
    monkeypatch.setattr("manager.logins.helper.ask", cloud.ask)
    await manager.post(PATH, {"Registry": PLACE, "Helper": "cloud", "Env": ["KEY=hush"]})
    app = await service(manager)

    async def after(seconds: float) -> tuple[list[str], str]:
        await cloud.pass_time(seconds)
        found = [*accounts(Known(manager.store.view()))]
        return passwords(manager, app), found[0].text if found else ""

    assert await after(0) == (["one"], "")
    before = manager.store.view().revision
    assert (await after(HELPER), manager.store.view().revision) == ((["one"], ""), before), "nothing is written"
    cloud.password = "two"
    assert await after(HELPER - 1) == (["one"], "")
    assert await after(1) == (["two"], "")
    cloud.refuses = Unauthorized("the registry refused the user name or password")
    assert (await after(HELPER))[1].endswith(f"the registry refused the user name or password (node {NODE})")
    cloud.refuses = Unavailable("registry away")
    assert "refused the user name" in (await after(HELPER))[1], "a registry that is away says nothing of the account"
    cloud.refuses = None
    assert await after(HELPER) == (["two"], "")
    cloud.error = "docker-credential-cloud failed: no role"
    assert "no role" in (await after(HELPER))[1]
    assert "accounts" in {fault.topic for fault in of_cluster(manager.store.view(), votes=True)}
    assert cloud.tried == ["one", "one", "two", "two", "two", "two"]
    assert b"hush" not in msgspec.msgpack.encode([*manager.store.view().all(RegistryAccount)])


async def test_plans_services_and_events_tell_of_it(manager: Api) -> None:
    async def planned() -> list[str]:
        step = (await up(manager, body(project(app={"image": f"{PLACE}/app:1"})), **{"dry-run": "1"}))["services.app"]
        return [field["New"] for field in step["Shown"] if field["Name"] == "registry account"]

    assert await planned() == []
    await manager.post(PATH, ACCOUNT)
    assert await planned() == [f"the cluster's for {PLACE}"]
    (good,) = manager.store.view().all(RegistryAccount)
    bad = replace(good, trouble="what a helper said")
    await manager.store.commit([Put(bad)])
    app = await service(manager)
    fails = f"the cluster's for {PLACE} (it fails: `shoal registry accounts` says why)"
    assert await planned() == [(await manager.get(f"/services/{app.id}", explain="1"))["RegistryAccount"]] == [fails]
    (event,) = described(Changed(good, bad))
    assert event["Type"] == "registry"
    assert event["Actor"]["Attributes"] == {"name": PLACE, "state.old": "ok", "state.new": "failing"}
    assert [*described(Changed(good, replace(good, sealed=b"renewed")))] == []
