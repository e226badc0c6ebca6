"""Tests the changes that a stack's history lists, and deploys that keep the content of secrets."""

from common.model import Secret
from tests.harness.api_requests import DIGEST, STACKS, deploy_request, deploy_stack, project, shop_request
from tests.unit.manager.api.api import Api


async def list_changes(manager: Api) -> list[list[str] | None]:
    return [revision["Changes"] for revision in (await manager.get(f"{STACKS}/shop"))["Revisions"]]


async def test_history_names_changed_settings_without_their_values(manager: Api) -> None:
    await deploy_stack(manager, shop_request(image="localhost:5000/app:1"))
    changed = {"image": "localhost:5000/app:2", "environment": {"TOKEN": "hush"}, "deploy": {"replicas": 3}}
    await deploy_stack(manager, shop_request(b"two", **changed))
    await deploy_stack(manager, shop_request(b"two", **changed) | {"Images": {"web": {"Digest": DIGEST}}})
    await deploy_stack(manager, deploy_request(project(db={"image": "postgres"})))
    assert await list_changes(manager) == [
        ["added services db, web", "added secret key", "added config conf", "added network front"],
        ["web: image 1 → 2, replicas 1 → 3, environment.TOKEN", "secret key: content"],
        ["web: image unpinned → aaaaaaaaaaaa"],
        [
            "db: image busybox → postgres",
            "removed service web",
            "removed secret key",
            "removed config conf",
            "removed network front",
        ],
    ]


async def test_changes_are_unknown_if_the_preceding_revision_was_dropped(manager: Api) -> None:
    for number in range(11):
        await deploy_stack(manager, deploy_request(project(web={"command": ["sleep", str(number)]})))
    assert await list_changes(manager) == [None, *[["web: command"]] * 9]
    newest = (await manager.get(f"{STACKS}/shop", projects="0"))["Revisions"][-1]
    assert (newest["Status"], "Project" in newest) == ("deploying", False)


async def test_deploy_can_keep_the_content_of_a_secret(manager: Api) -> None:
    request = shop_request() | {"KeepContents": ["secrets.key"]}
    del request["Contents"]["secrets.key"]
    _, message = await manager.expect_error("POST", f"{STACKS}/shop", request)
    assert "secrets.key has no deployed content to keep" in message
    await deploy_stack(manager, shop_request())
    secrets = [*manager.store.view().all(Secret)]
    assert not (await manager.post(f"{STACKS}/shop", request))["Changed"]
    assert [*manager.store.view().all(Secret)] == secrets
