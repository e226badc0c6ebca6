"""Resolves the stacks that are granted to a deploy user. The name of a preview group grants all of the group's previews."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from common.auth.caller import DAEMON, DEPLOY, Caller
from common.model import User
from manager.state.previews.previews import find_group_of_stack, find_preview_group
from manager.store.base import StoreView

REPOSITORY_AUTHOR = "(repository)"  # no user can have this name


def is_stack_granted(view: StoreView, stack: str, granted: Collection[str]) -> bool:
    if stack in granted:
        return True
    return stack.rpartition("-")[0] in granted and find_group_of_stack(view, stack) is not None


def find_granted_groups(view: StoreView, granted: Iterable[str]) -> tuple[str, ...]:
    return tuple(name for name in granted if find_preview_group(view, name))


def create_repository_caller(name: str, stack: str) -> Caller:
    return Caller(name, DEPLOY, (stack,), is_repository=True)


def name_update_author(identity: Caller) -> str:
    """Return the `Service.updated_by` of the caller's update."""
    if identity.is_repository:
        return REPOSITORY_AUTHOR
    return identity.name if identity.role == DEPLOY else ""


def create_author_caller(view: StoreView, author: str, stack: str) -> Caller:
    """Return the identity that `name_update_author` has named. The user counts as a member of the stack even if since removed."""
    if not author:
        return DAEMON
    if author == REPOSITORY_AUTHOR:
        return create_repository_caller(author, stack)
    stacks = {each for user in view.find(User, "name", author) for each in user.spec.stacks}
    return create_deploy_caller(view, author, sorted({*stacks, stack}))


def create_deploy_caller(view: StoreView, name: str, granted: Collection[str]) -> Caller:
    return Caller(name, DEPLOY, tuple(granted), preview_groups=find_granted_groups(view, granted))
