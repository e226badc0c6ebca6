"""Tests that a command covers what its files declare or have declared, and leaves the services of other files and projects alone."""

import io
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.model import Node, Secret, Service, Stack
from common.model.stack import ProjectIdentity
from manager.stacks.selection.file_sets import MAX_FILE_SETS, is_same_project
from manager.store.base import PutObject
from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

APPLICATION = """
services:
  web:
    image: app
    ports: ['3000:80']
    depends_on: {migrate: {condition: service_completed_successfully}, cache: {condition: service_started}}
  migrate: {image: migrate}
  cache: {image: app}
"""
ALL = {"web", "migrate", "cache"}
SHARING = "name: shop\nservices: {grafana: {image: app}, cache: {image: app}}"
CLASHING = "name: shop\nservices: {grafana: {image: app, ports: ['3000:80']}}"


@pytest.fixture
def shop(laptop: Checkout) -> Checkout:
    laptop.write({"compose.yaml": APPLICATION, "sharing.yaml": SHARING, "clashing.yaml": CLASHING})
    run(laptop, "up -d")
    return laptop


def run(checkout: Checkout, command: str, code: int = 0) -> str:
    output = checkout.shoal(command, code)
    checkout.cluster.wait(15)
    return output


def started(checkout: Checkout) -> set[str]:
    services = checkout.cluster.world.view.all(Service)
    return {service.spec.name.removeprefix("shop_") for service in services if not service.stopped}


def declare(*keys: str) -> str:
    return "name: shop\nservices:\n" + "".join(f"  {key}: {{image: app}}\n" for key in keys)


def write_file(checkout: Checkout, name: str, *keys: str) -> None:
    (checkout.directory / name).write_text(declare(*keys))


def commit_to(checkout: Checkout, remote: str, *keys: str) -> None:
    repository = GitRepository(checkout.directory)
    repository.git("config", "remote.origin.url", remote)
    repository.commit({"compose.yaml": declare(*keys)})


def forget_file_sets(checkout: Checkout) -> None:
    """Leave what 0.8.0 would have stored."""
    (stack,) = checkout.cluster.world.view.all(Stack)
    checkout.cluster.world.commit(PutObject(replace(stack, file_sets=[])))


@pytest.mark.parametrize(
    ("command", "remaining"),
    [
        ("up -d -f sharing.yaml", {*ALL, "grafana"}),
        ("up -d -f sharing.yaml --yes", {*ALL, "grafana"}),
        ("compose -f sharing.yaml create", ALL),
        ("down -f sharing.yaml", ALL),
        ("down -v -f sharing.yaml", ALL),
        ("compose -f sharing.yaml stop", ALL),
        ("compose -f sharing.yaml kill", ALL),
        ("compose -f sharing.yaml rm -sf", ALL),
        ("down -f sharing.yaml cache", {"web", "migrate"}),
        ("compose -f sharing.yaml stop cache", {"web", "migrate"}),
        ("up -d -f sharing.yaml --remove-orphans", {"grafana", "cache"}),
        ("up -d -f clashing.yaml --remove-orphans", {"grafana"}),
        ("down -f sharing.yaml --remove-orphans", set()),
        ("down -p shop", set()),
    ],
)
def test_other_files_services_stay_with_their_dependencies(shop: Checkout, command: str, remaining: set[str]) -> None:
    output = run(shop, command)
    assert started(shop) == remaining
    assert ("leaving migrate, web alone" in output) == (remaining >= ALL)


def test_ended_job_of_another_file_spares_nothing(shop: Checkout) -> None:
    shop.write({"test.yaml": "services: {test: {image: migrate, depends_on: [web]}}"})
    run(shop, "up -d -f compose.yaml -f test.yaml")
    run(shop, "down")
    assert started(shop) == {"test"}


