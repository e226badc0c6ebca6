"""Decides which of a project's files a node writes to, or removes from, a volume that the application can also write to.

It compares three versions: what earlier deploys delivered, what the project has now, and what the application has changed. A deploy
uses the same function beforehand, and stops if there is a conflict.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from common.project_paths import FILES
from common.projectfiles.listing import DIRECTORY, TEXT, FileEntry, Listing


class ApplicationChanges(NamedTuple):
    """Describes how a volume differs from the delivered files.

    `changed` names the delivered files that the application has modified or deleted. `has_own_files` means that it has created files.
    """

    changed: Collection[str] = ()
    has_own_files: bool = False

    @property
    def has_data(self) -> bool:
        return bool(self.changed) or self.has_own_files


class MergePlan(NamedTuple):
    """Lists names in the volume, in sorted order.

    `kept` were removed from the project but stay in the volume. `conflicts` would overwrite or mix with the application's data.
    """

    writes: list[str]
    removals: list[str]
    kept: list[str]
    conflicts: list[str]


def plan_merge(delivered: Listing, project: Listing, application: ApplicationChanges, policy: str) -> MergePlan:
    plan = MergePlan(writes=[], removals=[], kept=[], conflicts=[])
    follows_project = policy == FILES or not application.has_data

    for name in sorted(delivered.keys() - project.keys()):
        if follows_project and name not in application.changed:
            plan.removals.append(name)
        elif delivered[name].kind != DIRECTORY:
            plan.kept.append(name)

    for name, entry in sorted(project.items()):
        before = delivered.get(name)
        if entry == before:
            continue
        is_untouched = name not in application.changed
        if follows_project or (is_untouched and _is_text_edit(before, entry)):
            plan.writes.append(name)
        elif entry.kind != DIRECTORY and not _has_same_content(before, entry):
            plan.conflicts.append(name)
    return plan


def _is_text_edit(before: FileEntry | None, after: FileEntry) -> bool:
    return before is not None and before.kind == TEXT and after.kind == TEXT


def _has_same_content(before: FileEntry | None, after: FileEntry) -> bool:
    """Return whether only the mode differs, as it does between checkouts with different umasks."""
    return before is not None and before.content == after.content
