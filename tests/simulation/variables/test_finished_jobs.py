"""Tests that every command applies the manager's rule about finished and canceled jobs."""

import json
from unittest.mock import patch

import msgspec
import pytest
from msgspec.structs import replace

from common.model import Service, Stack, Task, TaskState
from manager.store.base import PutObject
from tests.simulation.variables.checkout import STACK_PATH, Checkout
from worker.api.projects.reading import read_compose_project

pytestmark = pytest.mark.long

KEY = "environment: {KEY: '${KEY}'}"
COMPLETED = "{condition: service_completed_successfully}"
APPLICATION = f"""
services:
  web: {{image: app, restart: always, {KEY}, depends_on: {{migrate: {COMPLETED}}}}}
  migrate: {{image: migrate, {KEY}}}
  warm: {{image: migrate, {KEY}}}
  restore: {{image: migrate, profiles: [tools], {KEY}}}
  importer: {{image: app, profiles: [tools], {KEY}}}
  adminer: {{image: app, profiles: [tools], restart: always}}
  viewer: {{image: app, profiles: [tools], restart: always, {KEY}, depends_on: {{restore: {COMPLETED}}}}}
  follower: {{image: app, profiles: [tools], restart: always, depends_on: [importer]}}
"""
SECOND_FILE = f"name: shop\nservices: {{seed: {{image: migrate, {KEY}}}}}"
WITHOUT_FILES = [f"compose -p shop {verb}" for verb in ("restart", "stop", "start")]


@pytest.fixture
def shop(laptop: Checkout) -> Checkout:
    laptop.write({"compose.yaml": APPLICATION, "seed.yaml": SECOND_FILE})
    laptop.shoal("env set KEY=first")
    run(laptop, "up -d")
    return laptop


def run(checkout: Checkout, command: str) -> str:
    output = checkout.shoal(command)
    checkout.cluster.wait(20)
    return output


def list_started(checkout: Checkout, command: str) -> set[str]:
    """Run the command, and return the keys of the services that got a new task."""
    view = checkout.cluster.world.view
    before = {task.id for task in view.all(Task)}
    run(checkout, command)
    view = checkout.cluster.world.view
    added = (task for task in view.all(Task) if task.id not in before)
    return {view.get(Service, task.service_id).spec.name.removeprefix("shop_") for task in added}


def edit_stack(checkout: Checkout, **fields: object) -> None:
    (stack,) = checkout.cluster.world.view.all(Stack)
    checkout.cluster.world.commit(PutObject(replace(stack, **fields)))


def latest_status(checkout: Checkout) -> str:
    return checkout.cluster.get(STACK_PATH)["Revisions"][-1]["Status"]


@pytest.mark.parametrize("command", ["compose start restore", "compose --profile tools start", "up -d restore"])
def test_applied_variable_reaches_a_finished_job_without_running_it(shop: Checkout, command: str) -> None:
    run(shop, "up -d restore")
    assert list_started(shop, "env set KEY=second --apply") == {"web", "migrate", "warm"}
    assert shop.environment("restore")["KEY"] == "second"
    assert latest_status(shop) == "succeeded"
    shop.shoal("status")

    output = run(shop, "env set KEY=third --apply")
    assert shop.environment("restore")["KEY"] == "third"
    assert "restore" not in list_started(shop, "compose -p shop restart"), output
    assert "restore" in list_started(shop, command)


def test_plan_says_that_the_job_does_not_run(shop: Checkout) -> None:
    run(shop, "up -d restore")
    output = run(shop, "env set KEY=second --apply")
    assert "stopped, so that it does not run again" in output
    assert "not running restore again" in output


def test_update_does_not_wait_for_a_skipped_job(shop: Checkout) -> None:
    run(shop, "up -d viewer")
    assert list_started(shop, "env set KEY=second --apply") == {"web", "migrate", "warm", "viewer"}
    assert latest_status(shop) == "succeeded"
    run(shop, "compose -p shop stop")
    assert list_started(shop, "compose -p shop start") == {"web", "migrate", "warm", "viewer"}


