"""Tests that an accepted difference cannot excuse lost data, a silent or forbidden stop, or a broken promise."""

import pytest

from tests.comparison.command import parse_command
from tests.comparison.coverage import FileRecord
from tests.comparison.differences import find_difference
from tests.comparison.history import NodeHistory, Token
from tests.comparison.limits import is_inexcusable
from tests.comparison.mismatches import Check
from tests.comparison.project import MAIN_FILE, RESTORE_FILE, SECOND_FILE, Project
from tests.comparison.promises import check_promises
from tests.comparison.targets import Observation, Result


def node_after(command: str, output: str = "") -> NodeHistory:
    project = Project("s", "shop")
    project.edit("mount", "db", "/data", "data")
    project.edit("profile", "db", "debug")
    node = NodeHistory("server", {"row": Token("s-shop_db", "/data", "s-shop_data")})
    node.before = Observation(services={"s-shop_db"})
    node.records["s-shop_db"] = FileRecord({MAIN_FILE})
    node.begin_step(parse_command(project, command.split()), Result(), Result(output=output))
    return node


@pytest.mark.parametrize(
    ("command", "output", "is_accepted"),
    [("down", "removing db", True), ("down", "removing db2", False), ("-f compose.monitoring.yaml down", "db", False)],
)
def test_removal_is_accepted_only_if_named_and_covered(command: str, output: str, is_accepted: bool) -> None:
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


def replay(steps: str, output: str = "db") -> NodeHistory:
    """Return a node in the middle of the last step. Each earlier command is an `up` that has started what it selects."""
    project = Project("s", "shop")
    node = NodeHistory("server")
    *earlier, last = steps.split("; ")
    for step in earlier:
        kind, *words = step.split()
        if kind == "edit":
            project.edit(*words)
            continue

        command = parse_command(project, words)
        services = node.before.services | command.selected
        node.begin_step(command, Result(), Result())
        node.now = Observation(services, {}, stored_tokens={"row": True})
        node.end_step({})

    node.before.running = {service: [] for service in node.before.services - {"s-shop_seed"}}
    node.before.dependencies = dict.fromkeys(node.before.services, frozenset()) | {"s-shop_db": {"s-shop_web"}}
    node.docker_now = node.before
    node.now = Observation()
    node.begin_step(parse_command(project, last.split()[1:]), Result(), Result(output=output))
    return node


SECOND = f"compose -f {SECOND_FILE}"


@pytest.mark.parametrize(
    ("steps", "is_accepted"),
    [
        ("edit drop db; compose up", True),
        ("edit drop db; compose up web; compose up", True),
        ("edit drop db; compose down db", True),
        ("edit drop db; edit rename-main docker-compose.yml; compose up", True),
        ("edit split db; compose up", True),
        ("edit profile db debug; compose down", True),
        (f"edit copy db; {SECOND} up; edit drop db; compose up; edit drop-second db; {SECOND} up", True),
        (f"edit copy db; {SECOND} up; edit drop db; compose up", False),
        (f"edit copy db; {SECOND} up; edit drop db; edit drop-second db; compose up", False),
        (f"edit include db; {SECOND} up; edit drop db; compose up", False),
        (f"edit split db; {SECOND} up; compose up", False),
        (f"edit copy web; {SECOND} up", False),
        (f"edit include web; {SECOND} down", False),
        (f"edit copy web; edit profile db debug; {SECOND} down", False),
        (f"edit drop db; compose up web; {SECOND} up", False),
        (f"{SECOND} down db", False),
        ("compose down web", False),
    ],
)
def test_only_orphans_and_inactive_services_may_be_removed(steps: str, is_accepted: bool) -> None:
    removal = Check("state", "1 running", "absent", "s-shop_db")
    assert bool(find_difference(removal, replay(f"compose up; {steps}"))) == is_accepted


@pytest.mark.parametrize(("flags", "is_needed"), [("", True), ("web", False), ("--remove-orphans", False)])
def test_dependency_of_another_file_must_be_spared(flags: str, is_needed: bool) -> None:
    node = replay(f"edit copy web; compose up; {SECOND} up; {SECOND} down {flags}")
    assert ("needed service" in list_broken_promises(node)) == is_needed


@pytest.mark.parametrize(
    ("steps", "is_allowed"),
    [
        ("compose up", True),
        (f"edit restore-file db; compose -f {RESTORE_FILE} up", True),  # the stack's only file
        (f"edit restore-file; compose up; compose -f {RESTORE_FILE} up", False),
        (f"edit restore-file db; compose up; compose -f {RESTORE_FILE} up", False),
        (f"edit include db; edit restore-file db; compose up; compose -f {RESTORE_FILE} up", False),
    ],
)
def test_command_without_files_may_not_rerun_the_job_of_a_restore_file(steps: str, is_allowed: bool) -> None:
    node = replay(f"edit seed data; {steps}; compose -p s-shop restart")
    node.now = Observation(stored_tokens={"row": False})
    assert list_broken_promises(node) == (set() if is_allowed else {"job of a restore file"})


def list_broken_promises(node: NodeHistory) -> set[str]:
    broken = (check for check in check_promises(node) if check.docker != check.shoal)
    return {check.aspect for check in broken if not find_difference(check, node)}
