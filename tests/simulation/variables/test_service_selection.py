"""Tests which services the commands cover: finished jobs, a second file in the stack, and a stopped data store."""

import shutil
import subprocess

import pytest
from msgspec.structs import replace

from common.model import Service, Stack, StackVariables, Task
from manager.store.base import PutObject
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

APPLICATION = """
services:
  web: {image: app, ports: ['8080:80'], x-shoal: {web: 'shop.test:80'}}
  db: {image: postgres, volumes: ['rows:/rows', 'socket:/run/db']}
  setup: {image: migrate}
  restore: {image: migrate, profiles: [tools], volumes: ['rows:/rows'], links: [db]}
  reports: {image: app, profiles: [tools], volumes: [/reports]}
volumes: {rows: {}, socket: {}}
"""
ENABLED = {"web", "db", "setup"}


@pytest.fixture
def shop(laptop: Checkout) -> Checkout:
    laptop.write({"compose.yaml": APPLICATION, "compose.override.yaml": "services: {web: {environment: {A: b}}}"})
    write_second_file(laptop, "image: app")
    run(laptop, "up -d")
    return laptop


def write_second_file(checkout: Checkout, settings: str) -> None:
    checkout.write({"second.yaml": f"name: shop\nservices: {{extra: {{{settings}}}}}\nvolumes: {{rows: , socket: }}"})


def run(checkout: Checkout, command: str) -> str:
    output = checkout.shoal(command)
    checkout.cluster.wait(15)
    return output


def started(checkout: Checkout) -> set[str]:
    services = checkout.cluster.world.view.all(Service)
    return {service.spec.name.removeprefix("shop_") for service in services if not service.stopped}


def task_ids(checkout: Checkout, key: str) -> set[str]:
    return {task.id for task in checkout.cluster.world.view.find(Task, "service", checkout.service(key)["ID"])}


def test_finished_job_runs_again_only_if_it_is_enabled_or_named(shop: Checkout) -> None:
    run(shop, "up -d --profile tools restore reports")
    restores = task_ids(shop, "restore")
    for command in (
        "compose restart",
        "restart",
        "compose -p shop restart",
        "compose start",
        "start",
        "compose -p shop start",
    ):
        setups = task_ids(shop, "setup")
        if "restart" not in command:
            assert "do not enable: reports, restore" in run(shop, "compose stop")
        assert "not running restore again" in run(shop, command)
        assert task_ids(shop, "restore") == restores
        assert task_ids(shop, "setup") != setups
        assert "reports" in started(shop)

    for command in (
        "compose start restore",
        "compose --profile tools start",
        "up -d --profile tools",
        "compose -p shop start",
    ):
        restores = task_ids(shop, "restore")
        run(shop, command)
        assert task_ids(shop, "restore") != restores


def test_job_does_not_rerun_without_recorded_profiles_or_valid_files(shop: Checkout) -> None:
    run(shop, "up -d restore")
    shop.write({"compose.override.yaml": "unknown: key"})
    assert "not running restore again" in run(shop, "compose start")

    (stack,) = shop.cluster.world.view.all(Stack)
    shop.cluster.world.commit(PutObject(replace(stack, enabled_services=None)))
    assert "not running restore, setup again" in run(shop, "compose -p shop start")


def test_each_project_leaves_the_other_alone(shop: Checkout) -> None:
    tasks = task_ids(shop, "web")
    for command in ("stop", "kill", "rm -fsv", "down -v"):
        assert "leaving db, setup, web alone" in run(shop, "compose -f second.yaml up -d")
        assert "leaving db, setup, web alone" in run(shop, f"compose -f second.yaml {command}")
        assert started(shop) == ENABLED
    run(shop, "up -d")
    assert task_ids(shop, "web") == tasks

    run(shop, "up -d -f second.yaml")
    shop.write({"compose.override.yaml": "services: {web: {environment: {A: c}}}"})
    assert "leaving extra alone" in run(shop, "up -d")
    run(shop, "down")
    assert started(shop) == {"extra"}
    run(shop, "up -d")
    run(shop, "down -p shop")
    assert not started(shop)


def test_clone_knows_both_projects_and_its_missing_override_still_stops_it(shop: Checkout, clone: Checkout) -> None:
    run(shop, "up -d -f second.yaml")
    clone.write({"compose.yaml": APPLICATION})
    output = clone.shoal("up -d", code=1)
    assert "Without compose.override.yaml" in output
    assert "Without second.yaml" not in output


