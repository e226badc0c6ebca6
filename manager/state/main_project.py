"""Recognizes a stack's *main project*, the StackProject of its application, as opposed to monitoring or a restore."""

from __future__ import annotations

from collections.abc import Collection

from common.model.stack import StackProject


def is_main_project(project: StackProject | None, projects: Collection[StackProject]) -> bool:
    """The main project was read from default files, or is the only one. None stands for the whole stack.

    A project that `down` has removed stays among the `projects` until the next deploy.
    """
    return project is None or not project.has_named_files or len(projects) == 1
