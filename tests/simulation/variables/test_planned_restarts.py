"""Tests that a plan counts the tasks that the updater replaces, also if they run different versions."""

import json

import pytest

from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

CANARY = "deploy: {replicas: 3, update_config: {canary: 1}}"
PAUSING = "deploy: {replicas: 3, update_config: {order: start-first, failure_action: pause}}"


def write_release(laptop: Checkout, tag: str, settings: str) -> None:
    laptop.write({"compose.yaml": f"services: {{web: {{image: 'app:{tag}', {settings}}}}}"})


def deploy(laptop: Checkout) -> set[str]:
    """Return the IDs of the tasks that run afterward."""
    laptop.cluster.run_command(laptop.directory, ["up", "-d"], None)
    laptop.cluster.wait(60)
    return {task["ID"] for task in laptop.cluster.get("/tasks") if task["Status"]["State"] == "running"}


@pytest.mark.parametrize(
    ("releases", "restarts"),
    [
        pytest.param([("1", CANARY), ("2", CANARY), ("1", CANARY)], 1, id="return from a canary"),
        pytest.param([("1", CANARY), ("2", CANARY), ("2", CANARY.replace("3", "4"))], 0, id="scale during a canary"),
        pytest.param([("1", "scale: 2"), ("1", "scale: 2, ports: ['80:80']")], 2, id="first port"),
        pytest.param([("1", PAUSING), ("crash", PAUSING), ("1", PAUSING)], 0, id="return from a paused update"),
    ],
)
def test_plan_counts_the_replaced_tasks(laptop: Checkout, releases: list[tuple[str, str]], restarts: int) -> None:
    for release in releases[:-1]:
        write_release(laptop, *release)
        before = deploy(laptop)

    write_release(laptop, *releases[-1])
    output = laptop.shoal("plan --json", 2)
    plan, _ = json.JSONDecoder().raw_decode(output[output.index("{") :])
    assert len(before - deploy(laptop)) == restarts
    assert sum(step.get("Restarts", 0) for step in plan["Steps"]) == restarts
