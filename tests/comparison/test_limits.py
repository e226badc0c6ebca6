"""Tests that an accepted difference cannot excuse lost data, a silent stop, or a stop in a strict stack."""

import pytest

from tests.comparison.command import parse_command
from tests.comparison.deploys import Deploy
from tests.comparison.differences import find_difference
from tests.comparison.history import NodeHistory, Token
from tests.comparison.limits import is_inexcusable
from tests.comparison.mismatches import Check
from tests.comparison.project import SECOND_FILE, Project
from tests.comparison.targets import Observation, Result


def node_after(command: str, output: str = "") -> NodeHistory:
    project = Project("s", "shop")
    project.edit("mount", "db", "/data", "data")
    project.edit("profile", "db", "debug")
    node = NodeHistory("server", {"row": Token("s-shop_db", "/data", "s-shop_data")})
    node.before = Observation(services={"s-shop_db"})
    node.deploys["s-shop_db"] = Deploy(frozenset({"compose.yaml"}))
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


def is_removal_of_db_accepted(edits: str, command: str, *, is_strict: bool, output: str = "db strict") -> bool:
    """The main file has deployed web and db. After the edits, the command removes db, which Compose keeps running."""
    project = Project("s", "shop")
    services = {"s-shop_web", "s-shop_db"}
    node = NodeHistory("server", is_strict=is_strict, deploys=parse_command(project, ["up"]).deploys)
    node.before = Observation(
        services, {service: [] for service in services}, dependencies={"s-shop_db": {"s-shop_web"}}
    )
    node.docker_now = node.before
    for edit in filter(None, edits.split("; ")):
        project.edit(*edit.split())

    node.begin_step(parse_command(project, command.split()), Result(), Result(output=output))
    return bool(find_difference(Check("state", "1 running", "absent", "s-shop_db"), node))


@pytest.mark.parametrize(
    ("edits", "command", "by_default", "if_strict"),
    [
        ("drop db", "up", True, True),
        ("split db", "up", True, True),
        ("profile db debug", "down", True, True),
        ("drop db", "down db", True, True),
        ("copy web", f"-f {SECOND_FILE} up", True, False),
        ("copy web", f"-f {SECOND_FILE} down", True, False),
        ("copy web; profile db debug", f"-f {SECOND_FILE} down", True, False),
        ("", f"-f {SECOND_FILE} down db", True, False),
        ("", "down web", True, False),
        ("split web", f"-f {SECOND_FILE} up", False, False),
        ("rename-main docker-compose.yml", f"-f {SECOND_FILE} up", False, False),
        ("drop db", f"-f {SECOND_FILE} up", False, False),
    ],
)
def test_strict_stack_loses_only_orphans_and_inactive_services(
    edits: str, command: str, by_default: bool, if_strict: bool
) -> None:
    assert is_removal_of_db_accepted(edits, command, is_strict=False) == by_default
    assert is_removal_of_db_accepted(edits, command, is_strict=True) == if_strict


def test_removal_that_strict_would_prevent_needs_a_warning() -> None:
    assert not is_removal_of_db_accepted("copy web", f"-f {SECOND_FILE} up", is_strict=False, output="db")


@pytest.mark.parametrize("is_running", [True, False])
def test_strict_stack_gives_away_only_the_port_of_a_stopped_service(is_running: bool) -> None:
    project = Project("s", "shop")
    node = NodeHistory("server", is_strict=True, deploys=parse_command(project, ["up"]).deploys)
    node.before = Observation({"s-shop_web"}, {"s-shop_web": []} if is_running else {}, ports={"s-shop_web": (80,)})
    node.docker_now = node.before
    node.now = Observation({"s-shop_monitor"}, ports={"s-shop_monitor": (80,)})
    node.begin_step(parse_command(project, ["-f", SECOND_FILE, "up"]), Result(), Result(output="web"))

    removal = Check("state", node.before.describe_state("s-shop_web"), "absent", "s-shop_web")
    assert bool(find_difference(removal, node)) != is_running
