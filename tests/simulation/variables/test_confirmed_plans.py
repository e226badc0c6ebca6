"""Tests that a request which names a plan does what that plan has shown, or nothing."""

from collections.abc import Callable
from copy import deepcopy
from functools import partial
from typing import Any
from unittest.mock import patch

import msgspec
import pytest

from cli.api.errors import ApiError
from cli.api.urls import with_query
from common.model import Service
from common.reasons import ErrorCode
from manager.store.base import PutObject
from manager.validation.admission import admit_replica_count
from tests.simulation.variables.checkout import STACK_PATH, Checkout
from worker.api.projects.reading import read_compose_project

pytestmark = pytest.mark.long

COMPOSE_FILE = """
services:
  web:
    image: app
    environment: {TITLE: TEXT, LEVEL: '${LEVEL}'}
    deploy: {autoscale: {min: 1, max: 5, cpu: 50}}
    restart: always
  db: {image: app, secrets: [password], environment: {NAME: '${NAME}'}}
secrets:
  password: {environment: PASSWORD}
"""


class Review:
    """Plans a request as a page does, and confirms it later."""

    def __init__(self, user: Checkout, path: str, body: Any = None, **query: object) -> None:
        self._send = lambda **more: user.cluster.post(with_query(path, query | more), body)
        self.plan = self._send(**{"dry-run": True})
        assert self.plan["Changed"]

    def confirm(self) -> None:
        self._send(plan=self.plan["ID"])


def deploy(user: Checkout, title: str = "first", text: str = COMPOSE_FILE) -> None:
    user.write({"compose.yaml": text.replace("TEXT", title)})
    user.shoal("up --wait")


@pytest.fixture(autouse=True)
def shop(laptop: Checkout) -> None:
    laptop.shoal("env set -p shop LEVEL=info NAME=shop PASSWORD=first")
    deploy(laptop, "older")
    deploy(laptop)


def review_edit(user: Checkout, text: str = COMPOSE_FILE) -> Review:
    stored = user.cluster.get(f"{STACK_PATH}/variables/values?files=1&revision={user.revision()}")
    user.write({"edited.yaml": text.replace("TEXT", "edited")})
    deployment = read_compose_project(str(user.directory / "edited.yaml"), "shop", (), stored)
    return Review(user, STACK_PATH, msgspec.to_builtins(deployment))


def review_apply(user: Checkout) -> Review:
    user.shoal(f"env set LEVEL=debug{user.revision()}")
    return Review(user, f"{STACK_PATH}/variables/apply", {})


def review_rollback(user: Checkout) -> Review:
    return Review(user, f"{STACK_PATH}/rollback", to=1)


def add_service(user: Checkout) -> None:
    deploy(user, text=COMPOSE_FILE.replace("services:", "services:\n  cache: {image: app}"))


def store_password(user: Checkout) -> None:
    user.shoal("env set PASSWORD=second")


def update_directly(user: Checkout) -> None:
    user.shoal("service update --env-add TITLE=direct --env-add LEVEL=direct shop_web")


def autoscale_and_crash(user: Checkout) -> None:
    world = user.cluster.world
    (web,) = world.view.find(Service, "name", "shop_web")
    world.commit(PutObject(admit_replica_count(web, 3)))
    user.cluster.wait(10)
    world.kill(*world.running_tasks.values())
    user.cluster.wait(1)


def assert_refused(user: Checkout, confirm: Callable[[], object]) -> None:
    before = user.cluster.world.view.revision
    with pytest.raises(ApiError) as refusal:
        confirm()
    assert (refusal.value.status, refusal.value.code) == (409, ErrorCode.STALE_PLAN)
    assert user.cluster.world.view.revision == before


REVIEWS = pytest.mark.parametrize("review", [review_edit, review_apply, review_rollback])


@REVIEWS
@pytest.mark.parametrize("change", [add_service, store_password, update_directly])
def test_outdated_plan_is_refused(
    laptop: Checkout, clone: Checkout, review: Callable[[Checkout], Review], change: Callable[[Checkout], None]
) -> None:
    clone.write({"compose.yaml": COMPOSE_FILE})
    outdated = review(clone)
    change(laptop)
    assert_refused(laptop, outdated.confirm)

    revision = laptop.revision()
    review(clone).confirm()
    laptop.cluster.wait(1)
    assert laptop.revision() == revision + 1


@REVIEWS
def test_autoscaling_restarts_and_unused_variables_keep_the_plan(
    laptop: Checkout, review: Callable[[Checkout], Review]
) -> None:
    reviewed = review(laptop)
    laptop.shoal("env set UNUSED=1")
    autoscale_and_crash(laptop)
    reviewed.confirm()
    laptop.cluster.wait(1)
    assert laptop.revision() == 3


def test_plan_that_ends_autoscaling_is_kept_if_the_count_changes(laptop: Checkout) -> None:
    reviewed = review_edit(laptop, COMPOSE_FILE.replace("autoscale: {min: 1, max: 5, cpu: 50}", "replicas: 1"))
    autoscale_and_crash(laptop)
    reviewed.confirm()


def test_plan_that_creates_objects_can_be_confirmed(laptop: Checkout) -> None:
    added = "services:\n  new: {image: app, networks: [a, b, c], secrets: [key], configs: [page]}"
    objects = "  key: {environment: NAME}\nconfigs: {page: {content: text}}\nnetworks: {a: , b: , c: }"
    review_edit(laptop, COMPOSE_FILE.replace("services:", added) + objects).confirm()
    laptop.cluster.wait(1)
    assert laptop.service("new")


