"""Tests the review of what deploy users have changed in a followed stack, and its approval."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.auth.caller import ADMIN, DEPLOY
from common.model import RegistryTag, StackVariables
from common.model.registry import tag_id
from manager.findings.stacks import stack_findings
from manager.store.base import PutObject
from tests.harness.api_requests import forwarded_headers
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.followed import (
    ALICE,
    PATH,
    PROJECT,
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
async def leader(manager: Api, repository: FakeRepository) -> GitOpsHarness:
    harness = GitOpsHarness(manager, repository)
    await manager.call("POST", f"{PATH}/variables", {"Set": {"DATA": "/srv", "KEPT": "1"}})
    await enable_sync(manager, Role=ADMIN)
    await harness.poll()
    return harness


async def approve(manager: Api, review: dict[str, Any]) -> int:
    return (await manager.call("POST", f"{PATH}/review/approve?fingerprint={review['Fingerprint']}"))[0]


async def read_role(manager: Api) -> str:
    return (await manager.get(PATH))["CommitRole"]["Role"]


def list_changed_values(review: dict[str, Any]) -> dict[str, str]:
    return {each["Key"]: each["Value"] for each in review["Variables"] if each["IsChanged"]}


async def test_review_has_all_changes_since_the_last_approval(manager: Api, leader: GitOpsHarness) -> None:
    await post_as_alice(manager, "/variables", {"Set": {"SMTP": "mail"}})
    await post_as_alice(manager, *USER_CHANGES["unset"])
    await post_as_alice(manager, *USER_CHANGES["files"])
    for digit in "12":
        await post_as_alice(manager, "", {"Project": PROJECT, "Images": {"web": {"Digest": f"sha256:{digit * 64}"}}})

    review = await manager.get(f"{PATH}/review")
    assert (review["User"], review["IsComplete"]) == ("alice", True)
    assert (list_changed_values(review), review["RemovedVariables"]) == ({"SMTP": "mail"}, ["DATA"])
    assert (review["FormerFiles"], review["Files"]) == ([], ["compose.override.yaml", "compose.yaml"])
    images = [(each["Digest"][-1], each["IsChanged"], each["IsCurrent"]) for each in review["Images"]]
    assert images == [("1", True, False), ("2", True, True)], "a rollback to the first needs no approval"

    assert (await approve(manager, review), await read_role(manager)) == (200, ADMIN)
    await post_as_alice(manager, *USER_CHANGES["set"])
    review = await manager.get(f"{PATH}/review")
    assert (list_changed_values(review), review["RemovedVariables"]) == ({"DATA": "/etc"}, [])
    assert review["FormerFiles"] == review["Files"]
    assert not any(each["IsChanged"] for each in review["Images"])


@pytest.mark.parametrize("change", USER_CHANGES)
async def test_approval_fails_after_any_further_change(manager: Api, leader: GitOpsHarness, change: str) -> None:
    await post_as_alice(manager, "/variables", {"Set": {"SMTP": "mail"}})
    review = await manager.get(f"{PATH}/review")
    await post_as_alice(manager, *USER_CHANGES[change])

    before = leader.store.view().revision
    assert (await approve(manager, review), await read_role(manager)) == (409, DEPLOY)
    assert leader.store.view().revision == before
    assert (await approve(manager, await manager.get(f"{PATH}/review")), await read_role(manager)) == (200, ADMIN)


async def push_tag(manager: Api, digest: str) -> None:
    id = tag_id("shop-web", "1")
    tag = manager.store.view().get(RegistryTag, id) or RegistryTag(id=id, repository="shop-web", tag="1", digest="")
    await manager.store.commit([PutObject(replace(tag, digest=digest, node="pusher"))])


async def test_review_shows_a_moved_tag_and_is_outdated_by_a_push(manager: Api, leader: GitOpsHarness) -> None:
    deployed, pushed = (f"sha256:{digit * 64}" for digit in "12")
    project = {"services": {"web": {"image": "localhost:5000/shop-web:1"}}}
    await push_tag(manager, deployed)
    status, response = await manager.call("POST", PATH, {"Project": project, "Images": {"web": {"Digest": deployed}}})
    assert status < 300, response
    await post_as_alice(manager, *USER_CHANGES["set"])
    review = await manager.get(f"{PATH}/review")
    assert not any(each["IsChanged"] for each in review["Images"])

    await push_tag(manager, pushed)
    assert (await approve(manager, review), await read_role(manager)) == (409, DEPLOY)
    review = await manager.get(f"{PATH}/review")
    assert [(each["Digest"], each["Revision"]) for each in review["Images"] if each["IsChanged"]] == [(pushed, 0)]
    assert await approve(manager, review) == 200


async def test_failed_builds_do_not_outdate_a_review_and_approval_retries_them(
    manager: Api, leader: GitOpsHarness, repository: FakeRepository
) -> None:
    await post_as_alice(manager, *USER_CHANGES["set"])
    review = await manager.get(f"{PATH}/review")
    repository.commit = "2" * 40
    repository.web = {"image": "web:2", "privileged": True}
    await leader.poll(60)
    (finding,) = stack_findings(manager.store.view(), leader.stack)
    assert finding.deploy_problem == ("build_failed", 2, repository.commit, "alice", "", "")

    assert await approve(manager, review) == 200
    await leader.poll(60)
    assert leader.image == "web:2"


async def test_changes_that_an_older_manager_has_recorded_mark_every_value(manager: Api, leader: GitOpsHarness) -> None:
    await post_as_alice(manager, *USER_CHANGES["set"])
    (record,) = manager.store.view().all(StackVariables)
    await manager.store.commit([PutObject(replace(record, unapproved_keys=None))])
    await post_as_alice(manager, "/variables", {"Set": {"SMTP": "mail"}})

    review = await manager.get(f"{PATH}/review")
    assert not review["IsComplete"]
    assert list_changed_values(review) == {"DATA": "/etc", "KEPT": "1", "SMTP": "mail"}


async def test_only_an_admin_with_a_fingerprint_approves(manager: Api, leader: GitOpsHarness) -> None:
    await post_as_alice(manager, *USER_CHANGES["set"])
    fingerprint = (await manager.get(f"{PATH}/review"))["Fingerprint"]
    for method, path in (("GET", "review"), ("POST", f"review/approve?fingerprint={fingerprint}")):
        assert (await manager.call(method, f"{PATH}/{path}", None, forwarded_headers(ALICE)))[0] == 403
    assert (await manager.call("POST", f"{PATH}/review/approve"))[0] == 400
    assert await read_role(manager) == DEPLOY
