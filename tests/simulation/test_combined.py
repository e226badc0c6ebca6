"""Tests that updates, canaries, rollbacks, autoscaling, schedules, dependencies, drains and leader changes work together.

Set SHOAL_COMBINED_SEEDS to run more seeds. A failure prints the history of its seed.
"""

import os
from collections.abc import Callable

import pytest

from common.model import Service
from manager.controllers.autoscale import tracker
from manager.loops.services import replicated, restart, schedules
from manager.state.services import health as health_module
from manager.state.services.health import CONVERGING, FAILED, HEALTHY, assess_health
from manager.state.tasks.canary import awaits_approval, is_update_paused
from manager.state.tasks.runs import COMPLETE, active_job_runs, list_job_runs
from manager.state.tasks.slots import desired_replicas
from tests.simulation.combined_world import CONDITIONS, GOOD, NODES, CombinedWorld, image_of

pytestmark = pytest.mark.long

MAX_SEEDS_PER_BUG = 200  # the search stops at the first failure
SEEDS = range(int(os.environ.get("SHOAL_COMBINED_SEEDS", "20")))
ACTIONS = 30
SETTLING_TIME = 600  # seconds; exceeds the longest restart backoff


def check_waiting_commands_terminate(world: CombinedWorld) -> None:
    """Check that no service is still "changing". In every other state, a waiting command returns or reports the obstacle."""
    changing = set(CONDITIONS)
    runs = {run.iteration for run in active_job_runs(world.service("cron"))}
    for _ in range(SETTLING_TIME // 10):
        world.wait(10)
        healths = {name: assess_health(world.view, world.service(name)) for name in CONDITIONS}
        changing &= {
            name for name, health in healths.items() if health.state == CONVERGING and not health.awaits_approval
        }
        runs &= {run.iteration for run in active_job_runs(world.service("cron")) if healths["cron"].state == HEALTHY}
        if not changing and not runs:
            return
    reasons = {name: assess_health(world.view, world.service(name)) for name in changing}
    raise AssertionError(f"commands wait forever for services {reasons} and runs {runs}")


def needs_correction(world: CombinedWorld, service: Service) -> bool:
    is_broken = not image_of(service.spec.task_template).startswith(GOOD)
    return is_broken or (is_update_paused(service) and not awaits_approval(service))


def correct_specs(world: CombinedWorld, corrected: set[str]) -> None:
    """Do what an operator would: deploy a working version of each broken service once, start the stopped ones and approve canaries."""
    for name in CONDITIONS:
        if name not in corrected and needs_correction(world, world.service(name)):
            corrected.add(name)
            world.deploy(name, GOOD)
        elif world.service(name).stopped or assess_health(world.view, world.service(name)).state == FAILED:
            world.history.append(f"start {name}")
            world.start(world.service(name))
        world.approve(world.service(name))


def find_unmet_requests(world: CombinedWorld, first_run: int) -> list[str]:
    """Describe the services that are not healthy, or do not run their current image with the requested capacity."""
    problems = []
    for service in world.view.all(Service):
        health, rule = assess_health(world.view, service), service.spec.autoscale
        replicas = desired_replicas(service.spec.mode)
        expected = len(NODES) if replicas is None else replicas
        if rule:
            expected = min(max(rule.min, int(world.queue_length) if rule.url else 0, world.has_requests), rule.max)
        images = [world.image(task) for task in world.running(service.id)]
        if health.state != HEALTHY or needs_correction(world, service) or service.stopped:
            problems.append(f"{service.id} is blocked: {health}")
        elif service.id == "cron":
            if not any(run.state == COMPLETE and run.iteration >= first_run for run in list_job_runs(service)):
                problems.append(f"cron is blocked: {list_job_runs(service)}")
        elif service.id != "migrate" and images != [image_of(service.spec.task_template)] * expected:
            problems.append(f"{service.id} lacks capacity: needs {expected} tasks, and runs {images}")
    return problems


def check_corrected_specs_converge(world: CombinedWorld) -> None:
    first_run = max((run.iteration for run in list_job_runs(world.service("cron"))), default=0) + 1
    corrected: set[str] = set()
    for _ in range(2 * SETTLING_TIME // 60):
        correct_specs(
            world, corrected
        )  # repeated, because an update can still fail or roll back after an earlier fault
        world.wait(60)
        if not (problems := find_unmet_requests(world, first_run)):
            return
    raise AssertionError("; ".join(problems))


def simulate(seed: int) -> None:
    world = CombinedWorld(seed)
    try:
        for _ in range(ACTIONS):
            world.act()
        for node in NODES:
            world.set_node(node, state="ready", availability="active")
        check_waiting_commands_terminate(world)
        check_corrected_specs_converge(world)
    except AssertionError as error:
        error.add_note("\n".join(world.history))
        raise


@pytest.mark.parametrize("seed", SEEDS)
def test_features_compose(seed: int) -> None:
    simulate(seed)


def scaling_uses_the_new_version(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(replicated, "choose_task_version", lambda service, *_: service.spec_version)


def blocked_runs_keep_their_spec(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(schedules, "is_run_blocked", lambda tasks: False)


def requests_do_not_wake_a_service(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(tracker, "has_recent_requests", lambda *_: False)


def health_ignores_dependencies(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(health_module, "_assess_dependencies", lambda *_: None)


def drains_repeat_runs(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(restart, "must_not_restart_elsewhere", lambda *_: False)


def simulate_until_failure(first_seed: int) -> None:
    """Start at a seed that is known to trigger the bug. The others matter once the simulation changes."""
    for seed in range(first_seed, first_seed + MAX_SEEDS_PER_BUG):
        simulate(seed)


@pytest.mark.parametrize(
    ("inject_bug", "violation", "first_seed"),
    [
        (scaling_uses_the_new_version, "unapproved version .* has spread", 7),
        (blocked_runs_keep_their_spec, "cron is blocked", 27),
        (requests_do_not_wake_a_service, "web lacks capacity", 0),
        (health_ignores_dependencies, "commands wait forever", 0),
        (drains_repeat_runs, "has started twice", 1),
    ],
)
def test_simulation_detects_injected_bug(
    inject_bug: Callable[[pytest.MonkeyPatch], None], violation: str, first_seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    inject_bug(monkeypatch)
    with pytest.raises(AssertionError, match=violation):
        simulate_until_failure(first_seed)