@pytest.mark.parametrize(
    ("settings", "clashing"),
    [
        ("image: app, ports: ['8080:80']", "web"),
        ("image: app, x-shoal: {web: 'shop.test:80'}", "web"),
        ("image: postgres, volumes: ['rows:/elsewhere']", "db"),
        ("image: postgres, command: postgres -N 5, volumes: ['rows:/rows']", "db"),
        ("image: pgvector/pgvector, volumes: ['rows:/rows']", "db"),
        ("image: postgres, deploy: {mode: replicated-job}, volumes: ['rows:/rows']", ""),
        ("image: app, volumes: ['rows:/rows']", ""),
        ("image: postgres, command: pg_dump -U postgres, volumes: ['rows:/rows']", ""),
        ("image: app, volumes: ['rows:/backup', 'socket:/run/db']", ""),
    ],
)
def test_second_file_clashes_only_with_what_it_would_take_over(shop: Checkout, settings: str, clashing: str) -> None:
    write_second_file(shop, settings)
    output = shop.shoal("up -d -f second.yaml", 15 if clashing else 0)
    assert started(shop) == (ENABLED if clashing else {*ENABLED, "extra"})
    assert (f"`shoal service rm shop_{clashing}`" in output) == bool(clashing)


def test_unknown_writer_gets_a_warning(shop: Checkout) -> None:
    write_second_file(shop, "image: app, volumes: ['rows:/rows']")
    assert "extra can write to the files of db" in run(shop, "up -d -f second.yaml")


def test_named_deploy_of_a_renamed_data_store_clashes_with_its_orphan(shop: Checkout) -> None:
    shop.write({"compose.yaml": APPLICATION.replace("db:", "postgres:", 1).replace("[db]", "[postgres]")})
    assert "postgres would start a second server on the files of db" in shop.shoal("up -d postgres", 15)
    run(shop, "up -d")
    assert started(shop) == {"web", "postgres", "setup"}


@pytest.mark.parametrize(("mount", "code"), [("socket:/backups", 0), ("rows:/data", 15)])
def test_only_the_data_directory_clashes(laptop: Checkout, mount: str, code: int) -> None:
    database = "{image: postgres, volumes: ['rows:/data', 'socket:/backups']}"
    laptop.write({"compose.yaml": f"services: {{db: {database}}}\nvolumes: {{rows: , socket: }}"})
    write_second_file(laptop, f"image: postgres, volumes: ['{mount}']")
    run(laptop, "up -d")
    laptop.shoal("up -d -f second.yaml", code)
    assert "db" in started(laptop)


@pytest.mark.parametrize(("first", "second"), [(".", "monitoring"), ("monitoring", ".")])
def test_project_from_another_machines_directory_stays(
    laptop: Checkout, clone: Checkout, first: str, second: str
) -> None:
    for checkout in (laptop, clone):
        subprocess.run(["git", "init", "-q"], cwd=checkout.directory, check=True)
        (checkout.directory / "monitoring").mkdir()
        checkout.write({"compose.yaml": "services: {web: {image: app}}"})
        checkout.write({"monitoring/compose.yaml": "{name: shop, services: {metrics: {image: app}}}"})
    run(laptop, f"up -d -f {first}/compose.yaml")
    shutil.rmtree(laptop.directory)

    run(clone, f"up -d -f {second}/compose.yaml")
    assert started(clone) == {"web", "metrics"}
    run(clone, f"down -f {second}/compose.yaml")
    assert len(started(clone)) == 1


@pytest.mark.parametrize("text", ["services: {}", "services: {extra: {"])
def test_invalid_second_file_covers_only_its_own_services(shop: Checkout, text: str) -> None:
    run(shop, "up -d -f second.yaml")
    shop.write({"second.yaml": text})
    for command in ("-f second.yaml stop", "-f second.yaml down", "-f misspelled.yaml down"):
        run(shop, f"compose -p shop {command}")
        assert started(shop) == ENABLED


@pytest.mark.parametrize(("has_free_node", "code"), [(True, 0), (False, 15)])
def test_host_port_clashes_only_without_a_free_node(laptop: Checkout, has_free_node: bool, code: int) -> None:
    settings = "image: app, ports: [{target: 80, published: 8080, mode: host}]"
    mode = "replicated" if has_free_node else "global"
    laptop.write({"compose.yaml": f"services: {{web: {{{settings}, deploy: {{mode: {mode}}}}}}}"})
    write_second_file(laptop, settings)
    run(laptop, "up -d")
    assert ("needs port 8080/tcp of web" in laptop.shoal("up -d -f second.yaml", code)) != has_free_node


def test_services_of_a_deleted_file_stay(shop: Checkout) -> None:
    run(shop, "up -d -f second.yaml")
    (shop.directory / "second.yaml").unlink()
    assert "leaving extra alone" in run(shop, "up -d -y")
    assert "not in the compose files: extra" in run(shop, "up -d -y --remove-orphans")


