"""Tests the limits of a followed stack's commits, and how a follow from an earlier release loses the admin role."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.auth.caller import ADMIN, DEPLOY
from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Node, NodeSpec, Service, User, UserSpec
from common.model.node import EngineDescription, NodeDescription
from common.previews import PREVIEW_GROUPS_PATH
from common.version import NODE_VERSION, VERSION
from manager.findings.stacks import stack_findings
from manager.state.images.cluster_credentials import credentials_for_service
from manager.store.base import PutObject
from tests.harness.api_requests import forwarded_headers
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.deploys import deploy
from tests.unit.manager.api.followed import ALICE, PATH, URL, FakeRepository, GitOpsHarness, enable_sync

COMMAND = f"shoal stack follow --admin -p shop {URL}"
BANK = {
    "services": {
        "db": {
            "image": "db:1",
            "container_name": "ledger",
            "volumes": ["data:/data"],
            "networks": ["default", "edge"],
            "x-shoal": {"web": ["bank.example.com:80", "*.bank.example:80", "part.example.org:80/app"]},
        }
    },
    "volumes": {"data": {"name": "accounts"}},
    "networks": {"default": {}, "edge": {"external": True}},
}


class Follow:
    def __init__(self, manager: Api) -> None:
        self.manager = manager
        self.repository = FakeRepository(manager)
        self.leader = GitOpsHarness(manager, self.repository)
        self._commits = 0

    async def push(self, sections: dict[str, Any] | None = None, **settings: Any) -> str:
        """Return the commit's error."""
        self._commits += 1
        self.repository.commit = f"{self._commits:040x}"
        self.repository.web = {"image": f"registry.example/web:{self._commits}", **settings}
        self.repository.sections = sections or {}
        await self.leader.poll(600)
        return self.leader.stack.latest_build.error

    async def make_older(self) -> None:
        stack = self.leader.stack
        await self.manager.store.commit([PutObject(replace(stack, follow=replace(stack.follow, role="")))])

    async def role(self) -> str:
        return (await self.manager.get(PATH))["CommitRole"]["Role"]

    @property
    def web(self) -> Service:
        (service,) = self.manager.store.view().find(Service, "name", "shop_web")
        return service


@pytest.fixture
async def follow(manager: Api) -> Follow:
    await manager.post("/networks/create", {"Name": "edge", "Driver": "overlay", "Labels": {"shoal.shared": ""}})
    await manager.post("/secrets/create", {"Name": "git-token", "Data": "aHVzaA=="})
    await manager.post("/shoal/v1/cluster/stacks/bank", {"Project": BANK})
    await enable_sync(manager)
    return Follow(manager)


async def add_manager(manager: Api, version: str, volumes: list[str]) -> None:
    description = NodeDescription(
        engine=EngineDescription(engine_version=NODE_VERSION.replace(VERSION, version)), volumes=volumes
    )
    node = manager.store.view().get(Node, "other") or Node(id="other", spec=NodeSpec(role="manager"))
    await manager.store.commit([PutObject(replace(node, description=description))])


def route(address: Any) -> dict[str, Any]:
    return {"x-shoal": {"web": address}}


async def test_commit_can_take_free_names(follow: Follow) -> None:
    sections = {
        "volumes": {"data": {"name": "orders"}},
        "networks": {"inner": {"name": "inner"}, "edge": {"external": True}},
    }
    settings = {"container_name": "storefront", "volumes": ["data:/data"], "ports": ["8080:80"]}
    networks = {"inner": {}, "edge": {"aliases": ["cart", "db"]}}
    for _ in range(2):
        assert await follow.push(sections, **settings, networks=networks, **route("shop.example.com:80")) == ""

    (edge,) = (each for each in follow.web.spec.task_template.networks if "cart" in each.aliases)
    assert {*edge.aliases} == {"cart", "web"}
    assert edge.stack_aliases == ["db"]
    assert not follow.leader.stack.unapproved_user