def test_value_that_the_plan_does_not_show_is_covered_by_its_version(laptop: Checkout) -> None:
    laptop.shoal("env set PASSWORD=reviewed")
    reviewed = Review(laptop, f"{STACK_PATH}/variables/apply", {})
    laptop.shoal("env set PASSWORD=unseen")
    assert Review(laptop, f"{STACK_PATH}/variables/apply", {}).plan["Steps"] == reviewed.plan["Steps"]
    assert_refused(laptop, reviewed.confirm)


@pytest.mark.parametrize("plan", ["", "unknown", "é"])
def test_unknown_plan_is_refused(laptop: Checkout, plan: str) -> None:
    path = with_query(f"{STACK_PATH}/rollback", {"to": 1, "plan": plan})
    assert_refused(laptop, partial(laptop.cluster.post, path, None))


def send_new_user(user: Checkout, service: dict[str, Any], path: str, **query: object) -> Any:
    spec = deepcopy(service["Spec"])
    spec["TaskTemplate"]["ContainerSpec"]["User"] = "app"
    return user.cluster.post(with_query(path, {"version": service["Version"]["Index"], **query}), spec)


def plan_update(user: Checkout, service: dict[str, Any], **query: object) -> str:
    return send_new_user(user, service, f"/shoal/v1/cluster/services/{service['ID']}/plan", **query)["ID"]


def confirm_update(user: Checkout, service: dict[str, Any], plan: str, **query: object) -> None:
    send_new_user(user, service, f"/services/{service['ID']}/update", plan=plan, **query)


@pytest.mark.parametrize("rollback", [None, "previous"])
def test_plan_of_a_service_is_kept_by_autoscaling(laptop: Checkout, rollback: str | None) -> None:
    service = laptop.service()
    plan = plan_update(laptop, service, rollback=rollback)
    autoscale_and_crash(laptop)
    assert plan_update(laptop, service, rollback=rollback) == plan
    confirm_update(laptop, service, plan, rollback=rollback)


def test_same_edit_of_a_scaled_service_has_the_same_plan(laptop: Checkout) -> None:
    before = laptop.service("db")
    plan = plan_update(laptop, before)
    laptop.shoal("service scale shop_db=2")
    assert_refused(laptop, partial(confirm_update, laptop, before, plan))

    confirm_update(laptop, laptop.service("db"), plan)
    laptop.cluster.wait(1)
    assert laptop.container("db")["User"] == "app"
    assert laptop.service("db")["Spec"]["Mode"]["Replicated"]["Replicas"] == 2


def test_update_does_not_start_a_service_that_was_stopped_after_its_plan(laptop: Checkout) -> None:
    plan = plan_update(laptop, laptop.service("db"))
    laptop.shoal("compose stop db")
    assert_refused(laptop, partial(confirm_update, laptop, laptop.service("db"), plan))


def test_service_is_not_rolled_back_to_another_version_than_planned(laptop: Checkout) -> None:
    plan = plan_update(laptop, laptop.service(), rollback="previous")
    update_directly(laptop)
    assert_refused(laptop, partial(confirm_update, laptop, laptop.service(), plan, rollback="previous"))


def test_rollback_command_does_only_what_it_has_asked_about(laptop: Checkout, clone: Checkout) -> None:
    laptop.shoal("env set LEVEL=debug --apply")

    def rotate_password(*_: object, **__: object) -> None:
        clone.shoal("env set -p shop PASSWORD=second --apply")

    with patch("cli.commands.stack.revisions.require_consent", rotate_password):
        assert "has changed since it was shown" in laptop.shoal("rollback", 1)
    assert laptop.stored()["PASSWORD"] == "second"


def test_down_deletes_only_the_volumes_that_it_has_asked_about(laptop: Checkout, clone: Checkout) -> None:
    def add_volume(*_: object) -> None:
        deploy(laptop, text=COMPOSE_FILE.replace("db: {", "db: {volumes: ['data:/data'], ") + "volumes: {data: }")

    with (
        patch("cli.api.client.DaemonClient.is_remote", True),
        patch("cli.commands.stack.down.is_interactive", return_value=True),
        patch("builtins.input", return_value="y"),
    ):
        with patch("cli.stack.down.teardown.confirm", add_volume):
            assert "has changed since it was shown" in clone.shoal("down -p shop --volumes", 1)
        assert laptop.service("db")
        assert "volume shop_data" in clone.shoal("down -p shop --volumes")


@pytest.mark.parametrize(
    "change", [("Web", "Port", 8000), ("Ports", "PublishedPort", 5353)], ids=["same hostname", "same target port"]
)
def test_plan_covers_each_of_two_entries_with_the_same_name(laptop: Checkout, change: tuple[str, str, int]) -> None:
    ports = "['53:53/tcp', '53:53/udp']"
    routes = "{web: ['shop.test:80', 'shop.test:81/api']}"
    text = COMPOSE_FILE.replace("db: {", f"db: {{hostname: TEXT, ports: {ports}, x-shoal: {routes}, ")
    deploy(laptop, text=text)
    outdated = review_edit(laptop, text)

    section, field, value = change
    service = laptop.service("db")
    spec = service["Spec"]
    owner = spec if section == "Web" else spec["EndpointSpec"]
    owner[section][0][field] = value
    laptop.cluster.post(f"/services/{service['ID']}/update?version={service['Version']['Index']}", spec)

    assert_refused(laptop, outdated.confirm)
    (step,) = (step for step in review_edit(laptop, text).plan["Steps"] if step["Name"] == "shop_db")
    assert any(str(value) in each["Old"] for each in step["Shown"])
