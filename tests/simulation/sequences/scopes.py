"""Checks that a command changes nothing outside the scope that the manual's table gives it."""

import re
from collections.abc import Iterable, Sequence
from functools import cache
from pathlib import Path

from tests.simulation.sequences.desired_state import Difference, StateChange
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import ROLES

MANUAL = Path(__file__).parents[3] / "docs/reference/service-selection.md"
_SETTINGS = {"settings", "replicas", "image", "uses of variables", "restart"}
_DEPENDENCIES = {"web": {"db", "migrate"}, "worker": {"db", "migrate"}, "migrate": {"db"}}


@cache
def read_scopes() -> dict[str, list[tuple[str, set[str]]]]:
    """Return each command's rows: the services that it reaches, and the aspects that it can change."""
    scopes = {}
    for commands, reach, *cells in re.findall(r"^\| (`.*) \| (.*) \| (.*) \| (.*) \|$", MANUAL.read_text(), re.M):
        aspects = {aspect for cell in cells for aspect in cell.lower().split(", ")}
        if "settings" in aspects:
            aspects |= _SETTINGS
        for command in re.findall("`(.*?)`", commands):
            scopes.setdefault(command, []).append((reach, aspects))
    return scopes


class CommandScope:
    """Holds what one command line is allowed to change. `roles` maps the names of the stack's services to their roles.

    `restarted_with_db` has the roles that depend on the database with `restart: true`.
    """

    def __init__(
        self,
        stack: str,
        arguments: Sequence[str],
        roles: dict[str, str],
        file_users: set[str],
        restarted_with_db: set[str],
        skipped_jobs: set[str],
    ) -> None:
        self._stack = stack
        self._line = " ".join(arguments)
        if "--apply" in arguments:
            self._line = "env apply"

        words = (word.removeprefix(f"{stack}_").partition("=")[0] for word in arguments[1:])
        named = {roles[word] for word in words if word in roles} or {*ROLES}
        dependencies = {each for role in named for each in _DEPENDENCIES.get(role, ())}
        self._reaches = {
            "None": set(),
            "All": {*ROLES},
            "Named": named,
            "Dependencies": set() if "--no-deps" in arguments else dependencies,
            "Dependents": {role for role, needed in _DEPENDENCIES.items() if needed & named},
            "Dependents with `restart: true`": restarted_with_db if "db" in named else set(),
            "Sharing its files": file_users if named & file_users else set(),
            "Skipped jobs": skipped_jobs,
            "Using the volume": {"db", "worker"},
        }
        matching = (rows for command, rows in read_scopes().items() if f"{self._line} ".startswith(f"{command} "))
        self._rows = [row for rows in matching for row in rows]

    def allows(self, role: str, aspect: str) -> bool:
        return any(aspect in aspects and role in ("", *self._reaches[reach]) for reach, aspects in self._rows)

    def check(self, changes: Iterable[StateChange]) -> None:
        for change in changes:
            outside = [each for each in change.list_differences() if self._is_outside(each, change)]
            require(not outside, "command-keeps-its-scope", f"shoal {self._line}: {outside}")

            closed = change.before.list_hosts(closed=True)
            if closed and not self._line.startswith("service maintenance off"):
                require(closed.isdisjoint(change.after.list_hosts(closed=False)), "maintenance-persists", self._line)

    def _is_outside(self, difference: Difference, change: StateChange) -> bool:
        stack, role, aspect = difference
        if not change.is_request and (aspect == "restart" or not change.before.is_idle(stack)):
            return False  # the managers restart dependents as declared, and finish or roll back earlier commands
        if not change.is_request and change.removes_preview(stack):
            return False  # it has expired, which preview_checks.py verifies
        return stack != self._stack or not self.allows(role, aspect)
