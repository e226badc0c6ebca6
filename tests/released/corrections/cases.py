"""Justifies each exception that the previous release did not have, with a scenario in which that release's result is wrong."""

from collections.abc import Callable
from typing import NamedTuple

from tests.released.freeze import DIRECTORY
from tests.released.node import Node

_SCRIPTS = DIRECTORY / "corrections"


def _run_script(node: Node, name: str) -> str:
    output = node.run_shell(name, f". {_SCRIPTS}/helpers.sh; . {_SCRIPTS}/{name}.sh")
    return output.splitlines()[-1].removeprefix("result: ")


class Correction(NamedTuple):
    """Holds the results of the previous release and of the checkout. `title` is that of the exception in the manual."""

    title: str
    wrong: str
    right: str
    is_development: bool = False
    scenario: Callable[[Node, str], str] = _run_script


CORRECTIONS: dict[str, Correction] = {
    "finished-job": Correction("Finished jobs", wrong="dump", right="rows"),
    "second-project": Correction("Second project", wrong="stopped", right="running"),
    "unselected-service": Correction("Unselected services", wrong="empty", right="rows"),
    "pruned-rollback": Correction("Pruning before a rollback", wrong="empty", right="rows"),
    "seeded-reset": Correction("Resets", wrong="rows", right="empty"),
    "stopped-database": Correction("Stopped data store", wrong="stopped", right="running"),
    "stale-import": Correction("Build cache", wrong="old", right="new"),
    "variable-download": Correction("Downloads with variables", wrong="old", right="new"),
    "excluded-parent": Correction("Modes and variables in builds", wrong="755 unset", right="750 set"),
    "excluded-file": Correction("BuildKit's results", wrong="code password", right="code"),
    "preview-commit": Correction("Commit of a preview", wrong="rolled back", right="serving"),
    "redirected-token": Correction("Redirected Git tokens", wrong="anonymous token", right="anonymous"),
    "setup-with-failing-daemon": Correction("Failed setup", wrong="0 Shoal is running", right="1 the daemon exits"),
}
