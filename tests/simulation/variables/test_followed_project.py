"""Tests that a followed repository is loaded like a checkout."""

import pytest

from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import STACK_PATH, Checkout
from tests.simulation.variables.remote_deploys import follow

pytestmark = pytest.mark.long

BASE = "services: {web: {image: app}}"
ROUTE = "services: {web: {x-shoal: {web: 'shop.example.com:80'}}}"
OVERRIDE = "services: {web: {user: developer}}"


@pytest.mark.parametrize(
    "files",
    [
        {"docker-compose.yml": BASE},
        {"compose.yaml": BASE, "b.yaml": OVERRIDE, ".env": "COMPOSE_FILE=compose.yaml:b.yaml"},
    ],
)
def test_commit_and_clone_use_the_same_files(laptop: Checkout, files: dict[str, str]) -> None:
    follow(laptop, files)
    laptop.write(files)
    laptop.shoal("up --wait -p shop")
    laptop.shoal("stack sync --force shop")
    assert laptop.revision() == 1


def test_first_commit_needs_consent_for_an_override_file(laptop: Checkout) -> None:
    files = {"compose.yaml": BASE, "compose.override.yaml": OVERRIDE}
    follow(laptop, files, code=1)
    assert "would apply compose.override.yaml" in laptop.cluster.get(STACK_PATH)["Trouble"]

    laptop.shoal("stack sync --yes shop")
    laptop.write(files)
    laptop.shoal("up --wait -p shop")
    laptop.shoal("stack sync --force shop")
    assert laptop.revision() == 1


def test_commit_adds_no_override_to_a_stack_that_runs_without_it(laptop: Checkout) -> None:
    follow(laptop, {"compose.yaml": BASE})
    follow(laptop, {"compose.yaml": BASE, "compose.override.yaml": OVERRIDE})
    assert laptop.revision() == 1


def test_path_cannot_remove_the_settings_of_another_file(laptop: Checkout) -> None:
    files = {"compose.yaml": BASE, "production.yaml": ROUTE}
    laptop.write(files)
    laptop.shoal("up --wait -f compose.yaml -f production.yaml")
    follow(laptop, files, "--path compose.yaml", code=1)
    assert "services.web.x-shoal.web" in laptop.cluster.get(STACK_PATH)["Trouble"]

    laptop.shoal("env set COMPOSE_FILE=compose.yaml:production.yaml")
    follow(laptop, files, "--path compose.yaml")
    assert laptop.revision() == 1


def test_path_gains_the_files_of_a_list_that_is_stored_later(laptop: Checkout) -> None:
    follow(laptop, {"compose.yaml": BASE, "extra.yaml": OVERRIDE}, "--path compose.yaml")
    assert "User" not in laptop.container()

    laptop.shoal("env set -p shop COMPOSE_FILE=compose.yaml:extra.yaml")
    laptop.shoal("stack sync shop")
    assert laptop.container()["User"] == "developer"


def test_repeated_follow_changes_only_what_is_passed(laptop: Checkout) -> None:
    url = follow(laptop, {"deploy/compose.yaml": BASE}, "--branch production --path deploy --timeout 5m")
    before = laptop.cluster.get(STACK_PATH)
    laptop.shoal(f"stack follow -p shop --every 5s {url}")
    after = laptop.cluster.get(STACK_PATH)
    assert (after["Follow"], after["Commit"]) == ({**before["Follow"], "Every": 5 * 10**9}, before["Commit"])


def test_new_commit_changes_only_the_services_that_refer_to_it(laptop: Checkout) -> None:
    files = {"compose.yaml": "services: {web: {image: app, environment: [SHOAL_COMMIT]}, db: {image: db}}"}
    repository = GitRepository(laptop.directory / "shop")
    laptop.directory = repository.directory
    commit = repository.commit(files)
    laptop.shoal("up --wait")
    assert laptop.environment() == {"SHOAL_COMMIT": commit}

    database = laptop.service("db")
    follow(laptop, files)
    assert laptop.environment() == {"SHOAL_COMMIT": laptop.cluster.get(STACK_PATH)["Commit"]}
    assert laptop.service("db") == database


def test_follow_names_the_branch_that_it_leaves(laptop: Checkout) -> None:
    url = follow(laptop, {"compose.yaml": BASE})
    assert "Stack shop switches from branch (default) to main\n" in laptop.shoal(f"stack follow --branch main {url}")
    assert "switches" not in laptop.shoal(f"stack follow --every 5m {url}")
    assert "Stack shop switches from branch main to feature\n" in laptop.shoal(f"stack follow --branch feature {url}")
