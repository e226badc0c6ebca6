"""Defines what a sequence needs from the cluster that it runs on."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from tests.simulation.sequences.desired_state import StateChange
from tests.simulation.sequences.project import Container

COMMAND_TIMEOUT = 400  # seconds; more than the longest documented wait
BACKUP_TARGET = "spare"
DURING_BUILD = float(
    "inf"
)  # the time of a Disturbance at the first build, or else just before the commit; requires virtual time


class Violation(Exception):
    def __init__(self, invariant: str, detail: object) -> None:
        super().__init__(f"{invariant}: {str(detail).strip()[-1500:]}")
        self.invariant = invariant


class Result(NamedTuple):
    code: int | None  # None if the command hung
    output: str

    @property
    def is_stop(self) -> bool:
        """Return whether a script has stopped to prevent harm."""
        return "run the command again with --yes" in self.output


class Disturbance(NamedTuple):
    """Happens `after` seconds into a command: the signal "INT" or "KILL", or a function, which runs even if the command ends first."""

    after: float
    action: str | Callable[[], None]


@dataclass
class Outage:
    """Holds the seconds for which a site had no working task, and what was deployed in that period."""

    longest: float = 0
    current: float = 0
    may_stop_first: bool = False  # the site had a volume, a new name, no route or such an `update_config`
    has_fault: bool = False
    has_refused: bool = False  # connections did not wait for a replacement


class Target(Protocol):
    nodes: list[str]

    def now(self) -> float: ...

    def wait(self, seconds: float) -> None: ...

    def run_command(self, directory: Path, arguments: Sequence[str], disturbance: Disturbance | None) -> Result: ...

    def take_state_changes(self) -> list[StateChange]:
        """Return what the last command did to the desired state, or nothing if that is not observed."""

    def get(self, path: str) -> Any:
        """Return the API's response, or None for status 404."""

    def containers(self, stack: str) -> list[Container]:
        """Return the running containers."""

    def take_started(self, stack: str) -> list[Container]:
        """Return the containers that were seen to start since the last call."""

    def responds(self, address: str) -> bool:
        """Return whether a request to the hostname or port reaches a web task."""

    def take_outages(self) -> dict[str, Outage]:
        """Return each stack's outage since the last call, or nothing if that is not measured."""

    def insert_row(self, stack: str, row: str) -> tuple[str, set[str]] | None:
        """Return the running database's volume and rows, after adding one. Raises Violation if the volume has had two writers."""

    def read_project_file(self, stack: str) -> str | None:
        """Return the text of ./site/release on the cluster, or None if that is not observed."""

    def push(self, stack: str, files: dict[str, str]) -> str:
        """Push a commit to the stack's repository, and return its URL."""

    def crash(self, stack: str, role: str) -> None: ...

    def kill_leader(self) -> None: ...

    def reboot(self, node: str, seconds: float) -> None:
        """Cut the node's power for this long."""

    def shut_down(self, node: str, seconds: float) -> None:
        """Shut the node down cleanly, and start it after this long."""
