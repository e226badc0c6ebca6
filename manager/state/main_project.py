"""Recognizes a stack's *main project*, which is its application. A project is a StackProject: the services of files that deploy together."""

from __future__ import annotations

from collections.abc import Collection

from common.model.stack import StackProject


def is_main_project(project: StackProject | None, projects: Collection[StackProject]) -> bool:
    """The main project was read from default files, or is the only one. None stands for the whole stack.

    A project that `down` has removed stays among the `projects` until the next deploy.
    """
    return project is None or not project.has_named_files or len(projects) == 1
