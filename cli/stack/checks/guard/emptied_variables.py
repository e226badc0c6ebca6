"""Finds the variables that the last deploy took from its shell, and that would now be empty."""

from __future__ import annotations

from collections.abc import Iterator

from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.value_files import ValueRead
from cli.stack.checks.guard.cause import Cause, UnintendedChange
from cli.stack.checks.guard.last_deploy import LastDeploy
from common.compose.variables import DOTENV, PROJECT_TEMPLATE


def find_emptied_variables(checkout: Checkout, last: LastDeploy) -> Iterator[UnintendedChange]:
    """An empty value in the shell counts too, because that is how CI systems pass a secret that does not exist."""
    stack = checkout.project.name
    remedy = f"Export them again, or store them with `shoal env set -p {stack} NAME`."
    reason = "This would empty variables that the last deploy took from its shell:"
    cause = Cause(reason, remedy)

    supplied = {name for names in last.supplied_by_object.values() for name in names}
    for read in checkout.reads.find_empty_interpolations(supplied):
        is_stored_empty = read.is_overridden
        if not is_stored_empty and _came_from_shell(last, read) and not last.changes.keeps(read.setting):
            yield UnintendedChange(cause, read.setting, read.name)


def _came_from_shell(last: LastDeploy, read: ValueRead) -> bool:
    """A new object, such as a renamed service, counts as having had the values of all others."""
    supplied = last.supplied_by_object
    if read.setting.owner in supplied:
        owners = (read.setting.owner, PROJECT_TEMPLATE)  # which has the variables that the lines of .env refer to
        if not any(read.name in supplied.get(owner, ()) for owner in owners):
            return False
    return not last.find_value_sources(read) and last.find_supplying_files(read) <= {DOTENV}
