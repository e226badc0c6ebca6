"""Decides which limits the commits of a followed stack have, and describes them. The first rule that applies decides:

1. With --user, they have that user's.
2. After a deploy user's change that no admin has approved, they have that user's (manager/state/access/commit_inputs.py).
3. With --admin, they have none.
4. A follow from before 0.9.0 has no recorded role. Each commit is tried under rule 5, and then with the admin role. The first one that
   passes under rule 5 records that role. The trials start once all managers enforce it.
5. They are confined to their stack (manager/validation/commit_policy.py).
"""

from __future__ import annotations

from msgspec.structs import replace

from common.auth.caller import ADMIN, DEPLOY, Caller
from common.errors import Conflict
from common.masking import mask_credentials
from common.model import GitOpsSource, Stack
from common.responses.stacks import CommitRoleJson
from manager.stacks.gitops.follow_user import require_follow_user
from manager.state.access.commit_inputs import find_restricting_user
from manager.state.cluster_version import check_cluster_version
from manager.state.grants import create_repository_caller
from manager.store.base import StoreView


def list_commit_callers(view: StoreView, stack: Stack) -> list[Caller]:
    """Return the identities with which a commit is built and deployed, until one succeeds. Raises NotFound, InvalidArgument."""
    follow = stack.follow
    assert follow is not None
    if follow.user:
        return [require_follow_user(view, stack)]
    if user := find_restricting_user(view, stack):
        return [Caller(user, DEPLOY, (stack.spec.name,))]

    admin = Caller(mask_credentials(follow.url))
    confined = create_repository_caller(admin.name, stack.spec.name)
    if follow.role == ADMIN:
        return [admin]
    if not follow.role:
        return [confined, admin] if _can_confine(view) else [admin]
    return [confined]


def check_commit_caller(view: StoreView, stack: Stack, identity: Caller) -> None:
    """Raise Conflict if the commits have lost permissions since this attempt started."""
    strongest = list_commit_callers(view, stack)[-1]
    if _rank(identity) > _rank(strongest):
        raise Conflict(f"user {strongest.name} changed the stack during the build, which therefore starts again")


def _rank(identity: Caller) -> tuple[bool, bool]:
    return identity.role != DEPLOY, identity.is_repository


def with_commit_role(source: GitOpsSource, previous: GitOpsSource | None) -> GitOpsSource:
    """Complete the user and the role of requested settings. Only an explicit request gives a repository the admin role."""
    if source.user:
        return replace(source, role="")
    if source.role == ADMIN:
        return source
    if previous and previous.user:
        return replace(source, user=previous.user, role="")
    if previous and previous.url == source.url and not source.role:
        return replace(source, role=previous.role)
    return replace(source, role=DEPLOY)


def check_role_enforced(view: StoreView, source: GitOpsSource) -> None:
    """Raise Conflict if a manager would give confined commits the admin role."""
    if source.role == DEPLOY:
        _check_managers(view)


def _check_managers(view: StoreView) -> None:
    check_cluster_version(view, "0.9.0", "following a repository without --user or --admin", only_managers=True)


def _can_confine(view: StoreView) -> bool:
    try:
        _check_managers(view)
    except Conflict:
        return False
    return True


def describe_commit_role(view: StoreView, stack: Stack) -> CommitRoleJson:
    assert stack.follow is not None
    if user := stack.follow.user:
        return {"Role": DEPLOY, "Description": f"Commits have the deploy role, with the restrictions of user {user}."}
    if restriction := describe_unapproved_changes(view, stack):
        return {"Role": DEPLOY, "Description": restriction, "RestrictingUser": find_restricting_user(view, stack)}
    if stack.follow.role == DEPLOY:
        return {
            "Role": DEPLOY,
            "Description": "Commits have the deploy role, so they reach no node and no other stack.",
        }

    description = (
        "Commits have the admin role, so anyone who can push to the branch can run any container on the cluster."
    )
    if not stack.follow.role:
        description += " They lose it once a commit needs only the deploy role."
    return {"Role": ADMIN, "Description": description}


def describe_unapproved_changes(view: StoreView, stack: Stack) -> str:
    """Explain why the commits of a follow without --user are restricted. Return "" if they are not."""
    user = find_restricting_user(view, stack)
    if not user:
        return ""
    return (
        f"Commits have the restrictions of user {user}, because user {user} changed the stack's variables, files or images. "
        f"To lift them, an admin reviews the changes and runs `shoal stack sync --approve {stack.spec.name}`."
    )
