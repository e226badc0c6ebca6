"""Tests that an accepted difference cannot excuse lost data or a silent stop."""

import pytest

from tests.comparison.command import parse_command
from tests.comparison.differences import find_difference
from tests.comparison.history import NodeHistory, Token
from tests.comparison.limits import is_inexcusable
from tests.comparison.mismatches import Check
from tests.comparison.project import Project
from tests.comparison.targets import Observation, Result


def node_after(command: str, output: str = "") -> NodeHistory:
    project = Project("s", "shop")
    project.edit("mount", "db", "/data", "data")
    project.edit("profile", "db", "debug")
    node = NodeHistory("server", {"row": Token("s-shop_db", "/data", "s-shop_data")})
    node.before = Observation(services={"s-shop_db"})
    node.begin_step(parse_command(project, command.split()), Result(), Result(output=output))
    return node


@pytest.mark.parametrize(
    ("command", "output", "is_accepted"),
    [("down", "removing db", True), ("down", "removing db2", False), ("-f compose.monitoring.yaml down", "db", False)],
)
def test_removal_is_accepted_only_if_named_and_in_the_same_project(
    command: str, output: str, is_accepted: bool
) -> None:
    removal = Check("state", "1 running", "absent", "s-shop_db")
    assert bool(find_difference(removal, node_after(command, output))) == is_accepted


@pytest.mark.parametrize(
    ("command", "is_allowed"), [("--profile debug down -v", True), ("--profile debug down", False), ("down -v", False)]
)
def test_deletion_needs_the_volumes_flag_and_an_enabled_service(command: str, is_allowed: bool) -> None:
    assert is_inexcusable(Check("stored data", True, False, token="row"), node_after(command)) != is_allowed


def test_overwritten_data_is_accepted_only_on_docker() -> None:
    node = node_after("-p s-shop restart")
    assert find_difference(Check("intact data", False, True, token="row"), node)
    assert not find_difference(Check("intact data", True, False, token="row"), node)
