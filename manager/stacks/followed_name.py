"""Chooses the stack for `shoal stack follow` without -p. `default` is the name of the repository, which 0.3.0 always used."""

from __future__ import annotations

import posixpath

from common.errors import Conflict
from common.model import GitOpsSource, Service, Stack
from manager.stacks.revisions import find_stack
from manager.store.base import StoreView


def find_following_stack(view: StoreView, default: str, source: GitOpsSource) -> str:
    """Return the stack whose settings the request changes, or "" for a new one. Raises Conflict if there are several."""
    followers = {
        stack.spec.name: stack.follow
        for stack in view.all(Stack)
        if stack.follow and (not source.explicit_path or source.path == stack.follow.path)
    }
    names = sorted(
        name for name, own in followers.items() if own.url == source.url and source.branch in ("", own.branch)
    )
    if default in followers and (default in names or not names):
        return default
    if len(names) > 1:
        raise Conflict(f"stacks {', '.join(names)} follow this repository: choose one with -p")
    return names[0] if names else ""


def check_project_name(view: StoreView, default: str, source: GitOpsSource, name: str) -> None:
    """Raise Conflict if following as `name` could start a second copy of the application, or replace another one."""
    if name == default:
        return
    if not _exists(view, name):
        if _exists(view, default):
            raise Conflict(f"the project is named {name}, but stack {default} exists: pass -p {default} or -p {name}")
        return

    stack = find_stack(view, name)
    follows_another = stack is not None and stack.follow is not None and stack.follow.url != source.url
    is_directory_name = name in posixpath.normpath(source.path).lower().split("/")  # such as "deploy"
    if follows_another or is_directory_name:
        raise Conflict(f"stack {name} exists, and may be another project: pass -p {name} to update it, or another name")


def _exists(view: StoreView, name: str) -> bool:
    return bool(view.find(Stack, "name", name) or view.find(Service, "stack", name))
