"""Chooses the stack for `shoal stack follow` without -p. `default` is the name of the repository."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from common.errors import Conflict
from common.model import GitOpsSource, Service, Stack, StackVariables, VolumePlacement
from manager.stacks.revisions import find_stack
from manager.store.base import StoreView

ReadProjectName = Callable[[GitOpsSource], Awaitable[str]]

# Directories that hold a project's compose files, and say nothing about the project.
_GENERIC_DIRECTORIES = frozenset(
    {"docker", "compose", "docker-compose", "deploy", "deployment", "infra", "ops", "prod", "production"}
)


class AmbiguousStackName(Conflict):
    """Reports that the user has to name the stack. `cause` and `choices` let a form say so without the command's flags."""

    def __init__(self, cause: str, choices: list[str], advice: str) -> None:
        super().__init__(f"{cause}: {advice}")
        self.cause = cause
        self.choices = choices


async def choose_followed_name(view: StoreView, default: str, source: GitOpsSource, read_name: ReadProjectName) -> str:
    """Return the stack whose settings the request changes, or the name of a new one. Raises Conflict, InvalidArgument."""
    names = []
    for name, own in _find_followers(view, default, source).items():
        is_repeated = name == default or (own.branch == source.branch and own.path == source.path)
        # Omitting --branch or --path must not select a stack that was named with -p, such as staging.
        if is_repeated or name == await read_name(replace(own, secret=source.secret or own.secret)):
            names.append(name)
    if len(names) > 1:
        names.sort()
        raise AmbiguousStackName(f"stacks {', '.join(names)} follow this repository", names, "choose one with -p")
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
        advice = f"pass -p {default} or -p {name}"
        if has_stack(view, default):
            raise AmbiguousStackName(
                f"the project is named {name}, but stack {default} exists", [default, name], advice
            )
        if _has_data(view, default) and not _has_data(view, name):
            cause = f"the project is named {name}, but the cluster has volumes or variables of stack {default}"
            raise AmbiguousStackName(cause, [default, name], advice)
        return

    stack = find_stack(view, name)
    follows_another = stack is not None and stack.follow is not None and stack.follow.url != source.url
    is_directory_name = name in posixpath.normpath(source.path).lower().split("/")  # such as "deploy"
    if follows_another or is_directory_name:
        advice = f"pass -p {name} to update it, or another name"
        raise AmbiguousStackName(f"stack {name} exists, and may be another project", [name], advice)


def is_unused_directory_name(view: StoreView, name: str, paths: str) -> bool:
    """Return whether `name` only repeats a directory such as docker/ in `paths`, and no stack or data has that name yet."""
    directories = {part.lstrip(".") for part in re.split("[/:]", paths.lower())}
    return name in _GENERIC_DIRECTORIES & directories and not has_stack(view, name) and not _has_data(view, name)


def has_stack(view: StoreView, name: str) -> bool:
    return bool(view.find(Stack, "name", name) or view.find(Service, "stack", name))


def _has_data(view: StoreView, name: str) -> bool:
    has_variables = any(record.variables for record in view.find(StackVariables, "name", name))
    return has_variables or bool(view.find(VolumePlacement, "project", name))
