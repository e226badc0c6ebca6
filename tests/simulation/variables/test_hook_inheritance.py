"""Tests that a `pre_start` hook from 0.8.0 inherits its service's settings when it next runs, and not earlier."""

from typing import Any
from unittest.mock import patch

import pytest

from common.auth.caller import DEPLOY, Caller
from common.composefile import pre_start
from common.model import Service
from manager.state.tasks.slots import current_job_iteration
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

FILE = """
services:
  web:
    image: app
    restart: always
    user: "1000"
    entrypoint: [start]
    command: serve
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    hostname: www
    tmpfs: /tmp
    mem_limit: ${MEMORY}
    logging: {driver: local}
    labels: {team: a}
    environment: {KEY: "${KEY}", OTHER: first}
    networks: {default: {gw_priority: 2}}
    secrets: [token]
    pre_start: [{image: migrate}]
secrets: {token: {file: token}}
"""
HOOK = "web-pre_start-0"


def define_job_of_0_8(name: str, service: dict[str, Any], index: int) -> dict[str, Any]:
    inherited = {key: service[key] for key in ("environment", "secrets")}
    deploy = {"mode": "replicated-job", "restart_policy": {"condition": "none"}}
    return {**inherited, **service["pre_start"][index], "networks": [*service["networks"]], "deploy": deploy}


@pytest.fixture
def shop(laptop: Checkout) -> Checkout:
    laptop.write({"compose.yaml": FILE, "token": "first"})
    laptop.shoal("env set KEY=first MEMORY=64m")
    with patch.object(pre_start, "_job_definition", define_job_of_0_8):
        laptop.shoal("up --wait")
    assert "User" not in laptop.container(HOOK)
    return laptop


def read_run(shop: Checkout) -> int:
    (job,) = shop.cluster.world.view.find(Service, "name", f"shop_{HOOK}")
    return current_job_iteration(job)


def test_unchanged_hook_does_not_run_again(shop: Checkout) -> None:
    run = read_run(shop)
    container = shop.container(HOOK)
    assert HOOK not in shop.shoal("plan")
    for command in (
        "up --wait",
        "up --wait",
        "compose stop",
        "up --wait",
        "env set MEMORY=128m --apply",
        "up --wait",
        "rollback --yes shop",
    ):
        assert "undoing" not in shop.shoal(command)
        assert (read_run(shop), shop.container(HOOK)) == (run, container), command


@pytest.mark.parametrize(
    ("files", "command"),
    [
        ({"compose.yaml": FILE.replace("OTHER: first", "OTHER: second")}, "up --wait"),
        ({"compose.yaml": FILE.replace("image: app", "image: app:2")}, "up --wait"),
        ({"token": "second"}, "up --wait --yes"),
        ({}, "up --wait --force-recreate"),
        ({}, "env set KEY=second --apply"),
    ],
)
def test_hook_inherits_when_it_runs_anyway(shop: Checkout, files: dict[str, str], command: str) -> None:
    shop.shoal("up --wait")
    run = read_run(shop)
    shop.write(files)
    assert "undoing" not in shop.shoal(command)
    assert read_run(shop) == run + 1
    for field in ("User", "Command", "Args", "ReadOnly", "CapabilityDrop", "Mounts"):
        assert shop.container(HOOK)[field] == shop.container()[field]

    shop.shoal("up --wait")
    assert read_run(shop) == run + 1


def test_deploy_user_can_remove_privileged_from_the_hook(laptop: Checkout) -> None:
    file = FILE.replace("    logging: {driver: local}\n", "")
    laptop.write({"compose.yaml": file.replace("{image: migrate}", "{image: migrate, privileged: true}"), "token": "a"})
    laptop.shoal("env set KEY=first MEMORY=64m")
    with patch.object(pre_start, "_job_definition", define_job_of_0_8):
        laptop.shoal("up --wait")
    assert laptop.container(HOOK)["Privileged"]

    laptop.write({"compose.yaml": file})
    result = laptop.cluster.run_command(laptop.directory, ["up", "--wait"], None, Caller("ci", DEPLOY, ("shop",)))
    assert result.code == 0, result.output
    assert "Privileged" not in laptop.container(HOOK)


def test_direct_change_of_the_hook_is_named_when_a_deploy_undoes_it(shop: Checkout) -> None:
    shop.shoal("up --wait")
    shop.shoal(f"service update -d --env-add DEBUG=1 shop_{HOOK}")
    assert "undoing" in shop.shoal("up --wait --yes")


def test_failed_hook_names_what_it_inherits(shop: Checkout) -> None:
    shop.write({"compose.yaml": FILE.replace("{image: migrate}", "{image: crash, command: chown}")})
    assert "The hook inherits user, cap_drop, read_only, entrypoint from its service" in shop.shoal("up --wait", 1)
