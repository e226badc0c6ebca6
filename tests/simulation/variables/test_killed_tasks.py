"""Tests what `up` and `plan` print about old tasks that are slow to stop."""

import pytest

from tests.simulation.variables.checkout import Checkout
from tests.simulation.worker import Behavior

pytestmark = pytest.mark.long


def project(image: str, grace: str = "10s") -> dict[str, str]:
    return {"compose.yaml": f"services: {{jobs: {{image: '{image}', restart: always, stop_grace_period: {grace}}}}}"}


def test_up_names_each_task_that_it_had_to_kill_once(laptop: Checkout) -> None:
    laptop.cluster.world.behavior = lambda task: Behavior(stop_time=10, is_killed=True)
    laptop.write(project("app:1"))
    assert "killed" not in laptop.shoal("up --wait")

    laptop.write(project("app:2"))
    (warning,) = (line for line in laptop.shoal("up --wait").splitlines() if "killed" in line)
    assert "killed task shop_jobs.1." in warning
    assert "stop_grace_period (10s)" in warning
    assert "killed" not in laptop.shoal("up --wait")

    laptop.cluster.world.behavior = lambda task: Behavior(stop_time=1)
    laptop.write(project("app:3"))
    assert "killed" not in laptop.shoal("up --wait")


def test_up_does_not_wait_for_a_long_job_and_names_the_one_that_it_displaces(laptop: Checkout) -> None:
    laptop.cluster.world.behavior = lambda task: Behavior(work_time=500)
    laptop.write(project("app:1", "10m"))
    laptop.shoal("up --wait")

    laptop.write(project("app:2", "10m"))
    assert "a new task starts 10 seconds after the stop signal" in laptop.shoal("plan", 2)
    assert "killed" not in laptop.shoal("up --wait --wait-timeout 30")
    assert "finishing its work" in laptop.shoal("service ps --no-trunc shop_jobs")

    laptop.write(project("app:3", "10m"))
    assert "another task of its replica is finishing too" in laptop.shoal("up --wait --wait-timeout 30")
