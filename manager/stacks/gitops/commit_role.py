"""Describes the role with which a followed stack's commits are deployed. `find_build_caller` enforces it."""

from __future__ import annotations

from common.auth.caller import ADMIN, DEPLOY
from common.model import Stack
from common.responses.stacks import CommitRoleJson
from manager.stacks.gitops.gitops import describe_unapproved_changes
from manager.state.access.commit_inputs import find_restricting_user
from manager.store.base import StoreView


def describe_commit_role(view: StoreView, stack: Stack) -> CommitRoleJson:
    assert stack.follow is not None
    if user := stack.follow.user:
        return {"Role": DEPLOY, "Description": f"Commits have the deploy role, with the restrictions of user {user}."}
    if restriction := describe_unapproved_changes(view, stack):
        return {"Role": DEPLOY, "Description": restriction, "RestrictingUser": find_restricting_user(view, stack)}
    return {
        "Role": ADMIN,
        "Description": "Commits have the admin role, so anyone who can push to the branch can run any container on the cluster.",
    }
