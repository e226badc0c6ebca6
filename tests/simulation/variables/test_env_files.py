"""Tests that each service gets only its own variables, from whichever checkout it is deployed."""

import os
import subprocess
from unittest.mock import patch

import pytest

from common.compose.variables import StoredVariables
from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import Checkout, decline, older_manager

pytestmark = pytest.mark.long

TWO_FILES = {"compose.yaml": "services: {web: {image: app, env_file: web.env}, pay: {image: app, env_file: pay.env}}"}


def import_two_files(laptop: Checkout, clone: Checkout) -> None:
    laptop.write(TWO_FILES | {"web.env": "DB=shop", "pay.env": "DB=billing\nKEY=hunter2"})
    clone.write(TWO_FILES)
    for command in ("env import web.env", "env import pay.env", "up --wait"):
        laptop.shoal(command)


def test_clone_can_lack_a_file_that_was_imported_with_only_comments(laptop: Checkout, clone: Checkout) -> None:
    laptop.write(TWO_FILES | {"web.env": "# CACHE=1g", "pay.env": "", "other.env": ""})
    clone.write(TWO_FILES)
    for arguments in ("other.env", "--as web.env /dev/null"):
        assert "has no variables" in laptop.shoal(f"env import {arguments}", 1)
    for command in ("env import web.env", "env import pay.env", "up --wait"):
        laptop.shoal(command)

    for command in (
        "up --wait",
        "down --volumes",
        "up -d -p shop --env-file pay.env",
        "up --wait",
        "env set web.env:CACHE=2g --apply",
    ):
        clone.shoal(command)
    assert (clone.environment(), clone.environment("pay")) == ({"CACHE": "2g"}, {})
    clone.shoal("rollback --yes")
    clone.shoal("up --wait")


def test_imported_files_stay_separate(laptop: Checkout, clone: Checkout) -> None:
    import_two_files(laptop, clone)
    clone.shoal("up --wait")
    assert clone.revision() == 1

    assert "pay.env:DB or web.env:DB" in clone.shoal("env set DB=other", 1)
    assert "is not stored" in clone.shoal("env set typo.env:DB=other", 1)
    clone.shoal("env set web.env:DB=other KEY=hunter3 --apply")
    assert (clone.environment(), clone.environment("pay")) == ({"DB": "other"}, {"DB": "billing", "KEY": "hunter3"})
    output = laptop.shoal("plan")
    assert "pay.env differs from the imported file in KEY" in output
    assert "hunter" not in output
    clone.shoal("rollback --yes")
    assert "differs" not in laptop.shoal("plan")


@pytest.mark.parametrize("shared", ["OTHER=1", "KEY=2"])
def test_older_client_is_refused_if_it_would_ignore_an_imported_value(laptop: Checkout, shared: str) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, env_file: app.env}}", "app.env": "KEY=1"})
    laptop.shoal(f"env set {shared}")
    assert len(laptop.stored()) == 1

    laptop.shoal("env import app.env")
    shared_only = StoredVariables(laptop.stored())
    with older_manager(), patch("cli.stack.checkout.variables.require_stored_variables", return_value=shared_only):
        assert "has separate variables" in laptop.shoal("up -d", 1)
    assert len(laptop.stored()) == 1  # its rollback reads them


@pytest.mark.parametrize("file", [".env", "app.env"])
def test_local_copy_of_an_imported_file_is_only_compared(laptop: Checkout, file: str) -> None:
    laptop.write({"compose.yaml": f"services: {{web: {{image: app, env_file: {file}}}}}"})
    laptop.write({"production.env": "KEY=production", file: "KEY=development\nSKIP_LOGIN=1"})
    laptop.shoal(f"env import --as {file} production.env")
    assert "differs from the imported file in KEY, SKIP_LOGIN" in laptop.shoal("up -d")
    assert laptop.environment() == {"KEY": "production"}


def test_optional_file_gets_no_stored_variable(laptop: Checkout) -> None:
    web = "{image: app, env_file: [{path: local.env, required: false}]}"
    laptop.write({"compose.yaml": f"services: {{web: {web}, pay: {{image: app, environment: [KEY]}}}}"})
    for command in ("env set KEY=1", "up --wait", "env set KEY=2 --apply", "up --wait"):
        laptop.shoal(command)
    assert (laptop.environment(), laptop.environment("pay")) == ({}, {"KEY": "2"})


