"""Resolves the stacks that are granted to a deploy user. The name of a preview group grants all of the group's previews."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from common.auth.caller import DEPLOY, Caller
from manager.state.previews.previews import find_group_of_stack, find_preview_group
from manager.store.base import StoreView


def is_stack_granted(view: StoreView, stack: str, granted: Collection[str]) -> bool:
    if stack in granted:
        return True
    return stack.rpartition("-")[0] in granted and find_group_of_stack(view, stack) is not None


def find_granted_groups(view: StoreView, granted: Iterable[str]) -> tuple[str, ...]:
    return tuple(name for name in granted if find_preview_group(view, name))


def create_deploy_caller(view: StoreView, name: str, granted: Collection[str]) -> Caller:
    return Caller(name, DEPLOY, tuple(granted), preview_groups=find_granted_groups(view, granted))
