"""Tests that rollbacks spare good releases, and that the stable version keeps serving after a failed one."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Deployment, Task, TaskState
from common.model.task import LISTENING_UNHEALTHY_MESSAGE, LOADING_MESSAGE, UNHEALTHY_ERROR
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.revisions import default_rollback_revision, deployment_from_revision, get_stack_revision
from manager.stacks.services.rerun import start_service
from manager.state.services.policy import service_policy
from manager.state.tasks.specs import apply_service_spec, task_route_ports
from manager.store.base import DeleteObject, PutObject
from tests.harness.findings import list_alerts
from tests.simulation.test_bad_releases import PORT, SHAPES, Site, define_service, start_site
from tests.simulation.test_stacks import VAULT, plan

pytestmark = pytest.mark.long

ALWAYS = {"restart": "always"}
AFTER_MIGRATION = PORT | ALWAYS | {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
COMPLETES, FAILS, KEEPS_RUNNING = "daemonizes", "import-error", "long"


def release(site: Site, migration: str, web: str, **deploy: Any) -> None:
    migrate = define_service(migration, {"environment": {"RELEASE": web}})
    site.deploy_services({"migrate": migrate, "web": define_service(web, AFTER_MIGRATION, **deploy)})


def roll_back(site: Site) -> None:
    revision = get_stack_revision(site.stack, default_rollback_revision(site.stack))
    prepared = prepare_deployment("shop", deployment_from_revision(site.stack, revision, VAULT, ""))
    site.commit(*plan_deploy(site.view, prepared, VAULT, restored=revision, ids=site.new_id).changes)
    site.run(30)


def stop_and_start(site: Site) -> None:
    site.commit(PutObject(replace(site.named(), stopped=True)))
    site.run(10)
    assert site.serving() == []
    site.commit(*start_service(site.view, site.named(), site.new_id))
    site.run(5)


def report_status(site: Site, task: Task, **fields: Any) -> None:
    task = site.view.get(Task, task.id)
    site.commit(PutObject(replace(task, status=replace(task.status, **fields))))


def start_slow_update(shape: str) -> tuple[Site, Task]:
    site = start_site(SHAPES[shape])
    site.deploy("slow", SHAPES[shape], 20)
    task = site.tasks(site.named().id)[-1]
    assert UNHEALTHY_ERROR in task.status.err
    return site, task


@pytest.mark.parametrize("shape", ["route", "port-volume"])
def test_slow_starter_is_left_alone_until_it_is_healthy(shape: str) -> None:
    site, task = start_slow_update(shape)
    site.advance(280)
    assert site.outcomes() == ["succeeded", "deploying"]
    report_status(site, task, healthy=True, err="")
    site.run(6)
    assert [serving.id for serving in site.serving_tasks()] == [task.id]
    assert site.outcomes() == ["succeeded", "succeeded"]


@pytest.mark.parametrize(("shape", "state"), [("route", "rollback_completed"), ("port-volume", "updating")])
def test_unhealthy_task_that_listens_fails_before_the_deadline_unless_it_has_a_volume(shape: str, state: str) -> None:
    site, task = start_slow_update(shape)
    report_status(site, task, message=LISTENING_UNHEALTHY_MESSAGE, stateless=shape == "route")
    site.run(10)
    assert site.update_state() == state
    site.advance(300)
    assert (site.serving(), site.outcomes()) == (["good"], ["succeeded", "failed"])
    assert [alert.topic for alert in list_alerts(site.view)] == ["deploys"]


@pytest.mark.parametrize(("crashes", "served", "outcome"), [(True, "good", "failed"), (False, "better", "succeeded")])
def test_trial_waits_for_a_task_that_is_still_loading(crashes: bool, served: str, outcome: str) -> None:
    site = start_site(PORT)
    site.deploy("better", PORT, 2)
    task = site.tasks(site.named().id)[-1]
    report_status(site, task, message=LOADING_MESSAGE)
    site.run(20)
    assert sorted(site.serving()) == ["better", "good"]

    if crashes:
        site.report(site.view.get(Task, task.id), TaskState.FAILED)
    else:
        report_status(site, task, message="started")
    site.run(10)
    assert (site.serving(), site.outcomes()[-1]) == ([served], outcome)


def test_rollback_completes_after_the_restored_task_has_loaded() -> None:
    site = start_site({})
    site.deploy(FAILS, {}, 2)
    task = site.tasks(site.named().id)[-1]
    report_status(site, task, message=LOADING_MESSAGE)
    site.run(20)
    assert site.update_state() == "rollback_started"

    report_status(site, task, message="started")
    site.run(6)
    assert site.update_state() == "rollback_completed"


def test_slow_starter_survives_a_brief_outage_of_its_node() -> None:
    site, task = start_slow_update("port-volume")
    site.set_node(task.node_id, state="down")
    site.advance(40)
    assert site.outcomes() == ["succeeded", "deploying"]

    site.set_node(task.node_id, state="ready")
    report_status(site, task, healthy=True, err="")
    site.run(6)
    assert [serving.id for serving in site.serving_tasks()] == [task.id]
    assert site.outcomes() == ["succeeded", "succeeded"]


def test_rollback_ends_the_wait_for_a_slow_starter() -> None:
    site, _ = start_slow_update("port-volume")
    roll_back(site)
    assert (site.serving(), site.outcomes()[-1]) == (["good"], "succeeded")


@pytest.mark.parametrize("shape", ["route", "route-volume"])
@pytest.mark.parametrize("declared", [True, False])
@pytest.mark.parametrize(("seconds", "served"), [(60, "v2"), (200, "v1")])
def test_exits_do_not_count_while_the_database_starts(shape: str, declared: bool, seconds: int, served: str) -> None:
    site = Site()
    web = SHAPES[shape] | {"depends_on": ["db"] if declared else []}
    site.fails = lambda task: site.image(task) == "v2"
    for version in ("v1", "v2"):
        db = define_service("postgres", {"volumes": ["db:/db"], "environment": {"RELEASE": version}})
        site.deploy_services({"db": db, "web": define_service(version, web)}, seconds, volumes={"db": {}, "data": {}})
    site.fails = lambda task: False
    site.run(30)
    assert site.serving() == [served]
    assert site.outcomes()[-1] == {"v1": "failed", "v2": "succeeded"}[served]


def test_two_exiting_services_both_wait_for_an_undeclared_database() -> None:
    site = Site()
    site.fails = lambda task: site.image(task).endswith("v2")
    for version in ("v1", "v2"):
        db = define_service("postgres", {"volumes": ["db:/db"], "environment": {"RELEASE": version}})
        api = define_service(f"api-{version}", ALWAYS | {"volumes": ["api:/api"]})
        web = define_service(version, SHAPES["route"])
        site.deploy_services({"db": db, "api": api, "web": web}, 60, volumes={"db": {}, "api": {}})
    site.fails = lambda task: False
    site.run(90)
    assert (site.serving(), site.outcomes()[-1]) == (["v2"], "succeeded")


@pytest.mark.parametrize("migration", [FAILS, KEEPS_RUNNING])
@pytest.mark.parametrize("action", ["rollback", "pause"])
def test_stable_version_returns_after_a_stop_while_the_migration_has_not_completed(migration: str, action: str) -> None:
    site = Site()
    release(site, COMPLETES, "v1")
    release(site, migration, "v2", replicas=3, update_config={"failure_action": action})
    assert site.serving() == ["v1"]
    stop_and_start(site)
    assert site.serving() == ["v1"]

    release(site, COMPLETES, "v3", replicas=3)
    assert site.serving() == ["v3"] * 3
    assert not any("v2" in images for images in site.history)


def test_service_that_was_stopped_for_a_migration_stays_stopped_until_it_has_completed() -> None:
    site = Site()
    release(site, COMPLETES, "v1")
    site.commit(PutObject(replace(site.named(), stopped=True)))
    site.run(5)
    release(site, KEEPS_RUNNING, "v2")
    assert not any(site.history)
    site.report(site.serving_tasks("migrate")[0], TaskState.COMPLETE)
    site.run(10)
    assert site.serving() == ["v2"]


def test_stop_does_not_complete_an_update() -> None:
    site, _ = start_slow_update("route")
    stop_and_start(site)
    site.run(20)
    site.advance(310)
    assert (site.serving(), site.outcomes()) == (["good"], ["succeeded", "failed"])


def test_rollback_restores_a_working_revision_that_was_replaced_in_its_monitor_period() -> None:
    site = Site()
    site.deploy("good", SHAPES["route"], 4)
    site.deploy("good-2", SHAPES["route"])
    assert site.outcomes() == ["superseded", "succeeded"]
    roll_back(site)
    assert site.serving() == ["good"]


def test_rollback_runs_no_migration() -> None:
    site = Site()
    release(site, COMPLETES, "v1")
    release(site, COMPLETES, "v2")
    runs = [task.id for task in site.tasks(site.named("migrate").id)]
    roll_back(site)
    stop_and_start(site)
    assert (site.serving(), site.outcomes()) == (["v1"], ["succeeded"] * 3)
    assert [task.id for task in site.tasks(site.named("migrate").id)] == runs


@pytest.mark.parametrize("is_legacy", [False, True])
def test_partial_revision_records_the_definitions_that_run(is_legacy: bool) -> None:
    site = Site()
    for worker in ("v1", FAILS):
        site.deploy_services({"web": define_service("v1", PORT), "worker": define_service(worker, ALWAYS)})
    if is_legacy:
        site.commit(PutObject(replace(site.stack, revisions=[replace(r, progress={}) for r in site.stack.revisions])))

    services = {"web": define_service("v2", PORT), "worker": define_service("v2", ALWAYS)}
    site.commit(*plan(site, Deployment(project={"services": services}, only=["web"])).changes)
    site.run(10)
    recorded = site.stack.current_revision.project["services"]
    assert {key: service["image"] for key, service in recorded.items()} == {"web": "v2", "worker": "v1"}
    assert site.outcomes() == ["succeeded", "failed", "succeeded"]


def test_failed_legacy_revision_stays_failed_if_the_failed_service_was_removed() -> None:
    site = Site()
    for worker in ("v1", FAILS):
        site.deploy_services({"web": define_service("v1", PORT), "worker": define_service(worker, ALWAYS)})
    error = site.stack.current_revision.error

    revisions = [replace(revision, progress={}) for revision in site.stack.revisions]
    removed = site.named("worker")
    site.commit(*map(DeleteObject, site.view.find(Task, "service", removed.id)), DeleteObject(removed))
    site.commit(PutObject(replace(site.stack, revisions=revisions)))
    site.run(10)

    assert site.outcomes() == ["succeeded", "failed"]
    assert site.stack.current_revision.error == error


def test_restored_version_must_open_its_ports_before_the_rollback_completes() -> None:
    site = start_site(SHAPES["port-volume"])
    site.deploy(FAILS, SHAPES["port-volume"], 1)
    assert site.update_state() == "rollback_started"
    assert task_route_ports(site.named(), site.tasks(site.named().id)[-1]) == (80,)


@pytest.mark.parametrize(
    ("shape", "deploy", "expected"),
    [
        ("port", {}, ("start-first", "rollback")),
        ("port-volume", {}, ("stop-first", "rollback")),
        ("port", {"update_config": {"parallelism": 2}}, ("start-first", "rollback")),
        ("port", {"update_config": {"order": "stop-first"}}, ("stop-first", "rollback")),
        ("port", {"update_config": {"failure_action": "pause"}}, ("start-first", "pause")),
    ],
)
def test_plan_shows_the_order_and_the_failure_action(shape: str, deploy: Any, expected: tuple[str, str]) -> None:
    project = {"services": {"web": define_service("better", SHAPES[shape], **deploy)}, "volumes": {"data": {}}}
    step = plan(start_site(SHAPES[shape]), Deployment(project=project)).plan.steps[-1]
    assert (step.order, step.failure_action) == expected


def test_ready_timeout_sets_the_deadline() -> None:
    site = start_site(PORT)
    site.deploy("slow", PORT | {"x-shoal": {"ready_timeout": "20s"}}, 34)
    assert site.update_state() == "updating"
    site.run(3)
    assert site.update_state() == "rollback_completed"


def test_policy_is_resolved_again_after_an_older_manager_has_changed_the_spec() -> None:
    service = start_site(PORT).named()
    updated = apply_service_spec(service, replace(service.spec, labels={}))
    assert updated.policy.update.failure_action == "rollback"
    assert service_policy(updated).update.failure_action == "pause"


def test_rollback_skips_a_long_migration_that_no_service_waits_for() -> None:
    site = Site()
    for version in ("v1", "v2"):
        site.deploy_services({"migrate": define_service(version, {}), "web": define_service(version, PORT)})
        site.report(site.serving_tasks("migrate")[0], TaskState.COMPLETE)
        site.run(1)
    roll_back(site)
    assert (site.serving(), site.serving("migrate")) == (["v1"], [])
