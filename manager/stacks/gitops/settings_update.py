"""Applies a partial update to the settings of a followed stack, as repeating `shoal stack follow` does."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec.structs import replace

from common.auth.caller import DEPLOY
from common.errors import Conflict, errors_of_field
from common.follow_settings import merge_follow_settings
from common.fs.gitsource import split_git_login
from common.model import GitOpsSource
from common.model.base import Spec
from manager.stacks.gitops.commit_role import with_commit_role
from manager.stacks.gitops.gitops import validate_gitops_settings
from manager.stacks.revisions import find_stack
from manager.store.base import StoreView


class FollowChanges(Spec, frozen=True, kw_only=True):
    """Holds the repository, and the settings to change. An empty one is kept."""

    url: str = ""
    branch: str = ""
    path: str = ""
    secret: str = ""
    user: str = ""
    role: str = ""

    @property
    def login(self) -> str:
        return split_git_login(self.url).name

    def apply_to(self, previous: GitOpsSource | None) -> GitOpsSource:
        """Return the complete settings. Raises InvalidArgument."""
        changes: dict[str, Any] = {key: value for key, value in msgspec.to_builtins(self).items() if value}
        changes["URL"] = self.url
        if self.path:
            changes["ExplicitPath"] = True

        with errors_of_field("URL"):
            merged = merge_follow_settings(msgspec.to_builtins(previous) or {}, changes)
        return with_commit_role(validate_gitops_settings(msgspec.convert(merged, GitOpsSource)), previous)


class FollowUpdate(Spec, frozen=True, kw_only=True):
    """Holds the body of POST …/follow/settings. `expected` has the settings that the user saw, or None for a new follow."""

    settings: FollowChanges = FollowChanges()
    expected: GitOpsSource | None = None


def check_settings_unchanged(view: StoreView, name: str, expected: GitOpsSource | None) -> None:
    """Raise Conflict if an update could undo another user's change, or resume a follow that was stopped."""
    stack = find_stack(view, name)
    current = stack.follow if stack else None
    if current == expected:
        return
    if current and expected and not expected.role and current == replace(expected, role=DEPLOY):
        return  # the default role can be omitted
    if current is None:
        raise Conflict(f"stack {name} no longer follows a repository: connect it again to resume its deploys")
    raise Conflict(f"the repository settings of stack {name} have changed in the meantime: review them and start again")
