"""Tests `up` after the cause of a failed first deploy has been removed outside the project."""

import pytest

from common.model import TaskState
from tests.simulation.variables.checkout import Checkout
from tests.simulation.worker import Behavior, Fault

pytestmark = pytest.mark.long


@pytest.mark.parametrize("restart", ["always", "'no'"])
@pytest.mark.parametrize("state", [TaskState.STARTING, TaskState.RUNNING])
def test_unchanged_up_reports_a_new_attempt_instead_of_the_old_error(
    laptop: Checkout, state: TaskState, restart: str
) -> None:
    world = laptop.cluster.world
    laptop.write({"compose.yaml": f"services: {{web: {{image: app, restart: {restart}}}}}"})
    world.behavior = lambda task: Behavior(Fault(state, error="network conflict"))
    for _ in range(2):
        assert "network conflict" in laptop.shoal("up --wait", code=1)
        laptop.cluster.wait(100)

    world.behavior = lambda task: Behavior()
    laptop.shoal("up --wait --wait-timeout 15")


def test_failed_service_can_be_deployed_by_the_name_in_its_error(laptop: Checkout) -> None:
    world = laptop.cluster.world
    laptop.write({"compose.yaml": "services: {web: {image: app}, db: {image: app}}"})
    world.behavior = lambda task: Behavior(Fault(TaskState.STARTING, error="network conflict"))
    assert "shop_web" in laptop.shoal("up --wait web", code=1)

    world.behavior = lambda task: Behavior()
    laptop.shoal("up --wait --no-deps --force-recreate --scale shop_web=2 shop_web")
    assert laptop.shoal("service ls --format '{{.Name}} {{.Replicas}}'").split() == ["shop_web", "2/2"]


@pytest.mark.parametrize(("stop_time", "replicas"), [(20, "1/1"), (600, "2/1")])
def test_up_waits_briefly_for_the_replicas_that_it_removes(laptop: Checkout, stop_time: int, replicas: str) -> None:
    laptop.cluster.world.behavior = lambda task: Behavior(stop_time=stop_time)
    laptop.write({"compose.yaml": "services: {web: {image: app}}"})
    laptop.shoal("up --wait --scale web=2")
    laptop.shoal("up --wait --wait-timeout 30")
    assert laptop.shoal("service ls --format '{{.Replicas}}'").strip() == replicas


def test_removed_replicas_do_not_time_a_deploy_out(laptop: Checkout) -> None:
    laptop.cluster.world.behavior = lambda task: Behavior(stop_time=600)
    laptop.write({"compose.yaml": "services: {web: {image: app}}"})
    laptop.shoal("up --wait --scale web=2")
    laptop.shoal("up --wait --wait-timeout 10")
