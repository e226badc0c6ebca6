"""Tests that stored variables keep their scope, and that users learn about those that miss their target."""

import pytest
from msgspec.structs import replace

from common.model import StackVariables
from manager.store.base import PutObject
from tests.simulation.variables.checkout import Checkout, older_manager

pytestmark = pytest.mark.long

APP = "{image: app, env_file: app.env}"
OPTIONAL = "{image: app, env_file: [{path: local.env, required: false}]}"
PROJECT = {"compose.yaml": "services: {web: {image: app, env_file: app.env, environment: ['URL=${KEY:-sample}']}}"}


@pytest.mark.parametrize("had_file", [True, False])
def test_shared_file_survives_down_and_another_import(laptop: Checkout, clone: Checkout, had_file: bool) -> None:
    laptop.write(PROJECT | {"app.env": "KEY=1"})
    clone.write(PROJECT)
    with older_manager():
        laptop.shoal("env import app.env")
        (laptop if had_file else clone).shoal("up --wait")
    clone.shoal("down")

    laptop.write({"app.env": "KEY=2\nADDED=1"})
    laptop.shoal("env import app.env")
    clone.shoal("up --wait")
    assert clone.environment() == {"KEY": "2", "URL": "2", "ADDED": "1"}


def test_shared_variables_reach_no_service_that_lacked_them(laptop: Checkout, clone: Checkout) -> None:
    services = [f"{name}: {{image: app, env_file: {name}.env}}" for name in ("web", "pay", "mail")]
    laptop.write({"compose.yaml": f"services: {{{', '.join(services[:2])}}}"})
    laptop.write({"web.env": "KEY=web", "pay.env": "CARD=pay", "mail.env": "KEY=mail"})
    with older_manager():
        for command in ("env import web.env", "env import pay.env", "up --wait"):
            laptop.shoal(command)
    laptop.shoal("down")

    for checkout in (laptop, clone):
        checkout.write({"compose.yaml": f"services: {{{', '.join(services)}}}"})
    laptop.shoal("env import mail.env")
    clone.shoal("up --wait")
    assert [*map(clone.environment, ("web", "pay", "mail"))] == [{"KEY": "web"}, {"CARD": "pay"}, {"KEY": "mail"}]


def deploy_with_older_release(laptop: Checkout, services: str) -> None:
    laptop.write({"compose.yaml": f"services: {{{services}}}"})
    with older_manager():
        laptop.shoal("env set KEY=1")
        laptop.shoal("up --wait")


def test_new_service_gets_shared_variables_only_for_the_same_file(laptop: Checkout) -> None:
    deploy_with_older_release(laptop, f"web: {APP}")
    laptop.shoal("env set KEY=2")
    laptop.write({"compose.yaml": f"services: {{web: {APP}, mail: {{image: app, env_file: mail.env}}}}"})
    assert "env import --as mail.env" in laptop.shoal("up -d", 15)

    laptop.write({"compose.yaml": f"services: {{web: {APP}, jobs: {APP}, mail: {OPTIONAL}}}"})
    for command in ("up --wait", "env set ADDED=1 --apply", "up --wait"):
        laptop.shoal(command)
        assert laptop.environment("mail") == {}
        assert laptop.environment("jobs") == laptop.environment()
    assert laptop.environment() == {"KEY": "2", "ADDED": "1"}


def test_renamed_service_keeps_shared_variables(laptop: Checkout) -> None:
    deploy_with_older_release(laptop, f"web: {OPTIONAL}")
    laptop.write({"compose.yaml": f"services: {{site: {OPTIONAL}}}"})
    laptop.shoal("up --wait")
    assert laptop.environment("site") == {"KEY": "1"}


def test_stack_that_was_down_at_the_upgrade_keeps_its_files_separate(laptop: Checkout) -> None:
    pay = "{image: app, env_file: pay.env}"
    laptop.write({"compose.yaml": f"services: {{web: {APP}, mail: {OPTIONAL}, pay: {pay}}}", "pay.env": "KEY=pay"})
    laptop.shoal("env set KEY=1")
    (record,) = laptop.cluster.world.view.all(StackVariables)
    laptop.cluster.world.commit(PutObject(replace(record, scope=None)))

    assert "--as pay.env" in laptop.shoal("env import pay.env", 1)
    for command in ("up --wait", "env import pay.env", "up --wait"):
        laptop.shoal(command)
    assert [*map(laptop.environment, ("web", "mail", "pay"))] == [{"KEY": "1"}, {}, {"KEY": "pay"}]