@pytest.mark.parametrize("is_recorded", [True, False])
@pytest.mark.parametrize("command", ["compose -p shop restart", "compose -p shop start", "env set KEY=second --apply"])
def test_job_of_a_project_without_a_running_service_is_skipped(shop: Checkout, command: str, is_recorded: bool) -> None:
    run(shop, "up -d -f seed.yaml")
    run(shop, "up -d")
    if not is_recorded:
        edit_stack(shop, projects=[])

    started = list_started(shop, command)
    assert "warm" in started
    assert "seed" not in started
    assert list_started(shop, "compose -f seed.yaml restart") == {"seed"}


def test_stopped_stack_starts_with_the_jobs_of_its_servers_project(shop: Checkout) -> None:
    run(shop, "up -d -f seed.yaml")
    run(shop, "compose -p shop stop")
    assert list_started(shop, "compose -p shop start") == {"web", "migrate", "warm"}


def test_stack_of_one_job_reruns_it_on_restart_and_for_a_variable(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": f"services: {{report: {{image: migrate, {KEY}}}}}"})
    laptop.shoal("env set KEY=first")
    run(laptop, "up -d")
    assert list_started(laptop, "compose -p shop restart") == {"report"}
    assert list_started(laptop, "env set KEY=second --apply") == {"report"}
    assert list_started(laptop, "compose -p shop start") == {"report"}


def test_second_projects_job_stays_finished_after_the_first_is_removed(shop: Checkout) -> None:
    run(shop, "up -d -f seed.yaml")
    run(shop, "down")
    assert "not running seed again: no service that was deployed" in run(shop, "compose -p shop restart")


def test_exposed_server_without_a_restart_policy_starts_with_its_stack(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, ports: ['8080:80']}, worker: {image: app}}"})
    run(laptop, "up -d")
    run(laptop, "compose stop web worker")
    assert list_started(laptop, "compose -p shop start") == {"web", "worker"}


@pytest.mark.parametrize("stop", ["compose stop importer", "compose kill importer"])
def test_canceled_job_stays_stopped(shop: Checkout, stop: str) -> None:
    run(shop, "up -d importer adminer")
    run(shop, stop)
    run(shop, "compose stop adminer")
    assert "not running importer again" in run(shop, "compose restart")
    assert not shop.service("adminer").get("Stopped")

    run(shop, "up -d")
    for command in ("env set KEY=second --apply", "rollback --yes", "compose -p shop stop", "compose -p shop start"):
        assert "importer" not in list_started(shop, command), command
    assert list_started(shop, "compose start importer") == {"importer"}


@pytest.mark.parametrize("stop", ["compose stop", "compose kill", "compose -p shop stop"])
def test_job_that_an_unnamed_stop_interrupted_starts_again(shop: Checkout, stop: str) -> None:
    run(shop, "up -d importer")
    run(shop, "compose stop importer")
    run(shop, "compose start importer")
    run(shop, stop)
    assert "importer" in list_started(shop, "compose start")


def test_stop_of_an_earlier_client_cancels_nothing(shop: Checkout) -> None:
    run(shop, "up -d importer")
    shop.cluster.post("/shoal/v1/cluster/services/stop", {"Services": ["shop_importer"]})
    shop.cluster.wait(20)
    assert "importer" in list_started(shop, "compose start")


def test_service_that_would_wait_for_a_canceled_job_stays_stopped(shop: Checkout) -> None:
    run(shop, "up -d follower")
    run(shop, "compose stop follower importer")
    assert "not running follower, importer again" in run(shop, "compose start")
    assert list_started(shop, "compose start follower") == {"follower", "importer"}


def test_dashboards_start_button_skips_jobs(shop: Checkout) -> None:
    run(shop, "up -d restore")
    run(shop, "compose -p shop stop")
    names = ["shop_web", "shop_migrate", "shop_restore"]
    shop.cluster.post("/shoal/v1/cluster/services/start", {"Services": names, "Named": []})
    assert [name for name in names if shop.cluster.get(f"/services/{name}").get("Stopped")] == ["shop_restore"]


