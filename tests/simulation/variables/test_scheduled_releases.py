"""Tests that a scheduled job keeps its last working version if its release fails, and misses no run for that."""

import json
from itertools import pairwise
from typing import Any

import pytest

from common.model import Service, Task, TaskState
from common.model.service import JobRun
from manager.state.tasks.specs import task_spec
from tests.simulation.sequences.project import Container
from tests.simulation.variables.checkout import AnyProjectWorld, Checkout

pytestmark = pytest.mark.long

PERIOD = 60  # seconds between runs
MIGRATED = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
CRASH = {"environment": ["MODE=crash"]}


@pytest.fixture(autouse=True)
def jobs_complete(monkeypatch: pytest.MonkeyPatch) -> None:
    describe = AnyProjectWorld.container

    def container(world: AnyProjectWorld, task: Task) -> Container:
        return describe(world, task)._replace(role="migrate") if task.job_iteration else describe(world, task)

    monkeypatch.setattr(AnyProjectWorld, "container", container)


def write(laptop: Checkout, tag: str, **overrides: dict[str, Any]) -> None:
    schedule = {"x-shoal": {"schedule": {"cron": "* * * * *", "overlap": "forbid"}}}
    services = {
        "migrate": {"image": f"migrate:{tag}"},
        "web": {"image": f"app:{tag}", "ports": ["80:80"], **MIGRATED},
        "invoices": {"image": f"app:{tag}", **schedule, **MIGRATED},
        "backup": {"image": f"backup:{tag}", **schedule},
        "worker": {"image": f"app:{tag}", "restart": "always"},
    }
    services = {key: service | overrides.get(key, {}) for key, service in services.items()}
    laptop.write({"compose.yaml": f"services: {json.dumps(services)}"})


def release(laptop: Checkout, tag: str, code: int = 0, **overrides: dict[str, Any]) -> str:
    write(laptop, tag, **overrides)
    return laptop.shoal("up --wait", code)


def stored(laptop: Checkout, name: str = "invoices") -> Service:
    return laptop.cluster.world.view.find(Service, "name", f"shop_{name}")[0]


def images(laptop: Checkout) -> list[str]:
    return [laptop.container(name)["Image"] for name in ("web", "invoices", "backup", "worker")]


def wait_for_runs(laptop: Checkout) -> set[str]:
    """Let some runs pass, and check that each due time has had one. Return the images that the recorded runs have started."""
    laptop.cluster.wait(2 * PERIOD)
    job = stored(laptop)
    runs: list[JobRun] = job.job_status.runs
    assert {run.state for run in runs[:-1]} == {"complete"}, runs
    assert {(later.due - run.due).total_seconds() for run, later in pairwise(runs)} == {PERIOD}

    view = laptop.cluster.world.view
    done = [task for task in view.find(Task, "service", job.id) if task.status.state is TaskState.COMPLETE]
    assert len({task.job_iteration.index for task in done}) == len(done)
    return {task_spec(view, task).container_spec.image for task in done}


def test_job_keeps_its_version_if_the_migration_fails(laptop: Checkout) -> None:
    release(laptop, "1")
    output = release(laptop, "2", 1, migrate=CRASH)
    assert "invoices: the job keeps its previous version because" in output
    assert "the service is down" not in output
    assert "`shoal service logs shop_migrate`" in output
    assert wait_for_runs(laptop) == {"app:1"}
    assert images(laptop) == ["app:1", "app:1", "backup:2", "app:2"]

    release(laptop, "3", 1, migrate=CRASH)
    assert wait_for_runs(laptop) == {"app:1"}

    release(laptop, "4")
    assert "app:4" in wait_for_runs(laptop)
    assert stored(laptop).fallback is None


@pytest.mark.parametrize("delay", [0, 25, 35, 45])
def test_job_misses_no_run_while_a_failing_migration_is_retried(laptop: Checkout, delay: int) -> None:
    release(laptop, "1")
    laptop.cluster.wait(delay)
    release(laptop, "2", 1, migrate=CRASH | {"restart": "on-failure"})
    assert wait_for_runs(laptop) == {"app:1"}


def test_unchanged_job_is_not_blocked_by_a_later_migration(laptop: Checkout) -> None:
    release(laptop, "1")
    release(laptop, "2", 1, migrate=CRASH, invoices={"image": "app:1"})
    assert wait_for_runs(laptop) == {"app:1"}


def test_job_follows_a_service_with_its_image(laptop: Checkout) -> None:
    release(laptop, "1")
    output = release(laptop, "2", 1, web=CRASH)
    assert "the job keeps its previous version because web, which has the same image, was rolled back" in output
    assert output.index("service web:") < output.index("service invoices:")
    assert "Serving now in" not in output
    wait_for_runs(laptop)
    assert images(laptop) == ["app:1", "app:1", "backup:2", "app:2"]

    release(laptop, "2")
    assert images(laptop) == ["app:2", "app:2", "backup:2", "app:2"]


def test_job_follows_a_rejected_canary(laptop: Checkout) -> None:
    canary = {"deploy": {"replicas": 2, "update_config": {"canary": 1}}}
    release(laptop, "1", web=canary)
    release(laptop, "2", web=canary)
    assert "scheduled job shop_invoices is rolled back too" in laptop.shoal("service rollback --detach shop_web")
    assert images(laptop)[:2] == ["app:1", "app:1"]


def test_job_stays_if_a_later_update_is_rolled_back(laptop: Checkout) -> None:
    release(laptop, "1")
    release(laptop, "2")
    laptop.shoal("service update --env-add MODE=crash shop_web", 1)
    release(laptop, "2", 1, web=CRASH)
    assert images(laptop)[:2] == ["app:2", "app:2"]


def test_failed_run_does_not_roll_its_job_back(laptop: Checkout) -> None:
    release(laptop, "1")
    release(laptop, "2", invoices=CRASH)
    laptop.cluster.wait(2 * PERIOD)
    assert "failed" in laptop.shoal("service history shop_invoices")
    assert images(laptop)[:2] == ["app:2", "app:2"]


def test_new_job_waits_for_its_migration(laptop: Checkout) -> None:
    release(laptop, "1", 1, migrate=CRASH)
    laptop.cluster.wait(PERIOD)
    history = laptop.shoal("service history --format '{{.State}} {{.Error}}' shop_invoices")
    assert history.splitlines()[-1].startswith("waiting waiting for migrate")


def release_with_files(laptop: Checkout, tag: str, **overrides: dict[str, Any]) -> None:
    (laptop.directory / "src").mkdir(exist_ok=True)
    laptop.write({"src/release": tag})
    has_crash = any("environment" in each for each in overrides.values())
    shared = {key: each | {"volumes": ["./src:/src"]} for key, each in overrides.items() if key != "migrate"}
    write(laptop, tag, **(overrides | shared))
    laptop.shoal("up --wait --yes", int(has_crash))
    laptop.cluster.wait(PERIOD)


def test_job_does_not_roll_back_a_worker_that_shares_its_files(laptop: Checkout) -> None:
    release_with_files(laptop, "1", invoices={}, worker={})
    release_with_files(laptop, "2", invoices={}, worker={}, migrate=CRASH)
    assert images(laptop) == ["app:1", "app:1", "backup:2", "app:2"]


def test_job_follows_a_service_that_returns_with_shared_files(laptop: Checkout) -> None:
    late = {"image": "other", "depends_on": ["web"]}
    release_with_files(laptop, "1", web={}, worker=late)
    release_with_files(laptop, "2", web={}, worker=late | CRASH)
    assert images(laptop)[:2] == ["app:1", "app:1"]
