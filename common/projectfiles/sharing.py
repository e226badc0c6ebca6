"""Warns about paths outside the project, whose volumes are not shared as the directories on one machine would be."""

from __future__ import annotations

from common.project_paths import display_path, path_below


def describe_unshared_volume(stack: str, path: str) -> list[str]:
    """Return the notes for a path that has a volume."""
    if path_below(".", path) is not None:
        return []
    shown = display_path(path)
    return [
        f"{shown} is in a volume that belongs to stack {stack}, so other stacks that mount this directory do not see its data. "
        "To share data, mount a named volume with the same `name` in each stack"
    ]