def test_raw_file_is_imported_literally(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, env_file: [{path: a.env, format: raw}]}}"})
    laptop.write({"a.env": "# note\nKEY='pa$$' #1\n"})
    laptop.shoal("up --wait")
    laptop.shoal("env import a.env")
    laptop.shoal("plan")


def test_value_that_is_cut_at_a_dollar_sign_is_reported(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, env_file: a.env}}", "a.env": "KEY=Xk3$vT9q"})
    output = laptop.shoal("up -d")
    assert "a.env, line 1: the value refers to a variable that is not set" in output
    assert "vT9q" not in output


@pytest.mark.parametrize("had_file", [True, False])
def test_service_of_an_older_release_keeps_its_values_and_gets_new_ones(
    laptop: Checkout, clone: Checkout, had_file: bool
) -> None:
    tracked = {"compose.yaml": "services: {web: {image: app, env_file: app.env}}"}
    laptop.write(tracked | {"app.env": "KEY=1"})
    clone.write(tracked)
    with older_manager():
        laptop.shoal("env import app.env")
        (laptop if had_file else clone).shoal("up --wait")

    for checkout in (clone, laptop, clone):
        checkout.shoal("up --wait")
    assert clone.revision() == 1
    clone.shoal("env set KEY=3 FEATURE=on --apply")
    assert clone.environment() == {"KEY": "3", "FEATURE": "on"}


def test_files_that_an_older_release_mixed_stop_a_clone(laptop: Checkout, clone: Checkout) -> None:
    with older_manager():
        import_two_files(laptop, clone)
    assert "Without web.env, these variables would lose their deployed values: DB" in clone.shoal("up -d", 1)


@pytest.mark.parametrize("setting", ["environment: [MODE]", "env_file: .env", "secrets: [mode]"])
def test_local_value_passes_unless_it_replaces_a_stored_one(laptop: Checkout, setting: str) -> None:
    secrets = "secrets: {mode: {environment: MODE}}" if "secrets" in setting else ""
    laptop.write({"compose.yaml": f"services: {{web: {{image: app, user: $KEY, {setting}}}}}\n{secrets}"})
    laptop.write({".env": "MODE=hunter2"})
    laptop.shoal("env set KEY=stored")
    assert "WARNING" not in laptop.shoal("up --wait")

    laptop.write({".env": "MODE=hunter3"})
    with patch.dict(os.environ, KEY="hunter4"):
        output = laptop.shoal("up -d", 1)
    assert "would replace the stored values of these variables: KEY\n" in output
    assert "hunter" not in output
    assert laptop.revision() == 1


def test_variable_that_a_clones_file_lacks_is_named_without_stored_variables(laptop: Checkout, clone: Checkout) -> None:
    files = {"compose.yaml": "services: {web: {image: app, env_file: .env}}"}
    laptop.write({**files, ".env": "MODE=1\nREQUIRE_LOGIN=1"})
    clone.write({**files, ".env": "MODE=1"})
    laptop.shoal("up --wait")
    assert "a sample or a default: REQUIRE_LOGIN" in clone.shoal("up -d", 1)


def test_import_names_the_project_variables_that_it_leaves_unchanged(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, env_file: app.env}}", "app.env": "KEY=new"})
    laptop.shoal("env set KEY=old")
    assert "still get other values for KEY" in laptop.shoal("env import app.env")


def test_secret_file_of_another_clone_needs_confirmation_only_if_it_differs(
    laptop: Checkout, clone: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cli.consent.is_interactive", lambda: True)
    monkeypatch.setattr("builtins.input", decline)
    compose = "name: shop\nservices: {web: {image: app, secrets: [key]}}\nsecrets: {key: {file: key}}"
    repository = GitRepository(laptop.directory / "shop")
    repository.commit({"compose.yaml": compose})
    laptop.directory = repository.directory
    for key in ("revoked", "production"):
        laptop.write({"key": key})
        laptop.shoal("up --wait")

    subprocess.run(["git", "clone", "-q", laptop.directory, clone.directory], check=True)
    clone.write({"key": "development"})
    assert "file key would replace secrets.key" in clone.shoal("plan", 2)
    assert "file key would replace secrets.key" in clone.shoal("up -d", 1)
    clone.write({"key": "production"})
    clone.shoal("up -d")
    assert laptop.revision() == 2