@pytest.mark.parametrize("verb", ["stop", "kill", "rm -sf", "down"])
def test_name_of_another_files_service_is_rejected(shop: Checkout, verb: str) -> None:
    assert "do not declare web" in run(shop, f"compose -f sharing.yaml {verb} web", 1)
    assert started(shop) == ALL
    run(shop, f"compose -p shop {verb} web")
    assert "web" not in started(shop)


@pytest.mark.parametrize(("command", "remaining"), [("down", {"web", "migrate"}), ("down -p shop", {"migrate"})])
def test_down_removes_dependents_only_without_files(shop: Checkout, command: str, remaining: set[str]) -> None:
    run(shop, f"{command} cache")
    assert started(shop) == remaining


def test_clash_changes_nothing_and_its_advice_removes_only_that_service(shop: Checkout) -> None:
    output = run(shop, "up -d -f clashing.yaml", code=15)
    assert "grafana needs port 3000/tcp of web" in output
    assert (started(shop), shop.revision()) == (ALL, 1)

    run(shop, output.split("`")[1].removeprefix("shoal "))
    run(shop, "up -d -f clashing.yaml")
    assert started(shop) == {"grafana", "migrate", "cache"}


def test_service_stays_until_every_file_has_dropped_it(laptop: Checkout) -> None:
    write_file(laptop, "compose.yaml", "web", "cache")
    write_file(laptop, "second.yaml", "grafana", "cache")
    run(laptop, "up -d")
    run(laptop, "up -d -f second.yaml")

    write_file(laptop, "compose.yaml", "web")
    write_file(laptop, "second.yaml", "grafana")
    run(laptop, "up -d")
    assert started(laptop) == {"web", "grafana", "cache"}
    run(laptop, "up -d -f second.yaml")
    assert started(laptop) == {"web", "grafana"}


def test_orphan_belongs_only_to_the_file_that_it_was_deleted_from(laptop: Checkout) -> None:
    write_file(laptop, "compose.yaml", "web", "mailer")
    write_file(laptop, "second.yaml", "grafana")
    run(laptop, "up -d")
    write_file(laptop, "compose.yaml", "web")
    for command in ("up -d web", "up -d -f second.yaml", "down -f second.yaml"):
        run(laptop, command)
        assert "mailer" in started(laptop), command

    for command in ("up -d", "rollback --to 1", "up -d"):
        run(laptop, command)
        assert ("mailer" in started(laptop)) == ("rollback" in command), command


def test_included_file_counts_as_the_file_that_includes_it(laptop: Checkout) -> None:
    laptop.write({"common.yaml": "services: {redis: {image: app}, queue: {image: app}}"})
    laptop.write({"compose.yaml": "include: [common.yaml]\nservices: {web: {image: app}}"})
    laptop.write({"import.yaml": "name: shop\ninclude: [common.yaml]\nservices: {importer: {image: app}}"})
    run(laptop, "up -d")
    run(laptop, "up -d -f import.yaml")
    laptop.write({"common.yaml": "services: {redis: {image: app}}"})
    run(laptop, "up -d -f import.yaml")
    assert started(laptop) == {"web", "importer", "redis", "queue"}
    run(laptop, "up -d")
    assert started(laptop) == {"web", "importer", "redis"}


def test_default_names_count_as_one_file(laptop: Checkout) -> None:
    write_file(laptop, "docker-compose.yml", "web", "mailer")
    write_file(laptop, "compose.override.yaml", "debugger")
    run(laptop, "up -d")
    (laptop.directory / "docker-compose.yml").unlink()
    write_file(laptop, "compose.yaml", "web")
    run(laptop, "up -d -f compose.yaml")
    assert started(laptop) == {"web", "debugger"}

    (laptop.directory / "compose.override.yaml").unlink()
    run(laptop, "up -d --yes")
    assert started(laptop) == {"web"}


def test_remove_orphans_forgets_a_renamed_file(laptop: Checkout) -> None:
    write_file(laptop, "production.yaml", "web", "mailer")
    run(laptop, "up -d -f production.yaml")
    (laptop.directory / "production.yaml").rename(laptop.directory / "compose.yaml")
    run(laptop, "up -d --remove-orphans")
    write_file(laptop, "compose.yaml", "web")
    run(laptop, "up -d")
    assert started(laptop) == {"web"}


