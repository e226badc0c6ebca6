"""Tests `shoal stack strict`, and that the setting is independent of the variables that it is stored with."""

import pytest

from common.model import StackVariables
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

PROJECT = {"compose.yaml": "services: {web: {image: app, restart: always}}", "app.env": "KEY=1"}


@pytest.fixture(autouse=True)
def project(laptop: Checkout) -> None:
    laptop.write(PROJECT)


def test_setting_precedes_the_first_deploy_without_creating_a_stack(laptop: Checkout) -> None:
    assert laptop.shoal("stack strict") == "on\n"
    assert "Stack shop is not strict." in laptop.shoal("stack strict off")

    assert laptop.shoal("stack strict shop") == "off\n"
    assert laptop.shoal("stack strict other") == "on\n"
    assert laptop.shoal("env ls -q") == ""
    assert laptop.cluster.get("/shoal/v1/cluster/stacks") == []
    assert "nothing found in stack" in laptop.shoal("stack rm shop", 1)


@pytest.mark.parametrize(
    "commands",
    [
        ["env set KEY=1", "env unset KEY"],
        ["env import --as .env app.env", "env unset KEY"],
        ["up --wait", "env set KEY=1 --apply", "env unset KEY --apply"],
        ["up --wait", "down"],
        ["up --wait", "down -v"],
        ["up --wait", "stack rm shop"],
    ],
)
def test_setting_outlasts_variables_and_the_stack(laptop: Checkout, commands: list[str]) -> None:
    laptop.shoal("stack strict off")
    for command in commands:
        laptop.shoal(command)
    assert laptop.shoal("stack strict") == "off\n"

    laptop.shoal("stack strict on")
    assert not laptop.cluster.world.view.count(StackVariables)


def test_history_notes_only_that_the_setting_is_off(laptop: Checkout) -> None:
    laptop.shoal("up --wait")
    assert "strict" not in laptop.shoal("stack history")
    laptop.shoal("stack strict off")
    assert "Stack shop is not strict" in laptop.shoal("stack history")


def test_on_keeps_the_variables(laptop: Checkout) -> None:
    for command in ("env set KEY=1", "stack strict off", "stack strict on -p shop"):
        laptop.shoal(command)
    assert laptop.stored() == {"KEY": "1"}
    assert laptop.shoal("stack strict") == "on\n"


def test_previews_and_their_groups_are_never_strict(laptop: Checkout) -> None:
    laptop.shoal("preview create --domain preview.internal shop-pr")
    for name in ("shop-pr", "shop-pr-1"):
        assert laptop.shoal(f"stack strict {name}") == "off\n"
        assert "cannot be strict" in laptop.shoal(f"stack strict on {name}", 1)


def test_setting_alone_does_not_reserve_the_name_of_a_preview_group(laptop: Checkout) -> None:
    laptop.shoal("stack strict off")
    laptop.shoal("preview create --domain preview.internal shop")
    assert "cannot be strict" in laptop.shoal("stack strict on shop-1", 1)


def test_wrong_arguments_are_reported(laptop: Checkout) -> None:
    laptop.shoal("up --wait")
    assert "stack shopp is not deployed" in laptop.shoal("stack strict off shopp")
    assert "expected on or off" in laptop.shoal("stack strict shop on", 1)
