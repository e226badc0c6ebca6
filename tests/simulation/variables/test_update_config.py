"""Tests that setting one key of an `update_config` or `rollback_config` keeps the other defaults."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import SECOND, Service
from common.model.service_policy import ServicePolicy
from manager.state.services.policy import service_policy
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

SWARM_KEYS = "order: stop-first, failure_action: pause, monitor: 5s"


def write(laptop: Checkout, tag: str, deploy: str = "") -> None:
    web = f"{{image: 'app:{tag}', ports: ['80:80'], deploy: {{replicas: 2, {deploy}}}}}"
    laptop.write({"compose.yaml": f"services: {{web: {web}}}"})


def release(laptop: Checkout, tag: str, deploy: str = "", code: int = 0) -> str:
    write(laptop, tag, deploy)
    return laptop.shoal("up --wait", code)


def stored(laptop: Checkout) -> Service:
    return laptop.cluster.world.view.find(Service, "name", "shop_web")[0]


def policy(laptop: Checkout) -> ServicePolicy:
    return service_policy(stored(laptop))


def running(laptop: Checkout) -> set[str]:
    return {task["ID"] for task in laptop.cluster.get("/tasks") if task["Status"]["State"] == "running"}


def send(laptop: Checkout, spec: dict[str, Any]) -> None:
    laptop.cluster.post(f"/services/shop_web/update?version={laptop.service()['Version']['Index']}", spec)


@pytest.mark.parametrize("key", ["monitor: 6s", "delay: 1s", "parallelism: 0", "order: start-first", "canary: 1"])
def test_bad_release_disturbs_no_task_if_one_key_is_set(laptop: Checkout, key: str) -> None:
    config = f"update_config: {{{key}}}"
    assert "update_config has no" not in release(laptop, "1", config)
    tasks = running(laptop)

    release(laptop, "crash", config, 1)
    laptop.cluster.wait(60)
    assert (laptop.container()["Image"], running(laptop)) == ("app:1", tasks)


def test_omitted_keys_have_the_values_of_a_service_without_a_config(laptop: Checkout) -> None:
    release(laptop, "1")
    default = policy(laptop)

    release(laptop, "1", "update_config: {parallelism: 0}, rollback_config: {delay: 1s}")
    assert policy(laptop).update == replace(default.update, parallelism=0)
    assert policy(laptop).rollback == replace(default.rollback, delay=SECOND)


def test_deploy_that_changes_only_the_policy_replaces_no_task(laptop: Checkout) -> None:
    release(laptop, "1", f"update_config: {{delay: 1s, {SWARM_KEYS}}}")  # as version 0.8.0 stored `delay: 1s`
    tasks = running(laptop)
    assert (policy(laptop).update.order, policy(laptop).update.failure_action) == ("stop-first", "pause")

    release(laptop, "1", "update_config: {delay: 1s}")
    assert (policy(laptop).update.order, policy(laptop).update.failure_action) == ("start-first", "rollback")
    assert running(laptop) == tasks


def test_swarm_service_keeps_the_defaults_of_swarm(laptop: Checkout) -> None:
    write(laptop, "1", "update_config: {delay: 1s}")
    laptop.shoal("stack deploy -c compose.yaml shop")
    config = laptop.service()["Spec"]["UpdateConfig"]
    assert (config["Order"], config["FailureAction"], config["Monitor"]) == ("stop-first", "pause", 5 * SECOND)
    assert not policy(laptop).update.has_trial


def test_service_update_sets_only_the_key_of_its_flag(laptop: Checkout) -> None:
    release(laptop, "1")
    default = policy(laptop).update

    laptop.shoal("service update --detach --update-delay 2s shop_web")
    assert policy(laptop).update == replace(default, delay=2 * SECOND)


def test_docker_cli_sets_only_the_key_of_its_flag(laptop: Checkout) -> None:
    release(laptop, "1")
    default = policy(laptop).update

    spec = laptop.service()["Spec"]
    shown = {key: value for key, value in spec.get("UpdateConfig", {}).items() if value}
    send(laptop, spec | {"UpdateConfig": {"Parallelism": 0, "Order": ""} | shown | {"Delay": SECOND}})
    assert policy(laptop).update == replace(default, delay=SECOND)


@pytest.mark.parametrize("query", ["", "?insertDefaults=true"])
@pytest.mark.parametrize("deploy", ["", "update_config: {delay: 1s}"])
def test_client_that_sends_the_spec_back_sets_no_key(laptop: Checkout, deploy: str, query: str) -> None:
    release(laptop, "1", deploy)
    before = stored(laptop).spec

    send(laptop, laptop.cluster.get(f"/services/shop_web{query}")["Spec"] | {"Mode": {"Replicated": {"Replicas": 3}}})
    after = stored(laptop).spec
    assert (after.update_config, after.rollback_config) == (before.update_config, before.rollback_config)