def test_dashboard_edit_reruns_only_enabled_jobs(shop: Checkout) -> None:
    run(shop, "up -d restore importer")
    run(shop, "compose stop importer")
    stored = shop.cluster.get(f"{STACK_PATH}/variables/values?files=1&revision={shop.revision()}")
    shop.write({"edited.json": json.dumps(stored["Editable"]["Project"])})
    deployment = read_compose_project(str(shop.directory / "edited.json"), "shop", (), stored)

    before = {task.id for task in shop.cluster.world.view.all(Task)}
    shop.cluster.post(STACK_PATH, msgspec.to_builtins(deployment))
    shop.cluster.wait(30)
    added = {task.service_id for task in shop.cluster.world.view.all(Task) if task.id not in before}
    assert added == {shop.service("migrate")["ID"], shop.service("warm")["ID"]}
    assert latest_status(shop) == "succeeded"


def test_stack_without_recorded_profiles_names_the_remedy(shop: Checkout) -> None:
    edit_stack(shop, enabled_services=None, projects=[])
    output = run(shop, "compose -p shop restart")
    assert "not running warm again: the stack's profiles are unknown until one `shoal up` records them" in output
    assert list_started(shop, "compose -p shop restart") == {"migrate"}
    run(shop, "up -d")
    assert list_started(shop, "compose -p shop restart") == {"migrate", "warm"}


def test_start_on_a_development_node_skips_an_optional_finished_dependency(laptop: Checkout) -> None:
    web = "{image: app, restart: always, depends_on: {restore: {condition: service_started, required: false}}}"
    laptop.write({"compose.yaml": f"services: {{web: {web}, restore: {{image: migrate, profiles: [tools]}}}}"})
    run(laptop, "up -d --profile tools")
    run(laptop, "compose stop")
    with patch("cli.commands.compose.services.is_development_node", return_value=True):
        assert list_started(laptop, "compose start web") == {"web"}


@pytest.mark.parametrize("stop", ["compose stop db", "compose stop"])
def test_main_project_starts_without_a_running_service(laptop: Checkout, stop: str) -> None:
    laptop.write({"compose.yaml": "services: {db: {image: db}}", "seed.yaml": SECOND_FILE})
    laptop.shoal("env set KEY=first")
    run(laptop, "up -d")
    run(laptop, "up -d -f seed.yaml")
    run(laptop, stop)
    assert list_started(laptop, "compose -p shop start") == {"db"}


def test_rollback_restarts_a_crashed_server_without_a_restart_policy(laptop: Checkout) -> None:
    for image, code in (("app", 0), ("crash", 1)):
        bot = f"{{image: {image}, deploy: {{update_config: {{failure_action: pause}}}}}}"
        laptop.write({"compose.yaml": f"services: {{bot: {bot}}}"})
        laptop.shoal("up --wait", code)
    assert list_started(laptop, "rollback") == {"bot"}
    assert not laptop.service("bot").get("Stopped")


def test_applied_variable_retries_only_the_main_projects_failed_service(laptop: Checkout) -> None:
    bot = f"services: {{bot: {{image: crash, {KEY}}}}}"
    laptop.write({"compose.yaml": bot, "seed.yaml": SECOND_FILE.replace("migrate", "crash")})
    laptop.shoal("env set KEY=first")
    laptop.shoal("up --wait", 1)
    laptop.shoal("up --wait -f seed.yaml", 1)
    laptop.shoal("env set KEY=second --apply", 1)  # it crashes again
    assert not laptop.service("bot").get("Stopped")
    assert laptop.service("seed").get("Stopped")


@pytest.mark.parametrize("values", [["good"], ["first", "good"]])
def test_rollback_undoes_a_secrets_value_that_an_inactive_job_shares(laptop: Checkout, values: list[str]) -> None:
    app = "app: {image: app, restart: always, secrets: [key]}"
    restore = "restore: {image: migrate, profiles: [tools], secrets: [key]}"
    laptop.write({"compose.yaml": f"services: {{{app}, {restore}}}\nsecrets: {{key: {{environment: KEY}}}}"})
    laptop.shoal(f"env set KEY={values[0]}")
    run(laptop, "up -d app restore")
    job_secrets = laptop.container("restore")["Secrets"]
    for value in (*values, "bad"):
        laptop.shoal(f"env set KEY={value}")
        run(laptop, "up -d")

    assert list_started(laptop, "rollback --yes") == {"app"}
    assert laptop.stored() == {"KEY": "good"}
    assert laptop.container("restore")["Secrets"][0]["SecretID"] == job_secrets[0]["SecretID"]
    assert list_started(laptop, "up -d") == set()


