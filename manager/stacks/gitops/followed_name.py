"""Chooses the stack for `shoal stack follow` without -p. `default` is the name of the repository, which 0.3.0 always used."""

from __future__ import annotations

import posixpath
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from common.errors import Conflict
from common.model import GitOpsSource, Service, Stack, StackVariables, VolumePlacement
from manager.stacks.revisions import find_stack
from manager.store.base import StoreView

ReadProjectName = Callable[[GitOpsSource], Awaitable[str]]


async def choose_followed_name(view: StoreView, default: str, source: GitOpsSource, read_name: ReadProjectName) -> str:
    """Return the stack whose settings the request changes, or the name of a new one. Raises Conflict, InvalidArgument."""
    names = []
    for name, own in _find_followers(view, default, source).items():
        is_repeated = name == default or (own.branch == source.branch and own.path == source.path)
        # Omitting --branch or --path must not select a stack that was named with -p, such as staging.
        if is_repeated or name == await read_name(replace(own, secret=source.secret or own.secret)):
            names.append(name)
    if len(names) > 1:
        raise Conflict(f"stacks {', '.join(sorted(names))} follow this repository: choose one with -p")
    if names:
        return names[0]

    name = await read_name(source)
    _check_project_name(view, default, source, name)
    return name


def _find_followers(view: StoreView, default: str, source: GitOpsSource) -> dict[str, GitOpsSource]:
    """Return the settings of the stacks that the request can refer to."""
    followers = {
        stack.spec.name: stack.follow
        for stack in view.all(Stack)
        if stack.follow and (not source.explicit_path or source.path == stack.follow.path)
    }
    matching = {
        name: own for name, own in followers.items() if own.url == source.url and source.branch in ("", own.branch)
    }
    if default in followers and (default in matching or not matching):
        return {default: followers[default]}
    return matching


def _check_project_name(view: StoreView, default: str, source: GitOpsSource, name: str) -> None:
    """Raise Conflict if following as `name` could start a second copy of the application, or replace another one."""
    if name == default:
        return
    if not has_stack(view, name):
        if has_stack(view, default):
            raise Conflict(f"the project is named {name}, but stack {default} exists: pass -p {default} or -p {name}")
        if _has_data(view, default) and not _has_data(view, name):
            raise Conflict(
                f"the project is named {name}, but the cluster has volumes or variables of stack {default}: "
                f"pass -p {default} or -p {name}"
            )
        return

    stack = find_stack(view, name)
    follows_another = stack is not None and stack.follow is not None and stack.follow.url != source.url
    is_directory_name = name in posixpath.normpath(source.path).lower().split("/")  # such as "deploy"
    if follows_another or is_directory_name:
        raise Conflict(f"stack {name} exists, and may be another project: pass -p {name} to update it, or another name")


def has_stack(view: StoreView, name: str) -> bool:
    return bool(view.find(Stack, "name", name) or view.find(Service, "stack", name))


def _has_data(view: StoreView, name: str) -> bool:
    has_variables = any(record.variables for record in view.find(StackVariables, "name", name))
    return has_variables or bool(view.find(VolumePlacement, "project", name))
