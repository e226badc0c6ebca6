"""Tracks which files changed since a service's image was built, and which changes a container still lacks. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from cli.develop.rules import FileWatchRule
from common.compose.develop import RESTART, SYNC_RESTART

NEVER_SYNCED = -1  # sequence number of a new container


class PendingFileSync(NamedTuple):
    """Describes what a container needs in order to catch up.
    `files` maps container paths to local paths, each under one of the watch `roots`. `commands` run after the files are synced.
    `until` is the sequence number of the last change included.
    """

    files: dict[str, str]
    restart: bool
    commands: list[dict[str, Any]]
    until: int
    roots: frozenset[str]


class FileChangeLog:
    """Records the sequence number of each file's latest change. Files numbered 0 are sent to every container, changed or not."""

    def __init__(self, rules: Sequence[FileWatchRule]) -> None:
        self._rules = rules
        self._sequence_by_file: dict[tuple[int, str], int] = {}
        self.last_sequence = 0

    def add_initial_files(self, rule: int, paths: Iterable[str]) -> None:
        self._sequence_by_file |= {(rule, path): 0 for path in paths}

    def record_changes(self, rule: int, paths: Iterable[str]) -> None:
        self.last_sequence += 1
        self._sequence_by_file |= {(rule, path): self.last_sequence for path in paths}

    def drop_changes_built_into_image(self, until: int, *, resync: bool = False) -> None:
        """Drop changes up to `until`, since the new image contains them. Files with `initial_sync` are reset to 0 instead.

        With `resync`, all files are, because the deploy restores those in volumes.
        """
        sequences = {}
        for (rule, path), sequence in self._sequence_by_file.items():
            if sequence > until or not self._rules[rule].in_build_context:
                sequences[rule, path] = sequence
            elif resync or self._rules[rule].trigger.initial_sync:
                sequences[rule, path] = 0
        self._sequence_by_file = sequences

    def pending_since(self, synced: int, started: int) -> PendingFileSync:
        """Return a container's pending work. It has the changes up to `synced`; its process started at change `started`."""
        files, restart, commands = dict[str, str](), False, dict[int, dict[str, Any]]()
        for (index, path), change in self._sequence_by_file.items():
            rule = self._rules[index]
            if rule.action == RESTART:
                restart = restart or change > max(synced, started)
            elif change > synced:
                files[rule.container_path(path)] = path
                restart = restart or (rule.action == SYNC_RESTART and change > 0)
                if rule.trigger.command and change > 0:
                    commands[index] = rule.trigger.command
        roots = frozenset(rule.root for rule in self._rules)
        return PendingFileSync(
            files, restart, [commands[index] for index in sorted(commands)], self.last_sequence, roots
        )