@pytest.mark.parametrize(
    "commands",
    [
        ["up -d -f compose.yaml -f tools.yaml load"],
        ["up -d -f compose.yaml -f tools.yaml load", "up -d -f compose.yaml -f tools.yaml web"],
        ["up -d -f tools.yaml load", "up -d -f tools.yaml console", "up -d"],
    ],
)
def test_naming_a_job_of_a_named_file_runs_it_once(shop: Checkout, commands: list[str]) -> None:
    jobs = f"fetch: {{image: migrate, {KEY}}}, load: {{image: migrate, {KEY}, depends_on: {{fetch: {COMPLETED}}}}}"
    shop.write({"tools.yaml": f"name: shop\nservices: {{{jobs}, console: {{image: app, restart: always}}}}"})
    for command in commands:
        run(shop, command)
    assert list_started(shop, "env set KEY=second --apply") == {"web", "migrate", "warm"}
    assert list_started(shop, "compose -p shop restart") == {"migrate", "warm"}


@pytest.mark.parametrize("first", ["web", "warm"])
def test_naming_a_server_of_a_named_file_enables_its_migration(laptop: Checkout, first: str) -> None:
    laptop.write({"compose.yaml": "", "production.yaml": f"name: shop{APPLICATION}"})
    laptop.shoal("env set -p shop KEY=first")
    for service in (first, "web", "warm"):
        run(laptop, f"up -d -f production.yaml {service}")
    started = list_started(laptop, "compose -p shop restart")
    assert "migrate" in started
    assert ("warm" in started) == (first == "warm")


def end_importer(checkout: Checkout, ending: str) -> None:
    """End it after it has run for so long that its revision takes it for a server."""
    checkout.cluster.wait(900)
    if ending == "canceled":
        run(checkout, "compose stop importer")
        return

    world = checkout.cluster.world
    (task,) = world.view.find(Task, "service", checkout.service("importer")["ID"])
    world.commit(PutObject(replace(task, status=replace(task.status, state=TaskState(ending), timestamp=world.now))))
    checkout.cluster.wait(20)


@pytest.mark.parametrize("ending", ["complete", "failed", "canceled", "running"])
@pytest.mark.parametrize("removal", ["up -d --remove-orphans", "compose rm -sf importer"])
def test_rollback_recreates_a_removed_job_without_running_it(shop: Checkout, ending: str, removal: str) -> None:
    run(shop, "up -d importer")
    target = shop.revision()
    if ending != "running":
        end_importer(shop, ending)
    if removal.startswith("up"):
        shop.write({"compose.yaml": "\n".join(line for line in APPLICATION.splitlines() if "importer" not in line)})
    run(shop, removal)

    assert ("importer" in list_started(shop, f"rollback --to {target}")) == (ending == "running")
    assert latest_status(shop) == "succeeded"
    assert "importer" not in list_started(shop, "compose -p shop start")
    assert bool(shop.service("importer").get("Stopped")) == (ending != "running")


