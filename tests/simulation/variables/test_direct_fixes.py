"""Tests that a direct update which fixes a failed deploy is reported as a recovery, and never as a rollback."""

import pytest

from common.model import Alert
from manager.controllers.notifications.alert_rules import alert_resolution_message
from manager.findings.finding import SERVICES
from manager.findings.stack_state import describe_stack_state
from manager.findings.stacks import stack_findings
from manager.stacks.revisions import find_stack
from tests.simulation.variables.checkout import STACK_PATH, Checkout

pytestmark = pytest.mark.long


def deploy(user: Checkout, mode: str, *, code: int = 0) -> None:
    updates = "deploy: {update_config: {failure_action: pause}}" if user.cluster.get(STACK_PATH) else ""
    service = f"{{image: app, restart: always, environment: {{MODE: {mode}}}, {updates}}}"
    user.write({"compose.yaml": f"services: {{web: {service}}}"})
    user.shoal("up --wait", code)
    user.cluster.wait(60)


def set_mode(user: Checkout, mode: str) -> None:
    user.shoal(f"service update -d --env-add MODE={mode} shop_web")
    user.cluster.wait(120)


def read_outcome(user: Checkout) -> tuple[str, str]:
    revision = user.cluster.get(STACK_PATH)["Revisions"][-1]
    return revision["Status"], revision["Message"]


def assert_recovered(user: Checkout) -> None:
    view = user.cluster.world.view
    assert not [*stack_findings(view, find_stack(view, "shop"))]
    assert describe_stack_state(view, "shop") == "running"
    alert = Alert(topic=SERVICES, subject="shop_web", stack="shop", level="error", text="it crashes")
    assert alert_resolution_message(view, alert) == "service shop_web is healthy again"


@pytest.mark.parametrize(("earlier", "fix"), [("", "fixed"), ("working", "fixed"), ("working", "working")])
def test_direct_fix_keeps_the_cause_of_the_failure(laptop: Checkout, earlier: str, fix: str) -> None:
    if earlier:
        deploy(laptop, earlier)
    deploy(laptop, "crash", code=1)
    failure = read_outcome(laptop)
    assert failure[0] == "failed"

    set_mode(laptop, fix)
    assert read_outcome(laptop) == failure
    assert_recovered(laptop)
    assert "rolled back" not in laptop.shoal("status")


def test_rollback_of_a_later_direct_update_is_not_blamed_on_the_revision(laptop: Checkout) -> None:
    deploy(laptop, "crash", code=1)
    failure = read_outcome(laptop)
    set_mode(laptop, "fixed")
    set_mode(laptop, "crash-again")
    assert laptop.service()["UpdateStatus"]["State"] == "rollback_completed"
    assert read_outcome(laptop) == failure


def test_rollback_of_a_failed_service_is_reported_as_one(laptop: Checkout) -> None:
    deploy(laptop, "working")
    deploy(laptop, "crash", code=1)
    laptop.shoal("service rollback shop_web")
    assert describe_stack_state(laptop.cluster.world.view, "shop") == "rolled back"


@pytest.mark.parametrize("kind", ["restart: 'no'", "deploy: {mode: replicated-job, restart_policy: {condition: none}}"])
def test_direct_fix_of_a_job_ends_the_failure_of_its_stack(laptop: Checkout, kind: str) -> None:
    job = f"{{image: migrate, environment: {{MODE: crash}}, {kind}}}"
    laptop.write({"compose.yaml": f"services: {{web: {job}, db: {{image: app}}}}"})
    laptop.shoal("up --wait", 1)
    laptop.cluster.wait(60)
    failure = read_outcome(laptop)

    set_mode(laptop, "fixed")
    assert read_outcome(laptop) == failure
    assert describe_stack_state(laptop.cluster.world.view, "shop") == "running"


@pytest.mark.parametrize(("flag", "code", "status"), [("--wait", 1, "failed"), ("-d", 0, "superseded")])
def test_deploy_of_another_service_succeeds_after_a_direct_fix(
    laptop: Checkout, flag: str, code: int, status: str
) -> None:
    web = "{image: app, restart: always, environment: {MODE: crash}}"
    db = "{image: app, environment: {LEVEL: '${LEVEL}'}}"
    laptop.write({"compose.yaml": f"services: {{web: {web}, db: {db}}}"})
    laptop.shoal("env set LEVEL=info")
    laptop.shoal(f"up {flag}", code)
    set_mode(laptop, "fixed")

    laptop.shoal("up --wait db")  # adds no revision
    assert read_outcome(laptop)[0] == status

    laptop.shoal("env set LEVEL=debug --apply")
    laptop.cluster.wait(60)
    assert read_outcome(laptop) == ("succeeded", "")
    assert laptop.environment()["MODE"] == "fixed"
