"""Tests GitOps sync: how the leader polls a repository, deploys each commit once and reports failures."""

import asyncio
import base64
import json
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from common.auth.caller import DEPLOY, VIEW, Caller
from common.errors import Unavailable
from common.model import Service, Stack, StackVariables, User, UserSpec
from common.protocol.gitops_api import (
    CHANGED_HOST_KEY_ADVICE,
)
from manager.context import Context
from manager.controllers.members import StandaloneConsensusGroup
from manager.controllers.notifications.active_alerts import AlertTracker
from manager.controllers.notifications.alert_rules import alert_resolution_message
from manager.controllers.runner import run_controllers
from manager.dispatcher.dispatcher import Dispatcher
from manager.findings.finding import Kind
from manager.findings.stacks import stack_findings
from manager.stacks.gitops.build_log import MAX_COMPRESSED_SIZE
from manager.stacks.gitops.builds import with_build
from manager.store.base import DeleteObject, PutObject
from tests.harness.api_requests import forwarded_headers
from tests.harness.findings import list_alerts
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually
from tests.unit.manager.api.api import NODE, POOLS, Api
from tests.unit.manager.api.followed import (
    ALICE,
    PATH,
    URL,
    USER_CHANGES,
    FakeRepository,
    GitOpsHarness,
    enable_sync,
    post_as_alice,
)


@pytest.fixture
def repository(manager: Api) -> FakeRepository:
    return FakeRepository(manager)


@pytest.fixture
def leader(manager: Api, repository: FakeRepository) -> GitOpsHarness:
    return GitOpsHarness(manager, repository)


async def test_build_records_the_author_of_its_commit(manager: Api, leader: GitOpsHarness) -> None:
    await enable_sync(manager)
    await leader.poll()
    assert [build.author for build in leader.stack.builds] == ["Anna"]


async def test_each_commit_is_deployed_once(manager: Api, leader: GitOpsHarness, repository: FakeRepository) -> None:
    await enable_sync(manager, Branch="main")
    assert await leader.poll() == 1
    assert leader.image == "web:1"
    before = leader.store.view().revision
    assert (await leader.poll(59), await leader.poll(1)) == (0, 1)
    assert leader.store.view().revision == before, "an unchanged repository must cause no write"
    repository.commit = "2" * 40
    repository.web = {"image": "web:2"}
    await leader.poll(60)
    assert leader.image == "web:2"
    stack = await manager.get(PATH)
    assert [(r["Number"], r["By"], r["Note"]) for r in stack["Revisions"]] == [
        (1, URL, "commit 111111111111"),
        (2, URL, "commit 222222222222"),
    ]
    assert (stack["Commit"], stack["Trouble"]) == ("2" * 40, "")
    assert [request.known_hosts for request in repository.requests] == ["", "key of the host", "key of the host"]
    assert len(repository.builds) == 2


async def test_failing_build_is_reported_once_and_retried_a_limited_number_of_times(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager)
    repository.build_error = "exit code 1"
    await leader.poll()
    await leader.poll(60)
    assert len(repository.builds) == 1, "the retry is not due"
    context = Context(
        manager.store, Dispatcher(manager.store), manager.vault, StandaloneConsensusGroup(NODE), NODE, POOLS
    )
    (alert,) = [each for each in AlertTracker(context).current_alerts().values() if each.stack == "shop"]
    assert alert.text == "stack shop cannot deploy commit 111111111111: exit code 1"

    for _ in range(5):
        await leader.poll_after_backoff()
        assert list_alerts(leader.store.view(), Kind.DEPLOY) == [alert]
    assert len(repository.builds) == 3
    assert not alert_resolution_message(leader.store.view(), alert)

    repository.build_error = ""
    await manager.post(f"{PATH}/sync", None)
    await leader.poll(60)
    assert not list_alerts(leader.store.view(), Kind.DEPLOY)
    assert not alert_resolution_message(leader.store.view(), alert), "its tasks can still fail"
    succeeded = replace(leader.stack.current_revision, status="succeeded")
    await leader.store.commit([PutObject(replace(leader.stack, revisions=[succeeded]))])
    assert alert_resolution_message(leader.store.view(), alert) == "stack shop has deployed commit 111111111111"


