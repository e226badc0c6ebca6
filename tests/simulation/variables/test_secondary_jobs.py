"""Tests that the failed job of another compose file is only a notice, and that other failures stay problems."""

import pytest

from manager.controllers.notifications.alert_rules import build_alerts
from manager.findings.finder import Finder
from manager.findings.stack_state import describe_stack_state
from tests.simulation.sequences.target import Disturbance
from tests.simulation.sequences.world import VAULT
from tests.simulation.variables.checkout import STACK_PATH, Checkout

pytestmark = pytest.mark.long

STATUS_PATH = "/shoal/v1/cluster/status?stack=shop"


def write_files(checkout: Checkout, image: str = "app:1", test: str = "") -> None:
    application = f"services: {{web: {{image: '{image}'}}}}"
    checkout.write({"compose.yaml": application, "prod.yaml": f"name: shop\n{application}"})
    checkout.write({"test.yaml": f"name: shop\nservices: {{test: {{image: migrate-crash, {test}}}}}"})


def list_subjects(checkout: Checkout, field: str) -> set[str]:
    return {each["Subject"] for each in checkout.cluster.get(STATUS_PATH)[field]}


@pytest.mark.parametrize("file", ["", "-f prod.yaml"])
@pytest.mark.parametrize("image", ["app:1", "app:2"])
def test_failed_test_is_a_notice_and_fails_only_its_own_deploy(laptop: Checkout, file: str, image: str) -> None:
    write_files(laptop)
    laptop.shoal(f"up --wait {file}")
    laptop.shoal("up --wait -f test.yaml", code=1)
    laptop.cluster.wait(15)
    assert (list_subjects(laptop, "Problems"), list_subjects(laptop, "Notices")) == (set(), {"shop_test"})
    assert laptop.cluster.get(STACK_PATH)["Revisions"][-1]["Status"] == "failed"

    write_files(laptop, image)
    assert "shop_test" not in laptop.shoal(f"up --wait {file}")
    laptop.cluster.wait(15)
    assert "job shop_test, which was deployed from other compose files" in " ".join(laptop.shoal("status shop").split())
    assert laptop.cluster.get(STACK_PATH)["Revisions"][-1]["Status"] == "succeeded"

    view = laptop.cluster.world.view
    assert describe_stack_state(view, "shop") == "running"
    alerts = build_alerts(Finder(view, None, VAULT.unseal_secret, uses_raft=False).check_all())
    assert "shop_test" not in {alert.subject for alert in alerts.values()}
    laptop.shoal("up --wait -f test.yaml", code=1)


def test_stopped_test_does_not_fail_the_next_deploy(laptop: Checkout) -> None:
    write_files(laptop)
    laptop.shoal("up --wait")
    laptop.shoal("up --wait -f test.yaml", code=1)
    laptop.shoal("compose -f test.yaml stop")
    laptop.shoal("up --wait")
    assert laptop.cluster.get(STACK_PATH)["Revisions"][-1]["Status"] == "succeeded"


def test_job_that_fails_during_a_deploy_does_not_fail_it(laptop: Checkout) -> None:
    write_files(laptop)
    laptop.shoal("up --wait")
    write_files(laptop, "app:2")
    laptop.cluster.run_command(laptop.directory, ["up", "--wait", "-f", "test.yaml"], Disturbance(0.1, "KILL"))
    assert laptop.cluster.get(STACK_PATH)["Revisions"][-1]["Status"] == "deploying"
    laptop.shoal("up --wait")
    laptop.cluster.wait(30)
    statuses = [revision["Status"] for revision in laptop.cluster.get(STACK_PATH)["Revisions"]]
    assert statuses == ["succeeded", "failed", "succeeded"]


@pytest.mark.parametrize("setting", ["restart: always", "restart: 'on-failure:1'", "ports: ['8080:80']"])
def test_crashing_server_of_a_second_project_is_a_problem(laptop: Checkout, setting: str) -> None:
    write_files(laptop, test=setting)
    laptop.shoal("up --wait")
    laptop.shoal("up --wait -f test.yaml", code=1)
    laptop.cluster.wait(60)
    assert list_subjects(laptop, "Problems") == {"shop_test"}


@pytest.mark.parametrize("has_second_project", [False, True])
def test_failed_job_of_the_main_project_is_a_problem(laptop: Checkout, has_second_project: bool) -> None:
    write_files(laptop, "migrate-crash")
    laptop.write({"monitoring.yaml": "name: shop\nservices: {grafana: {image: app}}"})
    laptop.shoal("up --wait", code=1)
    if has_second_project:
        laptop.shoal("up --wait -f monitoring.yaml")
    assert list_subjects(laptop, "Problems") == {"shop_web"}
