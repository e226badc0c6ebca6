"""Tests the history, the advice and the retries of a stack that follows a repository."""

import pytest
from msgspec.structs import replace

from common.model import Service
from common.model.account import ClusterCredentials, ClusterCredentialsSpec
from common.model.web import RequestFailure
from manager.store.base import PutObject
from tests.simulation.variables.checkout import STACK_PATH, Checkout

pytestmark = pytest.mark.long


def project(image: str) -> dict[str, str]:
    web = f"{{image: '{image}', restart: always, environment: [MODE]}}"
    return {"compose.yaml": f"services: {{web: {web}, db: {{image: db, restart: always}}}}"}


def push(laptop: Checkout, files: dict[str, str], code: int = 0) -> str:
    laptop.cluster.push("shop", files)
    return laptop.shoal("stack sync -p shop", code)


def history(laptop: Checkout) -> list[tuple[int, int, str]]:
    return [(entry["Build"], entry["Number"], entry["Status"]) for entry in laptop.cluster.get(STACK_PATH)["History"]]


@pytest.fixture(autouse=True)
def url(laptop: Checkout) -> str:
    url = laptop.cluster.push("shop", project("app:1"))
    laptop.shoal(f"stack follow -p shop {url}")
    laptop.shoal("stack sync shop")
    return url


def test_each_commit_has_one_entry_with_its_true_outcome(laptop: Checkout) -> None:
    push(laptop, project("app:1") | {"README": "text"})
    good = laptop.cluster.get(STACK_PATH)["Commit"]
    assert "shoal up" not in push(laptop, project("crash"), code=1)
    assert "failed as revision 2" in laptop.shoal("stack sync shop", 1)
    push(laptop, {"compose.yaml": "services: 1"}, code=1)

    assert history(laptop) == [(1, 1, "succeeded"), (2, 1, "succeeded"), (3, 2, "failed"), (4, 0, "failed")]
    statuses = laptop.shoal("stack builds --format {{.Status}} shop").split()
    assert statuses == ["failed", "failed", "deployed", "deployed"]
    assert "Build 4 (failed)" in laptop.shoal("stack history -p shop")
    assert "services" in laptop.shoal("stack history --log shop")
    (serving,) = laptop.cluster.get(STACK_PATH)["Serving"]
    assert (serving["Source"]["Commit"], serving["Services"]) == (good, ["db", "web"])
    assert f"Serving: commit {good}\n" in laptop.shoal("status shop", 2)


def test_corrected_variable_is_deployed_by_sync_but_not_by_a_poll(laptop: Checkout, url: str) -> None:
    laptop.shoal("env set -p shop MODE=crash")
    push(laptop, project("app:2"), code=1)
    laptop.shoal("env set -p shop MODE=live")
    laptop.shoal(f"stack follow -p shop --every 5s {url}")
    laptop.cluster.wait(20)
    assert "Not applied yet: MODE" in laptop.shoal("env ls -p shop")

    laptop.shoal("stack sync shop")
    assert laptop.environment() == {"MODE": "live"}
    assert history(laptop)[1:] == [(2, 2, "failed"), (3, 3, "succeeded")]
    assert "Not applied" not in laptop.shoal("env ls -p shop")

    laptop.shoal("env set -p shop MODE=other")
    laptop.shoal("stack sync shop")
    assert laptop.environment() == {"MODE": "other"}


def test_new_registry_credentials_let_sync_retry_once(laptop: Checkout) -> None:
    push(laptop, project("crash"), code=1)
    laptop.cluster.world.commit(
        PutObject(ClusterCredentials(id="new", spec=ClusterCredentialsSpec(name="registry.example")))
    )
    for _ in range(2):
        laptop.shoal("stack sync shop", 1)
        assert history(laptop)[1:] == [(2, 2, "failed"), (3, 2, "failed")]