def test_other_files_secret_stays_although_no_service_mounts_it(shop: Checkout) -> None:
    shop.write({"key": "value", "compose.yaml": APPLICATION + "secrets: {key: {file: key, name: shared}}"})
    run(shop, "up -d")
    run(shop, "up -d -f sharing.yaml")
    assert [secret.spec.name for secret in shop.cluster.world.view.all(Secret) if not secret.pending_delete] == [
        "shared"
    ]


def test_rollback_of_remove_orphans_restores_what_the_other_file_declares(shop: Checkout) -> None:
    for command in ("up -d -f sharing.yaml", "up -d -f sharing.yaml --remove-orphans", "rollback"):
        run(shop, command)
    write_file(shop, "sharing.yaml", "grafana")
    run(shop, "up -d -f sharing.yaml")
    assert started(shop) == {"web", "cache", "grafana"}


def test_followed_commit_matches_the_unrecorded_deploy_of_a_clone(laptop: Checkout) -> None:
    url = laptop.cluster.push("shop", {"compose.yaml": declare("web")})
    commit_to(laptop, url, "web", "mailer")
    run(laptop, "up -d")
    forget_file_sets(laptop)
    laptop.shoal(f"stack follow -p shop {url}")
    run(laptop, "stack sync shop")
    assert started(laptop) == {"web"}


@pytest.mark.parametrize(
    ("option", "directory", "remaining"),
    [
        ("", ".", {"web"}),
        ("--path app", "app", {"web"}),
        ("--path app/compose.yaml", "app", {"web"}),
        ("--path app", ".", {"web", "mailer"}),
    ],
)
def test_clone_matches_an_unrecorded_followed_commit_of_its_directory(
    laptop: Checkout, option: str, directory: str, remaining: set[str]
) -> None:
    url = laptop.cluster.push("shop", dict.fromkeys(["compose.yaml", "app/compose.yaml"], declare("web", "mailer")))
    laptop.shoal(f"stack follow -p shop {option} {url}")
    run(laptop, "stack sync shop")
    forget_file_sets(laptop)

    commit_to(laptop, url, "web")
    (laptop.directory / "app").mkdir()
    write_file(laptop, "app/compose.yaml", "web")
    run(laptop, f"up -d --yes -f {directory}/compose.yaml")
    assert started(laptop) == remaining


def test_piped_files_do_not_remove_each_others_services(laptop: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    for key in ("web", "grafana"):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(declare(key).encode())))
        run(laptop, "up -d -f -")
    assert started(laptop) == {"web", "grafana"}


@pytest.mark.parametrize(
    ("remote", "remaining"),
    [("https://example.com/team/shop", {"web"}), ("https://example.com/team/ops", {"web", "mailer"})],
)
@pytest.mark.parametrize("is_same_directory", [True, False])
def test_repository_identifies_the_project(
    laptop: Checkout, clone: Checkout, remote: str, remaining: set[str], is_same_directory: bool
) -> None:
    commit_to(laptop, "git@example.com:team/shop.git", "web", "mailer")
    run(laptop, "up -d")
    laptop.directory.rename(laptop.directory.with_name("old"))
    laptop.directory.mkdir()

    second = laptop if is_same_directory else clone
    commit_to(second, remote, "web")
    run(second, "up -d --yes")
    assert started(laptop) == remaining


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        ({"directory": "/a"}, {"directory": "/a", "repository": "host/shop", "path": "."}, True),
        ({"directory": "/a/app"}, {"directory": "/b", "repository": "/a", "path": "app"}, True),
        ({"directory": "/a", "checkout": "1"}, {"directory": "/b", "checkout": "1"}, True),
        ({"repository": "host/shop", "path": "."}, {"repository": "host/shop", "path": "ops"}, False),
        ({"directory": "/a"}, {"directory": "/b"}, False),
        ({}, {}, False),
    ],
)
def test_project_without_a_remote_is_its_directory(first: dict, second: dict, is_same: bool) -> None:
    assert is_same_project(ProjectIdentity(**first), ProjectIdentity(**second)) == is_same
    assert is_same_project(ProjectIdentity(**second), ProjectIdentity(**first)) == is_same