@pytest.mark.parametrize(
    ("sections", "settings", "need"),
    [
        ({}, route("bank.example.com:80/login"), "another stack serves bank.example.com"),
        ({}, route("www.bank.example:80"), "another stack serves *.bank.example"),
        ({}, route("*.example.org:80"), "another stack serves part.example.org"),
        ({}, route("db.bank.internal:80"), "reserved"),
        ({}, {"container_name": "ledger"}, "container name ledger"),
        ({}, {"container_name": "bank_api"}, "container name bank_api"),
        (
            {"networks": {"edge": {"external": True}}},
            {"container_name": "db", "networks": ["edge"]},
            "container name db",
        ),
        ({"volumes": {"v": {"name": "accounts"}}}, {"volumes": ["v:/v"]}, "volume accounts"),
        ({"volumes": {"v": {"name": "bank_future"}}}, {"volumes": ["v:/v"]}, "volume bank_future"),
        ({"volumes": {"v": {"name": "leftover"}}}, {"volumes": ["v:/v"]}, "volume leftover"),
        ({"networks": {"n": {"name": "bank_default"}}}, {"networks": ["n"]}, "network bank_default"),
        ({"networks": {"n": {"name": "shoal-builds"}}}, {"networks": ["n"]}, "reserved for builds"),
        ({"secrets": {"git-token": {"external": True}}}, {"secrets": ["git-token"]}, "secret git-token"),
    ],
)
async def test_commit_cannot_take_what_others_have(follow: Follow, sections: dict, settings: dict, need: str) -> None:
    await add_manager(follow.manager, "0.9.0", ["leftover"])
    assert need in await follow.push(sections, **settings)
    assert not follow.leader.stack.revisions


