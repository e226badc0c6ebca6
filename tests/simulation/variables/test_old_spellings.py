"""Tests a stack that was deployed from a file with the old spellings of renamed keys and labels."""

import json
from typing import Any
from unittest.mock import patch

import msgspec
import pytest

from tests.simulation.variables.checkout import STACK_PATH, Checkout
from worker.api.projects.reading import read_compose_project

pytestmark = pytest.mark.long

TEMPLATE = """
services:
  web:
    image: app
    volumes: ["data:/data", "cache:/cache"]
    deploy:
      labels: [shoal.web=b.example.com:80, "shoal.web.{also}=$ALIAS.example.com"]
      update_config: {{x-canary: 1, x-{then}: 1s}}
    x-shoal:
      {one_by_one}: true
      web: {{address: "a.example.com:80", {also}: $ALIAS.example.org}}
volumes:
  cache:
    labels: {{shoal.{after}: never}}
  data:
    x-shoal: {{{after}: $TIMEOUT, {before}: sync}}
"""
CURRENT_BY_OLD = {
    "after": "failover_after",
    "before": "pre_copy",
    "one_by_one": "ordered_start",
    "then": "promote_after",
    "also": "redirect_from",
}


@pytest.fixture(autouse=True)
def old_stack(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": TEMPLATE.format_map({old: old for old in CURRENT_BY_OLD})})
    with patch("common.composefile.load.find_old_spellings", return_value=[]):  # as the client of 0.8.0
        laptop.shoal("env set ALIAS=first TIMEOUT=30s")
        laptop.shoal("up --wait")


def deployed_state(checkout: Checkout) -> tuple[dict[str, Any], set[str]]:
    checkout.cluster.wait(30)
    return checkout.service()["Spec"], {task["ID"] for task in checkout.cluster.get("/tasks")}


def assert_alias(checkout: Checkout, alias: str) -> None:
    spec = checkout.service()["Spec"]
    assert spec["Labels"]["shoal.web.also"] == f"{alias}.example.com"
    assert spec["Web"][0]["Also"] == [f"{alias}.example.org"]


def test_up_needs_the_current_spelling_which_changes_nothing(laptop: Checkout) -> None:
    before = deployed_state(laptop)
    assert "compose.yaml, line 11: services.web.x-shoal: one_by_one was renamed" in laptop.shoal("up --wait", 15)

    laptop.write({"compose.yaml": TEMPLATE.format_map(CURRENT_BY_OLD)})
    laptop.shoal("up --wait")
    assert (deployed_state(laptop), laptop.revision()) == (before, 1)


def test_commands_work_next_to_the_old_file(laptop: Checkout) -> None:
    _, tasks = deployed_state(laptop)
    laptop.shoal("env set ALIAS=second --apply")
    assert_alias(laptop, "second")

    laptop.shoal("rollback --yes")
    laptop.shoal("service update --label-add team=a shop_web")
    assert deployed_state(laptop)[1] == tasks


def test_editor_gets_current_spellings_and_keeps_the_variables(laptop: Checkout, clone: Checkout) -> None:
    before = deployed_state(laptop)
    stored = clone.cluster.get(f"{STACK_PATH}/variables/values?files=1&revision=1")
    text = json.dumps(stored["Editable"]["Project"])
    assert "shoal.web.redirect_from" in text
    assert "first" not in text

    clone.write({"edited.yaml": text})
    deployment = read_compose_project(str(clone.directory / "edited.yaml"), "shop", (), stored)
    clone.cluster.post(STACK_PATH, msgspec.to_builtins(deployment))
    assert deployed_state(laptop) == before

    laptop.shoal("env set ALIAS=second --apply")
    assert_alias(laptop, "second")


def test_output_of_compose_config_can_be_deployed_again(laptop: Checkout) -> None:
    before = deployed_state(laptop)
    laptop.write({"compose.yaml": TEMPLATE.format_map(CURRENT_BY_OLD)})
    laptop.write({"printed.yaml": laptop.shoal("compose config --stored")})
    laptop.shoal("up --wait -f printed.yaml -p shop")
    assert deployed_state(laptop) == before


def test_diff_of_revisions_has_current_spellings(laptop: Checkout) -> None:
    laptop.shoal("env set ALIAS=second --apply")
    assert "shoal.web.redirect_from: second.example.com" in laptop.shoal("stack diff shop 1 2")


def test_restart_with_an_old_file_does_not_rerun_a_job_of_an_inactive_profile(laptop: Checkout) -> None:
    services = "{db: {image: postgres, restart: always}, restore: {image: migrate, profiles: [tools]}}"
    laptop.write({"compose.yaml": f"services: {services}\nvolumes: {{rows: {{x-shoal: {{after: never}}}}}}"})
    with patch("common.composefile.load.find_old_spellings", return_value=[]):
        laptop.shoal("compose --profile tools up -d")
    laptop.cluster.wait(60)

    assert "not running restore again" in laptop.shoal("compose restart")


def test_import_with_an_old_file_keeps_the_format_of_its_env_file(laptop: Checkout) -> None:
    web = "{image: app, x-shoal: {one_by_one: true}, env_file: [{path: app.env, format: raw}]}"
    laptop.write({"compose.yaml": f"services: {{web: {web}}}", "app.env": "PASSWORD=old"})
    with patch("common.composefile.load.find_old_spellings", return_value=[]):
        laptop.shoal("up -d")

    laptop.write({"app.env": 'PASSWORD="ab$$cd" #1'})
    laptop.shoal("env import app.env")
    laptop.shoal("env apply")
    assert laptop.environment()["PASSWORD"] == '"ab$$cd" #1'
