"""Warns about paths outside the project, whose volumes are not shared as the directories on one machine would be."""

from __future__ import annotations

from collections.abc import Collection

from common.project_paths import display_path, path_below


def describe_unshared_volume(stack: str, path: str, writable: Collection[str]) -> list[str]:
    """Return the notes for a path that gets its first volume. `writable` lists all paths that the stack writes to."""
    if path_below(".", path) is not None:
        return []
    shown = display_path(path)
    notes = [
        f"{shown} gets a volume that belongs to stack {stack}, so other stacks that mount this directory do not see its data. "
        "To share data, mount a named volume with the same `name` in each stack"
    ]

    contains_project = set(path.split("/")) == {".."}
    inside = [display_path(other) for other in writable if path_below(".", other) is not None]
    if contains_project and inside:
        notes.append(
            f"a mount of {shown} does not include the data of {', '.join(inside)}: mount these paths in each service that needs them"
        )
    return notes