@pytest.mark.parametrize(("command", "remaining"), [("up -d", {"extra"}), ("down -v", set())])
def test_remove_orphans_keeps_the_other_projects_volumes(shop: Checkout, command: str, remaining: set[str]) -> None:
    write_second_file(shop, "image: app, volumes: ['rows:/backup']")
    run(shop, "up -d -f second.yaml")
    assert "volume shop_rows" not in run(shop, f"{command} -f second.yaml --remove-orphans")
    assert started(shop) == remaining


def test_finished_job_does_not_protect_an_enabled_services_volume(shop: Checkout) -> None:
    run(shop, "up -d restore")
    assert "volume shop_rows" in run(shop, "down -v")


@pytest.mark.parametrize("before", ["compose stop", "compose rm -fs db"])
def test_finished_job_protects_a_volume_that_enabled_services_only_read(laptop: Checkout, before: str) -> None:
    services = """
      db: {image: postgres, volumes: ['rows:/rows', 'dumps:/dumps:ro']}
      dump: {image: migrate, profiles: [tools], volumes: ['dumps:/dumps']}"""
    laptop.write({"compose.yaml": f"services:{services}\nvolumes: {{rows: , dumps: }}"})
    run(laptop, "up -d db dump")
    run(laptop, before)
    output = run(laptop, "down -v")
    assert "volume shop_rows" in output
    assert "volume shop_dumps" not in output


@pytest.mark.parametrize("removal", ["down -v", "compose rm -fsv"])
def test_unselected_service_inherits_its_volumes_until_down_selects_it(shop: Checkout, removal: str) -> None:
    run(shop, "up -d reports")
    former = shop.service("reports")["ID"]
    assert "do not enable: reports" in run(shop, removal)
    run(shop, "down")
    run(shop, "up -d reports")
    (service,) = shop.cluster.world.view.find(Service, "name", "shop_reports")
    assert service.former_services == ((former, 0),)

    run(shop, removal)
    run(shop, "down --profile tools")
    assert not any(record.removed_services for record in shop.cluster.world.view.all(StackVariables))


def test_data_stores_on_a_development_node_take_turns(laptop: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("manager.validation.node_policy.is_development_cluster", lambda view: True)
    laptop.write({"compose.yaml": "services: {db: {image: postgres, volumes: ['a:/a']}}\nvolumes: {a: {name: rows}}"})
    run(laptop, "up -d")
    run(laptop, "compose stop")
    assert "which stack shop uses too" in run(laptop, "up -d -p green")

    for command in ("up -d", "plan", "compose start", "compose -p shop restart", "service update -d --force shop_db"):
        result = laptop.cluster.run_command(laptop.directory, command.split(), None)
        assert result.code
        assert "already writes to volume rows" in result.output
    run(laptop, "compose -p green stop")
    run(laptop, "compose -p shop start")
    assert "already writes to volume rows" in laptop.shoal("compose -p green start", code=1)


def test_stop_reports_a_named_orphan(shop: Checkout) -> None:
    assert "do not enable" not in run(shop, "compose stop web")
    shop.write({"compose.yaml": "services: {web: {image: app}}"})
    assert "do not enable: db" in run(shop, "compose stop db")


def test_wait_removes_only_its_own_project(shop: Checkout) -> None:
    write_second_file(shop, "image: migrate")
    run(shop, "up -d -f second.yaml")
    run(shop, "compose -f second.yaml wait --down-project extra")
    assert started(shop) == ENABLED


def test_global_dry_run_removes_no_orphans(shop: Checkout) -> None:
    assert "extra" in run(shop, "compose --dry-run -f second.yaml up -d --remove-orphans")
    assert started(shop) == ENABLED


@pytest.mark.parametrize(
    "command",
    ["compose restart db", "compose -p shop restart db", "service update -d --force shop_db", "up -d --force-recreate"],
)
def test_restarted_dependency_reruns_only_enabled_jobs(shop: Checkout, command: str) -> None:
    shop.write({"compose.override.yaml": "services: {setup: {links: [db]}}"})
    run(shop, "up -d -y setup restore")
    restores = task_ids(shop, "restore")
    setups = task_ids(shop, "setup")

    output = run(shop, command)
    shop.cluster.wait(60)
    assert task_ids(shop, "restore") == restores
    assert task_ids(shop, "setup") != setups
    assert ("not running restore again" in output) == ("restart" in command)

    run(shop, "compose --profile tools restart db")
    assert len(task_ids(shop, "restore") - restores) == 1