def test_job_that_was_only_created_runs_only_if_it_is_named_or_enabled(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": APPLICATION})
    laptop.shoal("env set KEY=first")
    run(laptop, "compose --profile tools create")
    assert list_started(laptop, "compose start") == {"web", "migrate", "warm", "adminer"}

    run(laptop, "up -d")
    for command in ("compose stop", "compose start", "compose restart", "compose -p shop restart"):
        assert "restore" not in list_started(laptop, command), command
    assert list_started(laptop, "compose start restore") == {"restore"}


def test_created_job_that_restarts_on_failure_counts_as_finished(laptop: Checkout) -> None:
    restore = "restore: {image: migrate, profiles: [tools], restart: on-failure}"
    laptop.write({"compose.yaml": f"services: {{db: {{image: app}}, {restore}}}"})
    run(laptop, "compose --profile tools create")
    assert list_started(laptop, "compose start") == {"db"}


@pytest.mark.parametrize("application", ["", "-f production.yaml"])
@pytest.mark.parametrize("is_restored_first", [True, False])
@pytest.mark.parametrize("profile", ["", ", restore: {image: migrate, profiles: [tools]}"])
def test_shared_database_never_reruns_the_job_of_a_restore_file(
    laptop: Checkout, application: str, is_restored_first: bool, profile: str
) -> None:
    db = "db: {image: app, restart: always}"
    laptop.write({"compose.yaml": f"services: {{{db}{profile}}}"})
    laptop.write({"production.yaml": f"name: shop\nservices: {{{db}{profile}}}"})
    laptop.write({"restore.yaml": f"name: shop\nservices: {{{db}, restore: {{image: migrate, links: [db]}}}}"})
    deploys = [f"up -d {application}", "up -d -f restore.yaml"]
    for command in reversed(deploys) if is_restored_first else deploys:
        run(laptop, command)

    for command in (*WITHOUT_FILES, "service update -d --force shop_db"):
        assert "restore" not in list_started(laptop, command), command


def test_restore_file_is_not_the_main_project_of_a_swarm_stack(laptop: Checkout) -> None:
    laptop.write({"stack.yaml": "services: {db: {image: app}}", "seed.yaml": SECOND_FILE})
    run(laptop, "stack deploy -c stack.yaml shop")
    run(laptop, "up -d -f seed.yaml")
    assert "seed" not in list_started(laptop, "compose -p shop restart")


@pytest.mark.parametrize(
    ("links", "commands"),
    [
        ("[store]", ["up -d -f restore.yaml"]),
        ("[]", ["up -d -f compose.yaml -f restore.yaml", "up -d"]),
        ("[]", ["up -d -f compose.yaml -f restore.yaml restore"]),
        ("[store]", ["up -d -f restore.yaml", "down", "env set KEY=second --apply"]),
    ],
)
def test_helper_server_never_reruns_the_job_of_a_restore_file(shop: Checkout, links: str, commands: list[str]) -> None:
    restore = f"load: {{image: migrate, links: {links}, {KEY}}}"
    shop.write({"restore.yaml": f"name: shop\nservices: {{store: {{image: app, restart: always}}, {restore}}}"})
    for command in commands:
        run(shop, command)
    for command in ("env set KEY=third --apply", *WITHOUT_FILES):
        assert "load" not in list_started(shop, command), command


def test_second_files_job_reruns_with_its_independent_server(shop: Checkout) -> None:
    shop.write({"second.yaml": "name: shop\nservices: {grafana: {image: app}, provision: {image: migrate}}"})
    run(shop, "up -d -f second.yaml")
    assert "provision" in list_started(shop, "compose -p shop restart")


def test_restore_does_not_rerun_after_a_rollback_of_remove_orphans(shop: Checkout) -> None:
    web = "web: {image: app, restart: always}"
    shop.write({"restore.yaml": f"name: shop\nservices: {{{web}, load: {{image: migrate}}}}"})
    for command in ("up -d -f restore.yaml", "up -d -f restore.yaml --remove-orphans", "rollback"):
        run(shop, command)
    assert "load" not in list_started(shop, "compose -p shop restart")


@pytest.mark.parametrize(
    "between",
    [
        ["up -d -f seed.yaml", "down -f seed.yaml"],
        ["up -d -f production.yaml -f debug.yaml"],
    ],
)
def test_named_files_stay_the_main_project_after_a_temporary_file(laptop: Checkout, between: list[str]) -> None:
    services = "db: {image: app, restart: always}, bot: {image: app, depends_on: [db]}"
    laptop.write({"production.yaml": f"name: shop\nservices: {{{services}}}", "seed.yaml": SECOND_FILE})
    laptop.write({"debug.yaml": "services: {bot: {user: debug}}"})
    for command in ("up -d -f production.yaml", *between, "up -d -f production.yaml", "compose -p shop stop bot"):
        run(laptop, command)
    assert "bot" in list_started(laptop, "compose -p shop start")


def test_restore_file_that_includes_the_application_never_becomes_the_main_project(laptop: Checkout) -> None:
    laptop.write({"production.yaml": "name: shop\nservices: {db: {image: app, restart: always}}"})
    laptop.write({"restore.yaml": "name: shop\ninclude: [production.yaml]\nservices: {load: {image: migrate}}"})
    run(laptop, "up -d -f production.yaml")
    run(laptop, "up -d -f restore.yaml --remove-orphans")
    assert "load" not in list_started(laptop, "compose -p shop restart")