@pytest.mark.parametrize("is_recorded", [True, False])
def test_followed_commit_removes_only_what_it_deletes(laptop: Checkout, is_recorded: bool) -> None:
    url = laptop.cluster.push("shop", {"compose.yaml": declare("web", "mailer")})
    laptop.shoal(f"stack follow -p shop {url}")
    run(laptop, "stack sync shop")
    write_file(laptop, "compose.yaml", "grafana")
    run(laptop, "up -d")
    if not is_recorded:
        forget_file_sets(laptop)

    laptop.cluster.push("shop", {"compose.yaml": declare("web")})
    run(laptop, "stack sync shop")
    assert started(laptop) == {"web", "grafana"}


def test_unrecorded_service_waits_for_a_deploy_that_matches_and_reads_its_files(
    laptop: Checkout, clone: Checkout
) -> None:
    write_file(laptop, "compose.yaml", "web", "mailer")
    laptop.write({"production.yaml": "services: {mailer: {command: send}}"})
    run(laptop, "up -d -f compose.yaml -f production.yaml")
    forget_file_sets(laptop)

    for checkout in (laptop, clone):
        write_file(checkout, "compose.yaml", "web")
        checkout.write({"production.yaml": "services: {}"})
    run(clone, "up -d -f compose.yaml -f production.yaml")
    run(laptop, "up -d -f compose.yaml")
    assert started(laptop) == {"web", "mailer"}
    run(laptop, "up -d -f compose.yaml -f production.yaml")
    assert started(laptop) == {"web"}


def test_checkout_without_the_deployed_commit_cannot_remove_its_services(laptop: Checkout, clone: Checkout) -> None:
    repository = GitRepository(laptop.directory)
    repository.commit({"compose.yaml": declare("web")})
    shutil.rmtree(clone.directory)
    repository.git("clone", "-q", ".", str(clone.directory))
    repository.commit({"compose.yaml": declare("web", "mailer")})
    run(laptop, "up -d")

    laptop.shoal("stack strict on")
    assert "mailer" in run(clone, "up -d", code=1)
    assert started(clone) == {"web", "mailer"}

    repository.commit({"compose.yaml": declare("web")})
    repository.git("-C", str(clone.directory), "pull", "-q")
    run(clone, "up -d")
    assert started(clone) == {"web"}


@pytest.mark.parametrize("command", ["up -d", "plan", "down", "compose stop", "compose stop web", "compose restart"])
def test_commands_with_files_wait_for_all_managers(shop: Checkout, command: str) -> None:
    world = shop.cluster.world
    manager = next(iter(world.view.all(Node)))
    manager = replace(manager, spec=replace(manager.spec, role="manager"))
    engine = replace(manager.description.engine, engine_version="28.0.0+shoal.0.8.0")
    world.commit(PutObject(replace(manager, description=replace(manager.description, engine=engine))))

    assert "needs Shoal 0.9.0 on all managers" in shop.shoal(command, code=1)
    assert started(shop) == ALL


def test_record_stays_bounded_and_keeps_the_application(shop: Checkout, tmp_path: Path) -> None:
    for number in range(MAX_FILE_SETS + 2):
        (tmp_path / f"{number}.yaml").write_text(declare("grafana"))
        shop.shoal(f"up -d -f {tmp_path}/{number}.yaml")
    (stack,) = shop.cluster.world.view.all(Stack)
    assert len(stack.file_sets) == MAX_FILE_SETS
    assert started(shop) == {*ALL, "grafana"}

    write_file(shop, "compose.yaml", "web")
    run(shop, "up -d")
    assert started(shop) == {"web", "grafana"}