def test_manual_changes_mention_the_next_push_and_survive_a_sync(laptop: Checkout) -> None:
    assert "next push" not in push(laptop, project("app:2"))
    assert "replaces this rollback" in laptop.shoal("rollback -p shop")
    laptop.shoal("env set -p shop MODE=live")
    laptop.shoal("stack sync shop")
    assert laptop.container()["Image"].startswith("app:1")

    laptop.write(project("app:3"))
    assert "replaces this deploy" in laptop.shoal("up --wait")
    laptop.shoal("stack follow --stop -p shop")
    assert "follows" not in laptop.shoal("up --wait")


def test_project_option_names_the_stack(laptop: Checkout) -> None:
    for command in ("stack ps", "stack services", "stack diff 1"):
        laptop.shoal(f"{command} -p shop")
    assert "different stacks" in laptop.shoal("stack ps -p shop other", 1)
    assert "did you mean 'shop'" in laptop.shoal("env set -p shopp MODE=live")

    laptop.write(project("app:1"))
    assert "must not be empty" in laptop.shoal("stop -p ''", 125)
    laptop.shoal("stop -p other", 1)
    assert not laptop.service().get("Stopped")
    laptop.shoal("stop -p shop")
    assert laptop.service()["Stopped"]
    laptop.shoal("start -p shop")
    assert "Removing service shop_web" in laptop.shoal("stack rm -p shop")


@pytest.mark.parametrize("variable", ["SHARED", "DB_ONLY"])
def test_applied_variable_does_not_make_a_failed_commit_appear_to_serve(laptop: Checkout, variable: str) -> None:
    def files(image: str) -> dict[str, str]:
        web = f"{{image: '{image}', restart: always, environment: [SHARED]}}"
        db = "{image: db, restart: always, environment: [SHARED, DB_ONLY]}"
        return {"compose.yaml": f"services: {{web: {web}, db: {db}}}"}

    push(laptop, files("app:2"))
    good = laptop.cluster.get(STACK_PATH)["Commit"]
    push(laptop, files("crash"), code=1)
    laptop.shoal(f"env set -p shop {variable}=new --apply")

    assert laptop.container()["Image"].startswith("app:2")
    assert {each["Source"]["Commit"] for each in laptop.cluster.get(STACK_PATH)["Serving"]} == {good}


def test_sync_and_rollback_warn_about_failing_requests(laptop: Checkout) -> None:
    def files(image: str) -> dict[str, str]:
        return {"compose.yaml": f"services: {{web: {{image: '{image}', x-shoal: {{web: 'shop.internal:80'}}}}}}"}

    push(laptop, files("app:2"))
    world = laptop.cluster.world
    (web,) = world.view.find(Service, "name", "shop_web")
    failure = RequestFailure(since=world.view.now, failed=50, total=50)
    world.commit(PutObject(replace(web, request_failures={"shop.internal": failure})))

    assert "most requests have failed" in push(laptop, files("app:3"))
    assert "most requests have failed" in laptop.shoal("rollback -p shop")


@pytest.mark.parametrize("variable", ["SHARED", "DB_ONLY"])
def test_applied_variable_keeps_the_commit_of_each_service(laptop: Checkout, variable: str) -> None:
    def files(web_image: str, db_image: str) -> dict[str, str]:
        web = f"{{image: '{web_image}', restart: always, environment: [SHARED]}}"
        db = f"{{image: '{db_image}', restart: always, environment: [SHARED, DB_ONLY]}}"
        return {"compose.yaml": f"services: {{web: {web}, db: {db}}}"}

    def commits() -> dict[str, str]:
        serving = laptop.cluster.get(STACK_PATH)["Serving"]
        return {key: each["Source"]["Commit"] for each in serving for key in each["Services"]}

    push(laptop, files("app:2", "db:2"))
    push(laptop, files("crash", "db:3"), code=1)
    before = commits()
    assert before["web"] != before["db"]

    laptop.shoal(f"env set -p shop {variable}=new --apply")
    assert commits() == before
