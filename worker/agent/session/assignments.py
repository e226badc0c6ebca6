"""Maintains this node's assignments from the manager's stream, and persists them so that tasks keep running without managers.

Only PERSISTED_KINDS may be written to disk. The rest, such as secrets, configs and registry credentials, stay in memory and
arrive again in the first Complete message after a restart.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from common.errors import ShoalError
from common.protocol.assignment_journal import AssignmentJournal, merge_assignments
from common.protocol.wire import Assignments, Complete, Incremental, assignments_digest

PERSISTED_KINDS = ("tasks", "networks", "endpoints", "peers", "holds", "homes")


class AssignmentSequenceGap(ShoalError):
    """Signals that a message in the stream was missed, so the session must be restarted."""

    code, status = "session_gap", 500


class AssignmentSet:
    """Holds the node's assignments in `current`.

    `session` counts sessions, `sequence` is the last message applied, and `endpoints_sequence` is the last one that changed
    service endpoints. `confirmed` is true once a manager has sent the set since the daemon started. `placements_version`
    increases when the volume placements change or are confirmed.
    """

    def __init__(self, path: Path) -> None:
        self._journal = AssignmentJournal(path)
        self.current = Assignments()
        self.session = self.sequence = self.endpoints_sequence = 0
        self.placements_version = 0
        self.confirmed = False
        self._has_first_message = False
        self._unsaved_updates: list[Incremental] | None = None  # since the last save; None forces a full rewrite

    def load(self) -> None:
        """Load the persisted assignments. A missing or unreadable file counts as empty."""
        self.current = self._journal.load()

    def make_save_callback(self) -> Callable[[], None]:
        """Return a function that durably saves the current set's PERSISTED_KINDS.

        The function blocks: run it in a thread, one save at a time. If a save raises OSError, the next save includes the unsaved
        changes.
        """
        updates, self._unsaved_updates = self._unsaved_updates, []
        return partial(self._journal.save, _persistable_subset(self.current), updates)

    def digest(self) -> str:
        """Return the digest to send in Hello, or "" if the set may be incomplete (secrets do not survive a restart)."""
        return assignments_digest(self.current) if self.confirmed else ""

    def mark_unconfirmed(self) -> None:
        """Mark the set as unconfirmed, because the node is now in a different cluster."""
        self.confirmed = False

    def begin_session(self) -> None:
        """Start a new session, whose first message may have any sequence number."""
        self._has_first_message = False
        self.session += 1
        self.endpoints_sequence = 0

    def apply(self, message: Complete | Incremental) -> bool:
        """Apply a message, and return whether it was the session's first. Raises AssignmentSequenceGap if earlier messages are missing."""
        first = not self._has_first_message
        placements = self.current.homes
        if isinstance(message, Complete):
            self.current, self._unsaved_updates = message.assignments, None
        elif not first and message.sequence != self.sequence + 1:
            raise AssignmentSequenceGap(
                f"gap in the assignment stream: message {self.sequence} was followed by {message.sequence}"
            )
        else:
            self.current = merge_assignments(self.current, message)
            self._queue_for_journal(message)
        self.sequence = message.sequence
        if first or isinstance(message, Complete) or message.changed.endpoints or "endpoints" in message.removed:
            self.endpoints_sequence = message.sequence
        if not self.confirmed or (self.current.homes is not placements and self.current.homes != placements):
            self.placements_version += 1
        self.confirmed = self._has_first_message = True
        return first

    def _queue_for_journal(self, message: Incremental) -> None:
        removed = {kind: ids for kind, ids in message.removed.items() if kind in PERSISTED_KINDS}
        update = replace(message, changed=_persistable_subset(message.changed), removed=removed)
        if self._unsaved_updates is not None and (removed or update.changed != Assignments()):
            self._unsaved_updates.append(update)


def _persistable_subset(assignments: Assignments) -> Assignments:
    return Assignments(**{kind: getattr(assignments, kind) for kind in PERSISTED_KINDS})