def test_added_file_overwrites_no_variable_of_another_service(laptop: Checkout) -> None:
    deploy_with_older_release(laptop, f"web: {APP}, jobs: {APP}")
    jobs = "{image: app, env_file: [app.env, jobs.env]}"
    laptop.write({"compose.yaml": f"services: {{web: {APP}, jobs: {jobs}}}", "jobs.env": "KEY=jobs"})
    assert "--as jobs.env" in laptop.shoal("env import jobs.env", 1)
    laptop.shoal("env import --as jobs.env jobs.env")
    laptop.shoal("up --wait")
    assert [*map(laptop.environment, ("web", "jobs"))] == [{"KEY": "1"}, {"KEY": "jobs"}]


@pytest.mark.parametrize("file", [".env", "app.env"])
def test_outdated_named_env_file_cannot_split_a_password(laptop: Checkout, file: str) -> None:
    up = f"up --wait --env-file {file}"
    laptop.write({"compose.yaml": PROJECT["compose.yaml"].replace("app.env", file), file: "KEY=1"})
    for command in (f"env import {file}", up, "env set KEY=2"):
        laptop.shoal(command)
    assert "KEY would have two values" in laptop.shoal(up, 1)
    laptop.write({file: "KEY=2"})
    laptop.shoal(up)
    assert laptop.environment() == {"KEY": "2", "URL": "2"}


@pytest.mark.parametrize("remedy", ["env set .env:KEY=hunter2", "env set KEY=sample", "up -d --yes"])
def test_first_deploy_stops_if_a_default_hides_an_imported_value(laptop: Checkout, remedy: str) -> None:
    laptop.write(PROJECT | {"app.env": "KEY=hunter2"})
    laptop.shoal("env import app.env")
    output = laptop.shoal("up -d", 1)
    assert "shoal env set .env:KEY" in output
    assert "hunter2" not in output
    laptop.shoal(remedy)
    laptop.shoal("up -d")


@pytest.mark.parametrize("down", ["down", "down -v"])
def test_default_that_was_deployed_is_deployed_again_after_down(laptop: Checkout, clone: Checkout, down: str) -> None:
    project = {"compose.yaml": "services: {web: {image: app, env_file: app.env, ports: ['${PORT:-8080}:80']}}"}
    laptop.write(project | {"app.env": "PORT=80"})
    for command in ("up -d", "env import app.env", "up -d", down, "down", "env set OTHER=1"):
        laptop.shoal(command)
    clone.write(project)
    assert "WARNING" not in clone.shoal("up -d")
    assert clone.service()["Endpoint"]["Ports"][0]["PublishedPort"] == 8080


def test_default_in_a_watch_rule_stops_no_deploy(laptop: Checkout) -> None:
    develop = "develop: {watch: [{action: sync, path: ., target: '${ROOT:-/app}'}]}"
    laptop.write({"compose.yaml": f"services: {{web: {{image: app, env_file: app.env, {develop}}}}}"})
    laptop.write({"app.env": "ROOT=/srv"})
    for command in ("env import app.env", "up -d", "down", "up -d"):
        laptop.shoal(command)


def test_default_cannot_replace_a_deployed_value_after_down(laptop: Checkout, clone: Checkout) -> None:
    laptop.write(PROJECT | {"app.env": "KEY=hunter2"})
    for command in ("env import app.env", "up -d --env-file app.env", "down"):
        laptop.shoal(command)
    clone.write(PROJECT)
    assert "shoal env set .env:KEY" in clone.shoal("up -d", 1)


@pytest.mark.parametrize("file", [".env", "app.env"])
def test_named_env_file_outranks_its_imported_copy(laptop: Checkout, file: str) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, environment: [A, B]}}", file: "A=1\nB=1"})
    laptop.shoal(f"env import --as {file} {file}")
    laptop.write({file: "A=2"})
    output = laptop.shoal(f"up -d --yes --env-file {file}")
    assert f"overrides the imported {file} for A" in output
    assert "do not refer" not in output
    assert laptop.environment() == {"A": "2", "B": "1"}


def test_apply_refuses_to_rotate_half_of_a_value_from_a_named_env_file(laptop: Checkout) -> None:
    laptop.write(PROJECT | {"app.env": "KEY=1"})
    laptop.shoal("env import app.env")
    laptop.shoal("up --wait --env-file app.env")
    assert "comes from --env-file app.env" in laptop.shoal("env set KEY=2 --apply", 1)


def test_variable_that_reaches_no_service_is_reported_with_the_files(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, env_file: app.env}}", "app.env": "KEY=1"})
    laptop.shoal("env import app.env")
    laptop.shoal("env set DSN=1")
    for command in ("up --wait", "env set DSN=2", "env set DSN=3 --apply"):
        output = laptop.shoal(command)
        assert "`shoal env set app.env:DSN`" in output
        assert "takes effect" not in output
    assert "do not refer" not in laptop.shoal("env set app.env:DSN=3")
    assert "no service has the env file ap.env" in laptop.shoal("env import --as ap.env app.env")
