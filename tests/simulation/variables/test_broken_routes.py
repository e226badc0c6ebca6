"""Tests that `up --wait` and `stack sync` fail if a route's requests begin to fail during their deploy, and only then."""

import pytest
from msgspec.structs import replace

from common.model import Service
from common.model.web import RequestFailure
from manager.store.base import PutObject
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long


@pytest.mark.parametrize("command", ["up --wait", "stack sync shop"])
def test_only_the_deploy_that_breaks_a_route_fails(laptop: Checkout, command: str) -> None:
    def publish(image: str) -> None:
        files = {"compose.yaml": f"services: {{web: {{image: '{image}', x-shoal: {{web: 'shop.internal:80'}}}}}}"}
        if command == "up --wait":
            laptop.write(files)
            return
        url = laptop.cluster.push("shop", files)
        if image == "app:1":
            laptop.shoal(f"stack follow -p shop {url}")

    def break_route() -> None:
        (web,) = world.view.find(Service, "name", "shop_web")
        if len(world.running_tasks) > 1 and not web.request_failures:
            failure = RequestFailure(since=world.view.now, failed=50, total=50)
            world.commit(PutObject(replace(web, request_failures={"shop.internal": failure})))

    world = laptop.cluster.world
    publish("app:1")
    laptop.shoal(command)
    publish("app:2")
    world.node_agents.append(break_route)
    assert "most requests to shop.internal began to fail during this deploy" in laptop.shoal(command, 1)

    laptop.cluster.wait(30)
    assert laptop.container()["Image"].startswith("app:2")
    assert "most requests have failed" in laptop.shoal(command)
    publish("app:3")
    assert "most requests have failed" in laptop.shoal(command)


def test_route_that_recovers_just_after_the_deploy_does_not_fail_it(laptop: Checkout) -> None:
    def deploy(image: str) -> str:
        laptop.write({"compose.yaml": f"services: {{web: {{image: '{image}', x-shoal: {{web: 'shop.internal:80'}}}}}}"})
        return laptop.shoal("up --wait")

    def break_route_for_ten_seconds() -> None:
        (web,) = world.view.find(Service, "name", "shop_web")
        failure = web.request_failures.get("shop.internal")
        if failure is None and len(world.running_tasks) > 1:
            failure = RequestFailure(since=world.view.now, failed=50, total=50)
            world.commit(PutObject(replace(web, request_failures={"shop.internal": failure})))
        elif failure and (world.view.now - failure.since).total_seconds() > 10:
            world.commit(PutObject(replace(web, request_failures={})))

    world = laptop.cluster.world
    deploy("app:1")
    world.node_agents.append(break_route_for_ten_seconds)
    assert "waiting up to 20s for them to recover" in deploy("app:2")
