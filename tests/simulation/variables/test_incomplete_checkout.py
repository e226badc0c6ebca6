"""Tests that a checkout without the last deploy's files cannot strip a stack."""

import os
from unittest.mock import patch

import pytest

from tests.simulation.variables.checkout import Checkout

BASE = "services: {web: {image: app, volumes: ['data:/data', './media:/media']}, api: {image: app}}\nvolumes: {data: }"
BOTH_FILES = "-f compose.yaml -f production.yaml"
ROUTE = "services: {api: {x-shoal: {web: 'shop.example.com:80'}}}"


@pytest.fixture(autouse=True, params=["current", "0.4.0", "0.2.0"])
def origin_format(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param != "current":
        monkeypatch.setattr("cli.stack.commit.request.with_sources", lambda _project, _sections, templates: templates)
    if request.param == "0.2.0":
        monkeypatch.setattr("cli.stack.commit.request.describe_origin", lambda project: project.files.as_origin())


def deploy_and_clone(laptop: Checkout, clone: Checkout, tracked: dict[str, str], ignored: dict[str, str]) -> None:
    laptop.write(tracked | ignored)
    laptop.shoal("up --no-start")
    clone.write(tracked)


@pytest.mark.parametrize(
    ("production", "loss"),
    [
        (ROUTE, "services.api.x-shoal.web"),
        ("services: {api: {user: www}}", "services.api.user"),
        ("services: {api: {deploy: {labels: ['shoal.web=a.example.com:80']}}}", "services.api.deploy.labels.shoal.web"),
        ("services: {api: {deploy: {replicas: 3}}}", "services.api.deploy.replicas"),
        ("volumes: {data: {x-shoal: {copies: 2}}}", "volumes.data.x-shoal.copies"),
        ("x-shoal: {paths: {./media: {backup: {to: s3, every: 6h}}}}", "x-shoal.paths../media.backup.to"),
    ],
)
def test_bare_up_stops_before_it_removes_production_settings(
    laptop: Checkout, clone: Checkout, production: str, loss: str
) -> None:
    tracked = {"compose.yaml": BASE, "production.yaml": production}
    deploy_and_clone(laptop, clone, tracked, {".env": "COMPOSE_FILE=compose.yaml:production.yaml"})
    for command in ("up -d", "up -d web", "compose create"):
        output = clone.shoal(command, 1)
        assert f"  {loss}\n" in output
        assert BOTH_FILES in output
    assert loss in clone.shoal("plan", 2)

    clone.shoal(f"up --no-start {BOTH_FILES}")
    assert clone.revision() == 1
    clone.shoal("up -d", 1)


@pytest.mark.parametrize("flags", ["--yes", "-f compose.yaml"])
def test_explicit_command_removes_production_settings(laptop: Checkout, flags: str) -> None:
    laptop.write({"compose.yaml": BASE, "production.yaml": ROUTE})
    laptop.shoal(f"up --no-start {BOTH_FILES}")
    laptop.shoal(f"up --no-start {flags}")
    assert laptop.revision() == 2


def test_other_files_that_change_no_setting_are_deployed(laptop: Checkout) -> None:
    protected = BASE + "\nx-shoal: {paths: {./media: {copies: 1}}}"
    laptop.write({"compose.yaml": protected, "production.yaml": "services: {api: {image: app}}"})
    laptop.shoal(f"up --no-start {BOTH_FILES}")
    laptop.shoal("up --no-start")


def test_override_file_is_added_only_to_a_development_stack(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": BASE, "production.yaml": "services: {api: {user: www}}"})
    laptop.shoal("up --no-start")
    laptop.write({"compose.override.yaml": "services: {api: {environment: [DEBUG=1]}}"})
    laptop.shoal("up --no-start")
    laptop.shoal(f"up --no-start {BOTH_FILES}")
    assert "compose.override.yaml, which would change:\n  services.api.environment.DEBUG" in laptop.shoal("up -d", 1)


@pytest.mark.parametrize(
    ("setting", "file"),
    [
        ("environment: ['URL=pg://app:${KEY}@db']", ".env"),
        ("environment: {A: '${KEY:-development}'}", ".env"),
        ("environment: [KEY]", ".env"),
        ("command: serve --key=$KEY", ".env"),
        ("env_file: [{path: app.env, required: false}]", "app.env"),
    ],
)
def test_missing_env_file_cannot_blank_a_value(laptop: Checkout, clone: Checkout, setting: str, file: str) -> None:
    tracked = {"compose.yaml": f"services: {{web: {{image: app, {setting}}}}}"}
    deploy_and_clone(laptop, clone, tracked, {file: "KEY=hunter2"})
    output = clone.shoal("up -d", 1)
    assert "lose their deployed values: KEY" in output
    assert f"shoal env import -p shop {file}" in output
    assert "hunter2" not in output

    laptop.shoal(f"env import -p shop {file}")
    clone.shoal("up -d")
    assert clone.revision() == 1


def test_missing_env_file_is_accepted_if_no_value_is_lost(laptop: Checkout, clone: Checkout) -> None:
    tracked = {"compose.yaml": "services: {web: {image: app, environment: [KEY, 'PORT=${PORT:-80}', NEVER_SET]}}"}
    deploy_and_clone(laptop, clone, tracked, {".env": "KEY=hunter2\nPORT=80\nUNUSED=1"})
    with patch.dict(os.environ, KEY=""):
        clone.shoal("up -d", 1)
    with patch.dict(os.environ, KEY="another"):
        clone.shoal("up -d")


def test_unrelated_stored_variable_does_not_stand_in_for_an_env_file(laptop: Checkout, clone: Checkout) -> None:
    tracked = {"compose.yaml": "services: {web: {image: app, env_file: app.env}}"}
    deploy_and_clone(laptop, clone, tracked, {"app.env": "KEY=hunter2"})
    assert "cannot read" in clone.shoal("up -d", 15)
    clone.shoal("env set OTHER=1")
    assert "shoal env import --as app.env" in clone.shoal("up -d", 15)