async def test_build_that_outlasts_three_leaders_is_not_started_again(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager)
    repository.build_error = "never reported"
    repository.responsive.clear()
    for count in (1, 2, 3):
        async with background_tasks(GitOpsHarness(manager, repository).poll()):
            await eventually(lambda count=count: any(build.image_attempts == count for build in leader.stack.builds))
    await leader.poll()
    assert len(repository.builds) == 3
    assert "leader change" in (await manager.get(PATH))["Trouble"]


async def test_newer_commit_stops_the_running_build(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    repository.responsive.clear()
    async with background_tasks(run_controllers(leader.store, lambda: [leader.poller, leader.builder])):
        await enable_sync(manager)
        await eventually(lambda: len(repository.builds) == 1)
        repository.commit = "2" * 40
        await manager.post(f"{PATH}/sync", None)
        await eventually(lambda: len(repository.builds) == 2)
        repository.responsive.set()
        await eventually(lambda: leader.stack.commit == repository.commit)
    assert [build.status for build in leader.stack.builds] == ["canceled", "deployed"]


async def test_build_with_outdated_variables_starts_again(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager)
    repository.responsive.clear()
    poll = asyncio.create_task(leader.poll())
    await eventually(lambda: bool(repository.builds))
    await manager.call("POST", f"{PATH}/variables", {"Set": {"PASSWORD": "new"}})
    repository.responsive.set()
    await poll
    assert not leader.stack.revisions
    await leader.poll()
    assert leader.image == "web:1"


async def test_user_restricts_commits_and_its_removal_stops_them(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    users = {"ci": (DEPLOY, ["shop"]), "other": (DEPLOY, ["blog"]), "viewer": (VIEW, [])}
    for name, (role, stacks) in users.items():
        await manager.store.commit([PutObject(User(id=name, spec=UserSpec(name=name, role=role, stacks=stacks)))])
    for name, status in (("other", 400), ("viewer", 400), ("missing", 404)):
        assert (await manager.expect_error("POST", f"{PATH}/follow", {"URL": URL, "User": name}))[0] == status

    await enable_sync(manager, User="ci")
    repository.web = {"image": "web:1", "privileged": True}
    await leader.poll()
    assert "privileged" in leader.stack.latest_build.error.lower()
    await manager.store.commit([DeleteObject(manager.store.view().get(User, "ci"))])
    await leader.poll_after_backoff()
    assert "user ci does not exist" in leader.stack.latest_build.error
    assert not leader.stack.revisions


async def test_end_of_the_log_is_kept_for_the_users_of_its_stack(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager)
    repository.log = Random(0).randbytes(500_000).hex() + "the end"
    await leader.poll()
    build = await manager.get(f"{PATH}/builds/1")
    assert "bytes omitted" in build["Log"]
    assert (await manager.get(f"{PATH}/builds/1", offset=str(build["LogSize"] - 7)))["Log"] == "the end"
    assert len(manager.vault.unseal(leader.stack.id, leader.stack.latest_build.log)) <= MAX_COMPRESSED_SIZE
    for user, status in ((Caller("other", DEPLOY, ("blog",)), 404), (Caller("viewer", VIEW), 403)):
        assert (await manager.expect_error("GET", f"{PATH}/builds/1", None, forwarded_headers(user)))[0] == status


async def test_stale_sync_is_dropped_after_another_leader_deployed(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager)
    repository.responsive.clear()
    stale_sync = asyncio.create_task(leader.poll())
    await eventually(lambda: bool(repository.builds))
    await GitOpsHarness(manager, FakeRepository(manager)).poll()
    before = leader.store.view().revision
    repository.responsive.set()
    await stale_sync
    assert leader.store.view().revision == before, "a sync that another leader has already deployed must be dropped"
    assert len((await manager.get(PATH))["Revisions"]) == 1


async def test_failures_are_reported_and_retried_with_backoff(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager)
    repository.error = Unavailable("the host is unreachable")
    assert await leader.poll() == 1
    assert (await manager.get(PATH))["Trouble"] == "the host is unreachable"
    assert [await leader.poll(60) for _ in range(6)] == [0, 1, 0, 0, 0, 1]
    repository.error = None
    repository.web = {"image": "x", "tty": "maybe"}
    await leader.poll(600)
    assert "must be true or false" in (await manager.get(PATH))["Trouble"]
    assert not leader.store.view().count(Service)
    for _ in range(5):
        await leader.poll_after_backoff()
    repository.web = {"image": "web:1"}
    await leader.poll_after_backoff()
    assert (await manager.get(PATH))["Trouble"] == ""
    assert [await leader.poll(59), await leader.poll(1)] == [0, 1]


async def test_unexpected_exception_is_reported_and_new_settings_are_synced_immediately(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    repository.error = KeyError("bug")
    async with background_tasks(run_controllers(leader.store, lambda: [leader.poller, leader.builder])):
        await enable_sync(manager, Every=3600 * 10**9)
        await eventually(lambda: any("KeyError" in stack.sync_error for stack in leader.store.view().all(Stack)))
        repository.error = None
        await enable_sync(manager, Every=3600 * 10**9, Branch="next")
        await eventually(lambda: bool(leader.store.view().count(Service)))


async def test_secret_is_used_to_authenticate_to_the_repository(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    assert (await manager.expect_error("POST", f"{PATH}/follow", {"URL": URL, "Secret": "token"}))[0] == 404
    data = base64.b64encode(b"hush").decode()
    await manager.post("/secrets/create", {"Name": "token", "Data": data})
    await enable_sync(manager, Secret="token")
    await leader.poll()
    assert [request.key for request in repository.requests] == [b"hush"]
    await manager.call("DELETE", "/secrets/token")
    await leader.poll(60)
    assert "secret token does not exist" in (await manager.get(PATH))["Trouble"]


async def test_new_token_does_not_undo_a_manual_deploy(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await manager.post("/secrets/create", {"Name": "token", "Data": base64.b64encode(b"hush").decode()})
    await enable_sync(manager)
    await leader.poll()
    await manager.call("POST", PATH, {"Project": {"services": {"web": {"image": "web:2"}}}})

    await enable_sync(manager, Secret="token")
    await leader.poll(60)
    assert repository.requests[-1].key == b"hush"
    assert leader.image == "web:2"


async def test_disabling_sync_removes_empty_stack_and_keeps_deployed_services(
    manager: Api, leader: GitOpsHarness
) -> None:
    await enable_sync(manager)
    await manager.settle()
    assert leader.store.view().count(Stack) == 1, "the stack must be kept until its first sync"
    assert (await manager.call("DELETE", f"{PATH}/follow"))[0] == 204
    assert leader.store.view().count(Stack) == 0
    await enable_sync(manager)
    await leader.poll()
    assert (await manager.call("DELETE", f"{PATH}/follow"))[0] == 204
    assert await leader.poll(60) == 0
    assert leader.image == "web:1"
    assert await manager.expect_error("DELETE", f"{PATH}/follow") == (404, "stack shop does not follow a repository")


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"URL": "file:///srv/shop"}, "invalid git URL"),
        ({"URL": "--upload-pack=x"}, "invalid git URL"),
        ({"URL": "https://me:hush@git.example/shop"}, "must not contain credentials"),
        ({"URL": "ssh://me:hush@git.example/shop"}, "must not contain credentials"),
        ({"Branch": "a:b"}, "invalid branch 'a:b'"),
        ({"Path": ""}, "invalid path ''"),
        ({"Timeout": 0}, "the build timeout must be at least 1s"),
        ({"Every": 5}, "the polling interval must be at least 1s"),
    ],
)
async def test_invalid_sync_settings_are_rejected(manager: Api, settings: dict[str, Any], expected: str) -> None:
    status, message = await manager.expect_error("POST", f"{PATH}/follow", {"URL": URL, **settings})
    assert (status, expected in message, "hush" in message) == (400, True, False)


async def test_registry_credentials_are_stored_encrypted(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    credentials = {"registry.example": {"username": "me", "password": "hush"}}
    header = base64.urlsafe_b64encode(json.dumps(credentials).encode()).decode()
    status, _ = await manager.call("POST", f"{PATH}/follow", {"URL": URL}, {"X-Registry-Config": header})
    assert status == 204
    await leader.poll()
    assert repository.builds[-1].credentials == header
    (stack,) = leader.store.view().all(Stack)
    assert header.encode() not in stack.credentials != b""
    await enable_sync(manager)
    await leader.poll(60)
    assert repository.builds[-1].credentials == header, "enabling sync again must keep the stored credentials"


async def test_request_of_an_older_client_keeps_the_branch_and_the_user(manager: Api) -> None:
    await manager.store.commit([PutObject(User(id="ci", spec=UserSpec(name="ci", role="deploy", stacks=["shop"])))])
    await manager.call("POST", f"{PATH}/follow", {"URL": URL, "Branch": "production", "User": "ci"})
    await manager.call("POST", f"{PATH}/follow", {"URL": URL, "Branch": "", "Every": 10**9})
    follow = (await manager.get(PATH))["Follow"]
    assert (follow["Branch"], follow["User"], follow["Every"]) == ("production", "ci", 10**9)


async def test_repeated_follow_keeps_the_host_key(manager: Api, leader: GitOpsHarness) -> None:
    await enable_sync(manager)
    await leader.poll()
    await enable_sync(manager, Branch="main")
    assert leader.stack.known_hosts == "key of the host"
    await manager.call("DELETE", f"{PATH}/follow")
    assert leader.stack.known_hosts == ""


@pytest.mark.parametrize("change", USER_CHANGES)
async def test_deploy_users_change_restricts_commits_until_an_admin_approves(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository, change: str
) -> None:
    await manager.call("POST", f"{PATH}/variables", {"Set": {"DATA": "/srv"}})
    await enable_sync(manager, Role="admin")
    await leader.poll()
    await post_as_alice(manager, *USER_CHANGES[change])

    repository.commit = "2" * 40
    repository.web = {"image": "web:2"}
    await leader.poll(60)
    assert leader.image == "web:2"

    repository.commit = "3" * 40
    repository.web = {"image": "web:3", "privileged": True}
    await manager.call("POST", f"{PATH}/variables", {"Set": {"OTHER": "1"}})
    await enable_sync(manager)
    await leader.poll(60)
    assert leader.image == "web:2"
    assert "shoal stack sync --approve shop" in (await manager.get(f"{PATH}/builds/3"))["Log"]

    assert (await manager.call("POST", f"{PATH}/sync?approve=1", None, forwarded_headers(ALICE)))[0] == 403
    await manager.call("POST", f"{PATH}/sync?approve=1")
    await leader.poll(60)
    assert leader.image == "web:3"


async def test_confirmed_commit_keeps_its_role_and_survives_a_leader_change(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    repository.is_blocked = True
    await enable_sync(manager)
    await post_as_alice(manager, *USER_CHANGES["set"])
    await leader.poll()
    (finding,) = stack_findings(manager.store.view(), leader.stack)
    assert "`shoal stack sync --yes shop`" in finding.remedy

    assert (await manager.post(f"{PATH}/sync?yes=1", None))["ConfirmedCommit"] == repository.commit
    interrupted = replace(leader.stack.latest_build, status="building", attempt="of the former leader", attempts=1)
    await manager.store.commit([PutObject(with_build(leader.stack, interrupted))])
    await GitOpsHarness(manager, repository).poll()
    assert leader.image == "web:1"
    assert repository.builds[-1].caller.role == DEPLOY
    assert (await manager.get(PATH))["CommitRole"]["Role"] == DEPLOY


async def test_accepting_a_changed_host_key_keeps_the_other_settings(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    accept = f"{PATH}/sync?accept-host-key=1"
    await enable_sync(manager, Branch="release")
    await leader.poll()
    before = leader.stack
    assert (await manager.call("POST", accept))[0] == 409

    repository.error = Unavailable(f"the SSH host key of {URL} has changed: {CHANGED_HOST_KEY_ADVICE}")
    await leader.poll(60)
    (finding,) = stack_findings(manager.store.view(), leader.stack)
    assert finding.text.endswith("has changed")
    assert "`shoal stack sync --accept-host-key shop`" in finding.remedy

    assert (await manager.call("POST", accept, None, forwarded_headers(ALICE)))[0] == 403
    assert leader.stack.known_hosts == before.known_hosts != ""
    await manager.post(accept, None)
    assert leader.stack.known_hosts == ""
    assert (leader.stack.follow, leader.stack.commit) == (before.follow, before.commit)


async def test_strict_setting_neither_restricts_commits_nor_ends_with_an_approval(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager, Role="admin")
    for path in ("/strict?enabled=false", "/strict"):
        await post_as_alice(manager, path)
    assert not manager.store.view().count(StackVariables)

    await post_as_alice(manager, "/strict?enabled=false")
    await leader.poll()
    assert repository.builds[-1].caller.role != DEPLOY

    for change in ("set", "unset"):
        await post_as_alice(manager, *USER_CHANGES[change])
    assert (await manager.get(PATH))["CommitRole"]["Role"] == DEPLOY
    await manager.call("POST", f"{PATH}/sync?approve=1")
    assert await manager.get(f"{PATH}/strict") == {"Strict": False}


@pytest.mark.parametrize("role", [None, "admin", DEPLOY])
async def test_advice_for_a_commits_new_hostname_works_whatever_became_of_the_user(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository, role: str | None
) -> None:
    await enable_sync(manager)
    await leader.poll()
    await post_as_alice(manager, *USER_CHANGES["set"])
    if role:
        spec = UserSpec(name="alice", role=role, stacks=["shop"] if role == DEPLOY else [])
        await manager.store.commit([PutObject(User(id="alice", spec=spec))])

    repository.commit = "2" * 40
    repository.web = {"image": "web:2", "x-shoal": {"web": "shop.example.com:80"}}
    await leader.poll(60)
    (finding,) = stack_findings(manager.store.view(), leader.stack)
    assert ("shoal user update" in finding.text) == (role == DEPLOY)
    assert "`shoal stack sync --approve shop`" in finding.remedy

    await manager.call("POST", f"{PATH}/sync?approve=1")
    await leader.poll(60)
    assert leader.image == "web:2"


@pytest.mark.parametrize("is_from_older_release", [False, True])
async def test_variables_from_before_the_follow_restrict_commits(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository, is_from_older_release: bool
) -> None:
    await post_as_alice(manager, *USER_CHANGES["set"])
    if is_from_older_release:
        (record,) = manager.store.view().all(StackVariables)
        user = User(id="alice", spec=UserSpec(name="alice", role=DEPLOY, stacks=["shop"]))
        await manager.store.commit([PutObject(replace(record, unapproved_user=None)), PutObject(user)])
    await enable_sync(manager)
    await leader.poll()
    assert repository.builds[-1].caller == Caller("alice", DEPLOY, ("shop",))


async def test_deploy_users_rollback_and_sync_keep_the_admin_role(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager, Role="admin")
    await leader.poll()
    repository.commit = "2" * 40
    repository.web = {"image": "web:2"}
    await leader.poll(60)
    await post_as_alice(manager, "/rollback?to=1")
    await post_as_alice(manager, "/sync?force=1")
    await leader.poll(60)
    assert [build.caller for build in repository.builds] == [Caller(URL)] * 3


async def test_admin_build_cannot_deploy_after_a_deploy_users_change(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager, Role="admin")
    repository.responsive.clear()
    poll = asyncio.create_task(leader.poll())
    await eventually(lambda: bool(repository.builds))
    await post_as_alice(manager, *USER_CHANGES["files"])
    repository.responsive.set()
    await poll
    assert "user alice changed the stack" in leader.stack.latest_build.error


async def update_follow(manager: Api, expected: Any, query: str = "", **changes: str) -> int:
    body = {"Settings": {"URL": URL, **changes}, "Expected": expected}
    status, _ = await manager.call("POST", f"{PATH}/follow/settings{query}", body)
    return status


async def test_update_keeps_the_other_settings_and_the_token_on_its_server(manager: Api, leader: GitOpsHarness) -> None:
    await manager.store.commit([PutObject(User(id="ci", spec=UserSpec(name="ci", role=DEPLOY, stacks=["shop"])))])
    await manager.call("POST", "/secrets/create", {"Name": "token", "Data": "aHVzaA=="})
    settings = {"URL": URL, "User": "ci", "Secret": "token", "Path": "deploy", "Every": 10**9}
    header = base64.urlsafe_b64encode(b'{"registry.example": {"username": "me", "password": "hush"}}').decode()
    await manager.call("POST", f"{PATH}/follow", settings, {"X-Registry-Config": header})
    before = leader.stack

    assert await update_follow(manager, settings, Branch="next", User="") == 204
    assert leader.stack.follow == replace(before.follow, branch="next")
    assert leader.stack.credentials == before.credentials != b""

    other = "https://other.example/shop.git"
    assert await update_follow(manager, {**settings, "Branch": "next"}, URL=other) == 204
    assert leader.stack.follow == replace(before.follow, branch="next", url=other, secret="")


async def test_stale_update_neither_undoes_a_change_nor_resumes_a_follow(manager: Api) -> None:
    assert await update_follow(manager, None, "?dry-run=1") == 204
    assert await update_follow(manager, None) == 204
    assert await update_follow(manager, None) == 409
    seen = (await manager.get(PATH))["Follow"]

    await enable_sync(manager, URL="https://other.example/shop.git")
    assert await update_follow(manager, seen, Branch="next") == 409
    await manager.call("DELETE", f"{PATH}/follow")
    assert await update_follow(manager, seen, Branch="next") == 409


async def test_stated_role_is_that_of_the_builds(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    for role in ("admin", "deploy"):
        await enable_sync(manager, Role="admin")
        await leader.poll(60)
        assert (await manager.get(PATH))["CommitRole"]["Role"] == repository.builds[-1].caller.role == role
        await manager.call("POST", f"{PATH}/variables", {"Set": {"MODE": role}}, forwarded_headers(ALICE))


async def test_user_name_of_the_url_is_stored_encrypted(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await enable_sync(manager, URL=URL.replace("://", "://t0ken%40x@"))
    await leader.poll()
    assert [(each.follow.url, each.login) for each in repository.requests] == [(URL, "t0ken@x")]
    assert repository.builds[0].repository.login == "t0ken@x"
    assert "t0ken" not in repr((leader.stack, await manager.call("GET", PATH)))


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        (URL, "anna"),
        ("https://git.example/shop", "anna"),
        ("https://git.example/other.git", ""),
        ("https://bob@git.example/shop.git", "bob"),
        ("https://other.example/shop.git", ""),
        ("http://git.example/shop.git", ""),
    ],
)
async def test_user_name_is_kept_only_for_its_repository(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository, url: str, expected: str
) -> None:
    await enable_sync(manager, URL="https://anna@git.example/shop.git")
    update = {"Settings": {"URL": url}, "Expected": {"URL": URL}}
    status, _ = await manager.call("POST", f"{PATH}/follow/settings", update)
    await leader.poll()
    assert (status, repository.requests[-1].login) == (204, expected)


async def test_stopping_forgets_the_user_name(manager: Api, leader: GitOpsHarness) -> None:
    await enable_sync(manager, URL="https://anna@git.example/shop.git")
    await leader.poll()
    await manager.call("DELETE", f"{PATH}/follow")
    assert leader.stack.sealed_login == b""
