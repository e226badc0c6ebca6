"""Tests that a failed release leaves working tasks alone, and that its crashing services do not wait for each other."""

import json

import pytest

from common.model import Task, TaskState
from common.reasons import Reason
from manager.state.tasks.specs import task_spec
from tests.simulation.variables.checkout import AnyProjectWorld, Checkout
from tests.simulation.worker import Behavior, Fault

pytestmark = pytest.mark.long


def running_site(laptop: Checkout) -> list[str]:
    tasks = (task for task in laptop.cluster.get("/tasks") if task["ServiceID"] == laptop.service()["ID"])
    return [task["ID"] for task in tasks if task["Status"]["State"] == "running"]


@pytest.mark.parametrize("setting", [{"environment": ["KEY"]}, {"env_file": ".env"}, {"secrets": ["key"]}])
def test_working_task_keeps_its_values_until_they_are_applied(laptop: Checkout, setting: dict) -> None:
    def release(tag: str, value: str, code: int) -> str:
        services = {"web": {"image": f"app:{tag}", "ports": ["80:80"], **setting}, "jobs": {"image": "jobs", **setting}}
        laptop.write({"compose.yaml": f"services: {json.dumps(services)}\nsecrets: {{key: {{environment: KEY}}}}"})
        laptop.shoal(f"env set KEY={value}")
        return laptop.shoal("up --wait", code)

    release("1", "first", 0)
    tasks = running_site(laptop)
    assert "are not applied" in release("crash", "second", 1)
    laptop.cluster.wait(60)
    assert running_site(laptop) == tasks
    assert "Not applied yet: KEY" in laptop.shoal("env ls")

    jobs = laptop.container("jobs")
    laptop.shoal("env apply")
    web = laptop.container()
    assert (web["Image"], web.get("Env"), web.get("Secrets")) == ("app:1", jobs.get("Env"), jobs.get("Secrets"))
    assert "Not applied yet" not in laptop.shoal("env ls")


@pytest.mark.parametrize("restart", ["always", "no"])
@pytest.mark.parametrize("value", ["first", "crash"])
def test_site_and_worker_that_both_crash_are_rolled_back_promptly(laptop: Checkout, restart: str, value: str) -> None:
    def release(tag: str, code: int) -> None:
        shared = {"volumes": ["data:/data"], "environment": ["KEY"]}
        services = {
            "web": {"image": f"web:{tag}", "restart": "always", "ports": ["80:80"], **shared},
            "jobs": {"image": f"jobs:{tag}", "restart": restart, **shared},
        }
        laptop.write({"compose.yaml": f"services: {json.dumps(services)}\nvolumes: {{data: }}"})
        laptop.shoal("up --wait", code)

    laptop.shoal("env set -p shop KEY=first")
    release("1", 0)
    laptop.shoal(f"env set KEY={value}")
    started_at = laptop.cluster.now()
    release("crash", 1)
    laptop.cluster.wait(15)
    assert [laptop.service(name)["UpdateStatus"]["State"] for name in ("web", "jobs")] == ["rollback_completed"] * 2
    assert laptop.cluster.now() - started_at < 60


@pytest.mark.parametrize(
    "fault",
    [
        Fault(TaskState.RUNNING, 1, TaskState.RUNNING, "it is unhealthy", Reason.UNHEALTHY),
        Fault(TaskState.RUNNING, 8, error="exit 1", reason=Reason.NONZERO_EXIT),
    ],
    ids=["unhealthy", "crashing"],
)
def test_task_that_a_rotation_has_broken_gets_the_current_values(
    laptop: Checkout, monkeypatch: pytest.MonkeyPatch, fault: Fault
) -> None:
    def release(tag: str, password: str, code: int) -> None:
        web = {"image": f"app:{tag}", "restart": "always", "ports": ["80:80"], "environment": ["PASSWORD"]}
        laptop.write({"compose.yaml": f"services: {json.dumps({'web': web})}"})
        laptop.shoal(f"env set PASSWORD={password}")
        laptop.shoal("up --wait", code)

    def reject_old_password(task: Task) -> Behavior:
        behavior = AnyProjectWorld.behavior(world, task)
        is_rejected = "PASSWORD=old" in task_spec(world.view, task).container_spec.env
        return behavior._replace(fault=fault) if is_rejected else behavior

    world = laptop.cluster.world
    release("1", "old", 0)
    monkeypatch.setattr(world, "behavior", reject_old_password)
    world.kill(*world.running_tasks.values())
    laptop.cluster.wait(11)  # until the crashing one has been restarted again

    release("crash", "new", 1)
    laptop.cluster.wait(60)
    assert (laptop.container()["Image"], laptop.environment()["PASSWORD"]) == ("app:1", "new")
    assert [task.status.healthy for task in world.running_tasks.values()] == [True]