async def test_commit_cannot_take_the_generated_name_of_another_stacks_container(follow: Follow) -> None:
    await deploy(follow.manager, {"db": {"deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}}}}, "blog")
    assert "container name blog-db-1" in await follow.push(container_name="blog-db-1")
    assert await follow.push(container_name="blog-cache-1") == ""


async def test_commit_cannot_newly_serve_the_login_of_another_stack(follow: Follow) -> None:
    assert await follow.push(**route("auth.example.com:80")) == ""
    routes = [
        {"address": f"{login}.blog.example:80", "forward_auth": f"https://{login}.example.com/verify"}
        for login in ("auth", "sso")
    ]
    await deploy(follow.manager, {"web": route(routes)}, "blog")

    assert "logins" in await follow.push(**route("sso.example.com:80/verify"))
    assert await follow.push(**route(["auth.example.com:80", "auth.example.com:81/api"])) == ""


async def test_commit_cannot_newly_pass_through_the_https_of_another_stacks_http_site(follow: Follow) -> None:
    held = {"address": "*.old.example:443", "tls": "passthrough"}
    new = {"address": "*.new.example:443", "tls": "passthrough"}
    assert await follow.push(**route([held, "*.new.example:80"])) == ""
    sites = ["http://blog.old.example:80", "http://blog.new.example:80", "blog.secure.example:80"]
    await deploy(follow.manager, {"web": route(sites)}, "blog")

    assert "HTTPS requests for another stack's hostname" in await follow.push(**route([held, new]))
    secure = {"address": "*.secure.example:443", "tls": "passthrough"}
    assert await follow.push(**route([held, secure, "*.new.example:80/app"])) == ""


async def test_commits_and_previews_of_the_same_project_leave_each_other_alone(follow: Follow) -> None:
    manager = follow.manager
    await manager.post(f"{PREVIEW_GROUPS_PATH}/shop-pr", {"Domain": "pr.example.net", "Networks": ["edge"]})
    sections = {"networks": {"edge": {"external": True}}}
    networks = {"edge": {"aliases": ["cart"]}}
    web = {"image": "web:1", "networks": networks, **route("1.pr.example.net:80")}
    await manager.post(f"{PATH}-pr-1", {"Project": {**sections, "services": {"web": web}}})

    assert await follow.push(sections, networks=networks, **route("pr.example.net:80")) == ""
    assert "cart" in follow.web.spec.task_template.networks[0].aliases
    for hostname in ("1.pr.example.net:80/login", "api-2.pr.example.net:80", "*.pr.example.net:80"):
        assert "is not allowed to use the hostname" in await follow.push(**route(hostname))
    assert "volume shop-pr-2_data" in await follow.push(
        {"volumes": {"v": {"name": "shop-pr-2_data"}}}, volumes=["v:/v"]
    )
    (preview,) = manager.store.view().find(Service, "stack", "shop-pr-1")
    assert not preview.spec.from_commit


async def test_refused_commit_lists_all_needs_and_alerts_with_the_command(follow: Follow) -> None:
    await follow.push()
    before = follow.web
    sections = {"services": {"agent": {"image": "agent:1", "cap_add": ["SYS_ADMIN"]}}}
    needs = {"privileged": True, "volumes": ["/etc:/host"], **route("bank.example.com:80/login")}
    error = await follow.push(sections, **needs)
    assert all(need in error for need in ("privileged", "mount /etc", "bank.example.com", "CAP_SYS_ADMIN"))
    assert follow.web == before

    (finding,) = stack_findings(follow.manager.store.view(), follow.leader.stack)
    assert f"`{COMMAND}`" in finding.remedy
    assert COMMAND in (await follow.manager.get(f"{PATH}/builds/2"))["Log"]

    assert (await follow.manager.call("POST", f"{PATH}/follow", {"URL": URL, "Role": ADMIN}, forwarded_headers(ALICE)))[
        0
    ] == 403
    await enable_sync(follow.manager, Role=ADMIN)
    assert await follow.push(sections, **needs) == ""
    await follow.push()
    assert await follow.role() == ADMIN


async def test_commit_uses_the_clusters_credentials_until_a_user_changes_its_service(follow: Follow) -> None:
    manager = follow.manager
    await manager.post("/shoal/v1/cluster/accounts", {"Registry": "registry.example", "Username": "a", "Password": "b"})
    await follow.push()
    assert follow.web.spec.confined
    assert credentials_for_service(manager.store.view(), follow.web)

    project = {"services": {"web": {"image": "registry.example/private:1"}}}
    await manager.post(PATH, {"Project": project}, forwarded_headers(ALICE))
    assert not credentials_for_service(manager.store.view(), follow.web)


async def test_older_follow_keeps_the_admin_role_until_a_commit_passes_without_it(follow: Follow) -> None:
    await follow.make_older()
    assert await follow.push(privileged=True) == ""
    follow.repository.commit = "f" * 40  # a commit that changes nothing still needs the role
    await follow.leader.poll(600)
    await enable_sync(follow.manager, Every=10**9)
    assert await follow.role() == ADMIN

    assert await follow.push() == ""
    assert await follow.role() == DEPLOY
    assert follow.repository.builds[-1].verifies_builds
    assert not follow.web.updated_by, "an automatic rollback must be able to restore the privileged version"
    assert "privileged" in await follow.push(privileged=True)


async def test_failed_build_takes_no_role_away(follow: Follow) -> None:
    await follow.make_older()
    follow.repository.build_error = "exit code 1"
    assert await follow.push() == "exit code 1"
    assert await follow.role() == ADMIN


async def test_commits_are_confined_only_once_all_managers_enforce_it(follow: Follow) -> None:
    manager = follow.manager
    await follow.make_older()
    await add_manager(manager, "0.8.0", [])
    await follow.push()
    await enable_sync(manager, Every=10**9)
    assert [build.caller.role for build in follow.repository.builds] == [ADMIN]

    _, message = await manager.expect_error("POST", "/shoal/v1/cluster/stacks/blog/follow", {"URL": URL})
    assert "needs Shoal 0.9.0 on all managers" in message

    await add_manager(manager, "0.9.0", [])
    await follow.push()
    assert await follow.role() == DEPLOY


async def test_admin_role_is_kept_only_for_its_repository_and_replaces_a_user(follow: Follow) -> None:
    manager = follow.manager
    await manager.store.commit([PutObject(User(id="ci", spec=UserSpec(name="ci", role=DEPLOY, stacks=["shop"])))])
    steps = [
        ({"Role": ADMIN}, ADMIN),
        ({"Branch": "next"}, ADMIN),
        ({"Role": ADMIN, "User": "ci"}, DEPLOY),  # as a client of 0.8.0 sends --user
        ({"Role": ADMIN}, ADMIN),
        ({"URL": "https://git.example/fork.git"}, DEPLOY),
    ]
    for settings, role in steps:
        await enable_sync(manager, **settings)
        assert await follow.role() == role, settings
    assert (await manager.call("POST", f"{PATH}/follow", {"URL": URL, "Role": "root"}))[0] == 400
