"""Shows that the checks of a command's scope pass, and that each can fail."""

import pytest
from msgspec.structs import replace

from common.model import Service
from manager.loops.updates.rollback import _RollbackPlanner
from manager.store.base import PutObject
from tests.simulation.sequences.runner import run_steps
from tests.simulation.sequences.scopes import CommandScope
from tests.simulation.sequences.target import Violation

pytestmark = pytest.mark.long

EMERGENCIES = "up; maintenance on; emergency scale apply; emergency update apply; edit dbenv next; emergency scale run"
MAINTENANCE = "up; maintenance on; edit web app; up; rollback; edit fault web-crash; up; maintenance off"
SHARED_ROLLBACK = "edit uploads path; up; edit release next; up; stop worker; service-rollback web; wait 35"


def check_violation(steps: str, pattern: str) -> None:
    with pytest.raises(Violation, match=pattern):
        run_steps(steps.split("; "), log=print)


@pytest.mark.parametrize("steps", [EMERGENCIES, MAINTENANCE, SHARED_ROLLBACK], ids=["narrow", "maintenance", "shared"])
def test_commands_keep_their_scope(steps: str) -> None:
    run_steps(steps.split("; "), log=print)


def test_change_of_another_aspect_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "manager.api.web.maintenance.PutObject", lambda service: PutObject(replace(service, stopped=True))
    )
    check_violation(MAINTENANCE, "^command-keeps-its-scope:.*'stop'")


def test_change_of_another_stack_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("manager.api.services.start_stop._require_services", lambda view, _: [*view.all(Service)])
    check_violation("up; switch; up; stop all", "^command-keeps-its-scope:.*'shop'")


def test_rename_that_ends_maintenance_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("manager.stacks.services.maintenance._find_successors", lambda *_: set())
    check_violation(MAINTENANCE, "^maintenance-persists:")


def test_rollback_that_starts_another_service_is_caught_by_both_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    add = _RollbackPlanner._add

    def add_started(planner, restoration) -> None:
        add(planner, restoration._replace(service=replace(restoration.service, stopped=False)))

    monkeypatch.setattr(_RollbackPlanner, "_add", add_started)
    check_violation(SHARED_ROLLBACK, "^command-keeps-its-scope:.*'worker'.*'start'")

    monkeypatch.setattr(CommandScope, "check", lambda *_: None)
    check_violation(SHARED_ROLLBACK, "^stays-stopped:")
