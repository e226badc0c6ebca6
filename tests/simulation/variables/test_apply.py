"""Tests applying stored variables without a checkout, and rolling that back."""

import json
import os
from unittest.mock import patch

import pytest

from common.compose.variables import StoredVariables
from tests.simulation.variables.checkout import STACK_PATH, Checkout

pytestmark = pytest.mark.long

WEB = "services: {web: {image: 'app:${TAG:-1}', environment: [KEY]}}"


def deploy(laptop: Checkout, text: str) -> None:
    laptop.write({"compose.yaml": text})
    laptop.shoal("env set KEY=1")
    laptop.shoal("up --wait")


@pytest.mark.parametrize(
    ("setting", "rest"),
    [
        ("environment: [KEY, SAME=1, 'URL=pg://$KEY@${HOST:-db}/$$KEY']", ""),
        ("env_file: [base.env, .env], environment: {A: inline}", ""),
        ("extends: {file: base.yaml, service: base}, environment: {B: $KEY}", ""),
        ("command: 'serve $KEY > log', labels: [a=$KEY], ports: ['800$KEY:80']", ""),
        ("deploy: {replicas: $KEY, labels: [a=$KEY]}, x-shoal: {web: 'http://v$KEY.example.com:80'}", ""),
        ("secrets: [key]", "secrets: {key: {environment: KEY}}"),
        ("configs: [app]", "configs: {app: {content: key=$KEY}}"),
    ],
)
def test_applied_value_gives_the_same_revision_as_a_deploy(
    laptop: Checkout, clone: Checkout, setting: str, rest: str
) -> None:
    laptop.write({"base.env": "A=a\nKEY=0", "base.yaml": "services: {base: {environment: [A=$KEY]}}"})
    deploy(laptop, f"services: {{web: {{image: app, {setting}}}, db: {{image: db}}}}\n{rest}")
    database = laptop.service("db")
    assert "~ service shop_web" in clone.shoal("env set -p shop KEY=2 --apply")
    assert (laptop.revision(), laptop.service("db")) == (2, database)
    laptop.shoal("up --wait")
    assert laptop.revision() == 2

    clone.shoal("rollback --yes shop")
    assert laptop.stored() == {"KEY": "1"}
    laptop.shoal("plan")
    clone.shoal("rollback shop --to 2")
    assert laptop.stored() == {"KEY": "2"}


@pytest.mark.parametrize(
    ("setting", "change", "message"),
    [
        ("image: app:$KEY", "set KEY=2", "KEY is used in services.web.image"),
        ("image: app, env_file: app.env", "set KEY=2", "KEY is used in services.web.env_file"),
        ("image: app", "set COMPOSE_PROFILES=debug", "needs the project's files"),
        ("image: app, user: '${KEY:?}'", "unset KEY", "required variable KEY"),
        ("image: app, deploy: {replicas: $KEY}", "set KEY=many", "deploy.replicas"),
    ],
)
def test_change_that_cannot_be_applied_is_not_stored(laptop: Checkout, setting: str, change: str, message: str) -> None:
    laptop.write({"app.env": "URL=pg://$KEY"})
    deploy(laptop, f"services: {{web: {{{setting}}}}}")
    assert message in laptop.shoal(f"env {change} --apply", 1)
    assert (laptop.revision(), laptop.stored()) == (1, {"KEY": "1"})


def test_apply_keeps_values_from_the_shell_and_the_dotenv_file(laptop: Checkout) -> None:
    laptop.write({".env": "KEY=default\nA=file"})
    with patch.dict(os.environ, B="shell"):
        deploy(laptop, "services: {web: {image: app, environment: [ALL=$KEY-$A-$B]}}")
    laptop.shoal("env unset KEY")
    laptop.shoal("env apply --dry-run")
    assert laptop.revision() == 1
    laptop.shoal("env apply")
    assert laptop.environment() == {"ALL": "default-file-shell"}
    assert "do not refer to TYPO" in laptop.shoal("env set TYPO=1 --apply")
    assert laptop.revision() == 2


def test_apply_does_not_bring_back_a_release_that_failed(laptop: Checkout) -> None:
    deploy(laptop, WEB)
    with patch.dict(os.environ, TAG="crash"):
        laptop.shoal("up --wait", 1)
    laptop.cluster.wait(30)
    laptop.shoal("env set KEY=2 --apply")
    assert (laptop.container()["Image"], laptop.environment()) == ("app:1", {"KEY": "2"})


def test_value_that_crashes_the_service_is_rolled_back(laptop: Checkout) -> None:
    deploy(laptop, WEB)
    assert "still stored" in laptop.shoal("env set KEY=crash --apply", 1)
    assert laptop.environment() == {"KEY": "1"}
    laptop.shoal("rollback --yes")
    assert laptop.stored() == {"KEY": "1"}


def test_rollback_keeps_a_value_that_was_not_applied(laptop: Checkout) -> None:
    deploy(laptop, WEB)
    laptop.shoal("env set KEY=2 --apply")
    laptop.shoal("env set KEY=3")
    assert "other stored values than this revision: KEY" in laptop.shoal("rollback")
    assert (laptop.environment(), laptop.stored()) == ({"KEY": "1"}, {"KEY": "3"})


def test_apply_starts_no_stopped_service_and_no_skipped_migration(laptop: Checkout) -> None:
    text = """services:
      web: {image: app, environment: [KEY], depends_on: {migrate: {condition: service_completed_successfully}}}
      migrate: {image: 'migrate:${TAG:-1}', environment: [KEY]}
      jobs: {image: app, environment: [KEY]}"""
    deploy(laptop, text)
    with patch.dict(os.environ, TAG="2"):
        laptop.shoal("up --wait")
    laptop.shoal("rollback")
    laptop.shoal("compose stop jobs")
    laptop.cluster.take_started("shop")

    laptop.shoal("env set KEY=2 --apply")
    assert len(laptop.cluster.take_started("shop")) == 1
    assert [laptop.environment(name)["KEY"] for name in ("web", "migrate", "jobs")] == ["2"] * 3


def test_deploy_with_outdated_values_is_rejected(laptop: Checkout) -> None:
    deploy(laptop, WEB)
    laptop.shoal("env set KEY=2 --apply")
    with patch("cli.stack.checkout.variables.require_stored_variables", return_value=StoredVariables({"KEY": "1"})):
        assert "changed after the project was read (KEY)" in laptop.shoal("up -d", 1)
    assert laptop.environment() == {"KEY": "2"}


def test_history_does_not_contain_the_value_of_a_secret(laptop: Checkout) -> None:
    deploy(laptop, "services: {web: {image: app, secrets: [key]}}\nsecrets: {key: {environment: KEY}}")
    output = laptop.shoal("env set KEY=hunter2 --apply") + json.dumps(laptop.cluster.get(STACK_PATH))
    assert "variables KEY" in output
    assert "hunter2" not in output
    assert "Templates" not in output
