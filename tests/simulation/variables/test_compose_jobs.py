"""Tests the top-level `jobs` of a compose file with `up` and `compose run`."""

import pytest

from common.model import Service, Task
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

FILE = """
services:
  db: {image: db, restart: always}
jobs:
  seed: {image: migrate, depends_on: [db], environment: {KEY: "${KEY}"}, triggers: {manual: true}}
  report: {image: migrate, environment: {KEY: "${KEY}"}, triggers: {manual: false, schedule: ["@every 1m"]}}
"""


@pytest.fixture
def shop(laptop: Checkout) -> Checkout:
    laptop.write({"compose.yaml": FILE})
    laptop.shoal("env set KEY=first")
    return laptop


def list_services(shop: Checkout) -> set[str]:
    services = shop.cluster.world.view.all(Service)
    return {each.spec.name.removeprefix("shop_") for each in services if not each.pending_delete}


def test_up_schedules_jobs_but_never_runs_a_manual_one(shop: Checkout) -> None:
    shop.shoal("up --wait --profile *")
    assert list_services(shop) == {"db", "report"}
    assert "start it with `shoal compose run seed`" in shop.shoal("up -d seed", 1)

    shop.shoal("env set KEY=second --apply")
    assert shop.environment("report") == {"KEY": "second"}
    shop.cluster.wait(130)
    assert len(shop.cluster.world.view.find(Task, "service", shop.service("report")["ID"])) >= 2

    shop.write({"compose.yaml": FILE.replace('manual: false, schedule: ["@every 1m"]', "manual: true")})
    shop.shoal("up --wait --yes")
    assert list_services(shop) == {"db"}


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("restart: always", "deploy: {placement: {constraints: [zone]}}", "services.db: invalid placement constraint"),
        ("@every 1m", "61 * * * *", "jobs.report: invalid schedule"),
        ("depends_on: [db]", "mem_limit: much", "jobs.seed.mem_limit"),
        ("depends_on: [db]", "mem_limit: 1k", "jobs.seed: invalid memory value"),
    ],
)
def test_config_and_plan_reject_the_same_files(shop: Checkout, old: str, new: str, message: str) -> None:
    shop.write({"compose.yaml": FILE.replace(old, new).replace("${KEY}", "value")})
    for command in ("compose config", "plan"):
        assert message in shop.shoal(command, 15)


def test_manual_job_may_lack_its_files_variables_and_profiles_until_it_runs(shop: Checkout) -> None:
    file = FILE.replace("depends_on: [db]", "depends_on: [tool], env_file: seed.env, mem_limit: '${MEMORY}m'")
    shop.write({"compose.yaml": file.replace("jobs:", "  tool: {image: db, profiles: [tools]}\njobs:")})
    shop.shoal("compose config -q")
    shop.shoal("up --wait")


def test_manual_job_may_get_the_source_of_a_mount_when_it_runs(shop: Checkout) -> None:
    shop.write({"compose.yaml": FILE.replace("depends_on: [db]", "volumes: ['${DUMP}:/dump']")})
    shop.shoal("up --wait")
    assert list_services(shop) == {"db", "report"}


def test_run_starts_a_manual_job_with_its_services(shop: Checkout) -> None:
    job = shop.shoal("compose run -d seed").split()[-1].removeprefix("shop_")
    assert list_services(shop) == {"db", job}
    assert shop.environment(job) == {"KEY": "first"}
    assert "the job must not be run manually" in shop.shoal("compose run -d report", 15)
