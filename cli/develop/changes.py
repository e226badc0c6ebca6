"""What changed in a service's files since its image was made, and what a container still lacks of that. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from cli.develop.rules import Rule
from common.compose.develop import RESTART, SYNC_RESTART

NEVER_SYNCED = -1  # what a new container has


class PendingSync(NamedTuple):
    """`files`: path in the container → here, below one of `tops`; `commands`: to be run once these are there; `until`: the last change
    that is in this."""

    files: dict[str, str]
    restart: bool
    commands: list[dict[str, Any]]
    until: int
    tops: frozenset[str]


class ChangeLog:
    """Each change of a file has a number that grows; 0: every container gets the file, whether it changed or not."""

    def __init__(self, rules: Sequence[Rule]) -> None:
        self._rules = rules
        self._sequence_by_file: dict[tuple[int, str], int] = {}
        self.last_sequence = 0

    def add_initial_files(self, rule: int, paths: Iterable[str]) -> None:
        self._sequence_by_file |= {(rule, path): 0 for path in paths}

    def record_changes(self, rule: int, paths: Iterable[str]) -> None:
        self.last_sequence += 1
        self._sequence_by_file |= {(rule, path): self.last_sequence for path in paths}

    def record_build(self, until: int) -> None:
        """The image that new containers have holds the changes up to this one, as far as it is made of such files."""
        numbers = {}
        for (rule, path), number in self._sequence_by_file.items():
            if number > until or not self._rules[rule].built:
                numbers[rule, path] = number
            elif self._rules[rule].trigger.initial_sync:
                numbers[rule, path] = 0
        self._sequence_by_file = numbers

    def pending_since(self, had: int, begun: int) -> PendingSync:
        """For a container that has the changes up to `had`, and whose program began at `begun`."""
        files, restart, commands = dict[str, str](), False, dict[int, dict[str, Any]]()
        for (number, path), change in self._sequence_by_file.items():
            rule = self._rules[number]
            if rule.action == RESTART:
                restart = restart or change > max(had, begun)
            elif change > had:
                files[rule.container_path(path)] = path
                restart = restart or (rule.action == SYNC_RESTART and change > 0)
                if rule.trigger.command and change > 0:
                    commands[number] = rule.trigger.command
        tops = frozenset(rule.top for rule in self._rules)
        return PendingSync(files, restart, [commands[number] for number in sorted(commands)], self.last_sequence, tops)
