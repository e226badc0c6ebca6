"""Tests that a stack keeps its variables through the requests of the dashboard's editor."""

import json
import os
from unittest.mock import patch

import msgspec
import pytest

from common.compose.names import DEFAULT_RESTART_LABEL
from common.errors import InvalidArgument
from tests.simulation.variables.checkout import STACK_PATH, Checkout, older_manager
from tests.simulation.variables.remote_deploys import edit
from worker.api.projects.reading import read_compose_project

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    "setting",
    [
        "environment: [KEY, UNSET, 'URL=pg://${KEY:?}@$LOCAL/$TYPED/$$KEY'], user: $$KEY",
        "env_file: [local.env, ../imported.env, {path: missing.env, required: false}], environment: {B: inline}",
        "env_file: .env",
        "command: 'serve $KEY > log', labels: [a=$KEY], deploy: {labels: [a=$KEY]}",
        "x-shoal: {web: 'http://$KEY.example.com:80'}",
    ],
)
def test_rotation_reaches_an_edited_stack(laptop: Checkout, clone: Checkout, setting: str) -> None:
    laptop.write({".env": "LOCAL=db", "local.env": "A='$a'\nB=b", "../imported.env": "KEY=revoked"})
    laptop.write({"compose.yaml": f"services: {{web: {{image: app, {setting}}}}}"})
    laptop.shoal("env import ../imported.env" if "imported" in setting else "env set KEY=revoked")
    with patch.dict(os.environ, TYPED="shell"):
        laptop.shoal("up --wait")
    deployed = laptop.service()["Spec"]
    assert "revoked" not in edit(clone)
    assert laptop.service()["Spec"] == deployed

    edit(clone, mem_limit="64m")
    edited = json.dumps(laptop.service()["Spec"])
    laptop.shoal("env set KEY=rotated --apply")
    assert json.dumps(laptop.service()["Spec"]) == edited.replace("revoked", "rotated") != edited


@pytest.mark.parametrize("setting", ["image: app:$KEY", "image: app, env_file: local.env"])
def test_variable_that_needs_the_checkout_is_still_refused_after_an_edit(
    laptop: Checkout, clone: Checkout, setting: str
) -> None:
    laptop.write({"local.env": "URL=pg://$KEY", "compose.yaml": f"services: {{web: {{{setting}}}}}"})
    laptop.shoal("env set KEY=1")
    laptop.shoal("up --wait")
    edit(clone, mem_limit="64m")
    assert "needs the project's files" in laptop.shoal("env set KEY=2 --apply", 1)


def test_edit_keeps_the_scope_of_an_older_release(laptop: Checkout, clone: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, env_file: app.env}}"})
    with older_manager():
        laptop.shoal("env set KEY=1")
        laptop.shoal("up --wait")
    edit(clone, mem_limit="64m")
    laptop.shoal("up --wait")
    assert laptop.environment() == {"KEY": "1"}


@pytest.mark.parametrize("file", [".env", "app.env"])
def test_edit_cannot_apply_half_of_a_rotation(laptop: Checkout, clone: Checkout, file: str) -> None:
    laptop.write({"compose.yaml": f"services: {{web: {{image: app, user: $KEY, env_file: {file}}}}}"})
    laptop.write({file: "KEY=1\nURL=db://$KEY"})
    laptop.shoal(f"up --wait --env-file {file}")
    laptop.shoal(f"env import {file}")
    edit(clone, mem_limit="64m")
    laptop.shoal("env set KEY=2")
    with pytest.raises(InvalidArgument, match="KEY has changed"):
        edit(clone, mem_limit="96m")


@pytest.mark.parametrize(
    ("section", "setting"), [("secrets", "basic_auth_secret: team"), ("configs", "error_pages: {503: team}")]
)
def test_edit_keeps_a_file_that_only_a_route_uses(
    laptop: Checkout, clone: Checkout, section: str, setting: str
) -> None:
    route = f"{{address: 'shop.example.com:80', {setting}}}"
    text = f"services: {{web: {{image: app, x-shoal: {{web: {route}}}}}}}\n{section}: {{team: {{file: team.txt}}}}"
    laptop.write({"compose.yaml": text, "team.txt": "team:$apr1$salt$hash"})
    laptop.shoal("up --wait")
    routes = laptop.service()["Spec"]["Web"]

    clone.write({"compose.yaml": text.replace("image: app", "image: app:2")})
    assert "cannot read team.txt" in clone.shoal("up --wait", 15)
    deployment = read_compose_project(str(clone.directory / "compose.yaml"), "shop", [f"{section}.team"], {})
    clone.cluster.post(STACK_PATH, msgspec.to_builtins(deployment))
    clone.cluster.wait(30)
    assert (laptop.container()["Image"], laptop.service()["Spec"]["Web"]) == ("app:2", routes)


@pytest.mark.parametrize(
    ("setting", "is_default"),
    [("tty: false", True), ("restart: 'no'", False), ("deploy: {restart_policy: {condition: none}}", False)],
)
def test_edit_keeps_an_omitted_restart_policy_apart_from_a_declared_one(
    laptop: Checkout, clone: Checkout, setting: str, is_default: bool
) -> None:
    laptop.write({"compose.yaml": f"services: {{web: {{image: app, {setting}}}}}"})
    laptop.shoal("up --wait")
    edit(clone, mem_limit="64m")
    assert (DEFAULT_RESTART_LABEL in laptop.service()["Spec"]["Labels"]) is is_default
