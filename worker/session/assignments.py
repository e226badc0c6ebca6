"""The worker's set of assignments: kept in step with the manager's stream, and on disk, so that work goes on without managers.

Only the kinds in ON_DISK may lie on the worker's disk. All others (secrets, configs with their data, accounts) stay in memory, and come
again after a restart with the first Complete. What to do about the assignments is the reconciler's.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from common.errors import ShoalError
from common.wire import Assignments, Complete, Incremental, assignments_digest
from worker.session.journal import AssignmentJournal

ASSIGNMENT_KINDS = tuple(field.name for field in msgspec.structs.fields(Assignments))
PERSISTED_KINDS = ("tasks", "networks", "endpoints", "peers", "holds", "homes")


class SequenceGap(ShoalError):
    """A message of the stream is missing: the session has to start anew."""

    code, status = "session_gap", 500


class AssignmentSet:
    """`current` is the set, `sequence` the last message in it, of the session with this number; `endpoints_changed` the last one that
    changed services' endpoints. `confirmed`: a manager has told it since the start."""

    def __init__(self, path: Path) -> None:
        self._journal = AssignmentJournal(path)
        self.current = Assignments()
        self.session = self.sequence = self.endpoints_sequence = 0
        self.confirmed = False
        self._has_first_message = False
        self._unsaved_updates: list[Incremental] | None = None  # since the last save, None where they do not say it all

    def load(self) -> None:
        """Read the set of the last run; one that is missing or unreadable counts as empty."""
        self.current = Assignments()
        for message in self._journal.load():
            self.current = message.assignments if isinstance(message, Complete) else _merge(self.current, message)

    def prepare_save(self) -> Callable[[], None]:
        """What makes the set as it is now durable, as far as it may be on disk. It blocks: call it in a thread, one at a
        time. It raises OSError; the next one then makes up for it."""
        news, self._unsaved_updates = self._unsaved_updates, []
        return partial(self._journal.save, _persistable_subset(self.current), news)

    def digest(self) -> str:
        """For Hello: what the worker holds; empty where it cannot hold everything (secrets are lost by a restart)."""
        return assignments_digest(self.current) if self.confirmed else ""

    def mark_unconfirmed(self) -> None:
        """The node is in another cluster: what it holds is not what that one assigns."""
        self.confirmed = False

    def clear(self) -> None:
        """Nothing is assigned, and nobody has to confirm it."""
        self.current, self.sequence, self.confirmed = Assignments(), 0, True
        self._unsaved_updates = None

    def begin_session(self) -> None:
        """A new session: its first message may carry any number."""
        self._has_first_message = False
        self.session += 1
        self.endpoints_sequence = 0

    def apply(self, message: Complete | Incremental) -> bool:
        """True for the first message of a session. Raises Gap where messages before an Incremental are missing."""
        first = not self._has_first_message
        if isinstance(message, Complete):
            self.current, self._unsaved_updates = message.assignments, None
        elif not first and message.sequence != self.sequence + 1:
            raise SequenceGap(f"assignments jumped from message {self.sequence} to {message.sequence}")
        else:
            self.current = _merge(self.current, message)
            self._queue_for_journal(message)
        self.sequence = message.sequence
        if first or isinstance(message, Complete) or message.changed.endpoints or "endpoints" in message.removed:
            self.endpoints_sequence = message.sequence
        self.confirmed = self._has_first_message = True
        return first

    def _queue_for_journal(self, message: Incremental) -> None:
        removed = {kind: ids for kind, ids in message.removed.items() if kind in PERSISTED_KINDS}
        kept = replace(message, changed=_persistable_subset(message.changed), removed=removed)
        if self._unsaved_updates is not None and (removed or kept.changed != Assignments()):
            self._unsaved_updates.append(kept)


def _persistable_subset(assignments: Assignments) -> Assignments:
    return Assignments(**{kind: getattr(assignments, kind) for kind in PERSISTED_KINDS})


def _merge(current: Assignments, message: Incremental) -> Assignments:
    """Kinds of which nothing changed keep their very dict."""
    merged: dict[str, dict[str, Any]] = {}
    for kind in ASSIGNMENT_KINDS:
        changed, removed = getattr(message.changed, kind), message.removed.get(kind, ())
        if changed or removed:
            objects = merged[kind] = {**getattr(current, kind), **changed}
            for gone in removed:
                objects.pop(gone, None)
    return replace(current, **merged)
