"""Tests which `shoal up` services restart although their files set no restart policy."""

import pytest
from msgspec.structs import replace

from common.compose.names import DEFAULT_RESTART_LABEL
from common.compose.runtime_policy import labels_for_node
from common.model import Task, TaskState
from common.reasons import Reason
from manager.state.services.health import assess_health
from manager.state.status.problems import find_task_problem
from manager.state.tasks.default_restart import can_restart_by_default
from manager.store.base import PutObject
from tests.simulation.shop import Shop, define

NO_POLICY = "it has no restart policy"


def database(listens: str = "5432", **keys: object) -> dict:
    """Return a service without `restart`, as the client normalizes it."""
    keys = {"restart": None, "volumes": ["data:/data"], "deploy": {"restart_policy": {"condition": "none"}}, **keys}
    return define(listens, **keys)


def running_ids(shop: Shop) -> list[str]:
    return [task.id for task in shop.running(shop.named("app").id)]


def end_task(shop: Shop, state: TaskState = TaskState.FAILED, reason: str = "") -> None:
    shop.report(reason, state=state, timestamp=shop.now, err="exit 137" if state is TaskState.FAILED else "")
    shop.advance(20)


def describe_problem(shop: Shop) -> str:
    problem = find_task_problem(shop.named("app"), assess_health(shop.view, shop.named("app")))
    return problem.text if problem else ""


@pytest.mark.parametrize("mount", ["data:/data", "/srv/db:/data", "/data"])
@pytest.mark.parametrize(
    ("state", "reason"),
    [(TaskState.FAILED, ""), (TaskState.FAILED, Reason.NODE_FAILED), (TaskState.SHUTDOWN, Reason.NODE_SHUT_DOWN)],
)
def test_database_returns_after_a_crash_or_reboot(mount: str, state: TaskState, reason: str) -> None:
    shop = Shop(app=database(volumes=[mount]))
    first = running_ids(shop)
    end_task(shop, state, reason)
    assert running_ids(shop) not in ([], first)


def test_database_is_retried_if_it_fails_before_it_listens_after_a_reboot() -> None:
    shop = Shop(app=database())
    shop.rejects_app = True
    end_task(shop, TaskState.SHUTDOWN, Reason.NODE_SHUT_DOWN)
    assert not running_ids(shop)

    shop.rejects_app = False
    shop.advance(30)
    assert running_ids(shop)


def test_exit_with_0_is_final() -> None:
    shop = Shop(app=database())
    end_task(shop, TaskState.COMPLETE)
    assert not running_ids(shop)


@pytest.mark.parametrize(
    "services",
    [
        {"app": database(restart="no")},
        {"app": database("")},
        {"app": database(volumes=["data:/data:ro", "/var/run/docker.sock:/var/run/docker.sock"])},
        {"app": database(), "web": define(depends_on={"app": {"condition": "service_completed_successfully"}})},
    ],
    ids=["declared", "no port", "no volume", "awaited"],
)
def test_other_service_stays_down_and_reports_why(services: dict) -> None:
    shop = Shop(**services)
    end_task(shop)
    assert not running_ids(shop)
    assert NO_POLICY in describe_problem(shop)


def test_development_node_keeps_composes_default() -> None:
    spec = Shop(app=database()).named("app").spec
    assert can_restart_by_default(spec)
    assert not can_restart_by_default(replace(spec, labels=labels_for_node(spec.labels, is_development=True)))


def test_tool_that_replaces_the_servers_command_runs_once() -> None:
    shop = Shop(app=database())
    deploy = {"restart_policy": {"condition": "none"}, "update_config": {"failure_action": "continue"}}
    shop.deploy(app=database("", exits=1, command="pg_restore", deploy=deploy))
    shop.advance(120)

    app = shop.named("app")
    runs = [task for task in shop.view.find(Task, "service", app.id) if task.spec_version == app.spec_version]
    assert [task.status.state for task in runs] == [TaskState.FAILED]


def test_first_deploy_after_an_upgrade_is_no_update() -> None:
    shop = Shop(app=database())
    app = shop.named("app")
    labels = {name: value for name, value in app.spec.labels.items() if name != DEFAULT_RESTART_LABEL}
    shop.commit(PutObject(replace(app, spec=replace(app.spec, labels=labels), listening_version=0)))
    first = running_ids(shop)

    shop.deploy()
    shop.advance(20)
    assert {step.action for step in shop.plan.steps} == {"keep"}
    assert running_ids(shop) == first
    assert shop.named("app").previous_spec is None

    end_task(shop)
    assert running_ids(shop)
