"""Store changes for GitOps sync: enable it for a stack, deploy a commit, and disable it."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from common.errors import InvalidArgument, NotFound
from common.fs.gitsource import normalize_git_url
from common.ids import random_object_id
from common.model import SECOND, GitOpsSource, Secret, Stack, StackSpec
from common.protocol.gitops_api import FetchGitProjectResponse
from manager.stacks.planner import plan_deploy
from manager.stacks.revisions import find_stack
from manager.stacks.translate import PreparedDeployment
from manager.state import pull_credentials
from manager.state.vault import Vault
from manager.store.base import Change, DeleteObject, PutObject, StoreView

_INVALID_BRANCH_CHARS = frozenset(" ~^:?*[\\")


def validate_gitops_settings(source: GitOpsSource) -> GitOpsSource:
    """Validate and normalize GitOps settings. Raises InvalidArgument."""
    if not source.branch.isprintable() or _INVALID_BRANCH_CHARS & {*source.branch}:
        raise InvalidArgument(f"invalid branch {source.branch!r}: specify a branch name, such as main")
    if not source.path.strip("/") or "\0" in source.path:
        raise InvalidArgument(f"invalid path {source.path!r}: specify the path of the compose file in the repository")
    if source.every < SECOND:
        raise InvalidArgument("the polling interval must be at least 1s")
    return replace(source, url=normalize_git_url(source.url))


def enable_gitops_sync(
    view: StoreView,
    name: str,
    source: GitOpsSource,
    vault: Vault,
    credentials: str = "",
    ids: Callable[[], str] = random_object_id,
) -> list[Change]:
    """Enable GitOps sync and reset its state. `credentials` holds registry credentials for the images. Raises Conflict, NotFound."""
    if source.secret:
        git_repository_secret(view, source)
    stack = find_stack(view, name) or Stack(id=ids(), spec=StackSpec(name=name))
    sealed = pull_credentials.seal_stack_credentials(vault, stack.id, credentials)
    return [PutObject(replace(stack, follow=source, commit="", sync_error="", known_hosts="", credentials=sealed))]


def disable_gitops_sync(view: StoreView, name: str) -> list[Change]:
    """Disable GitOps sync, and delete the stack record if it has no revisions. Raises NotFound."""
    stack = find_stack(view, name)
    if stack is None or stack.follow is None:
        raise NotFound(f"stack {name} does not follow a repository", ("stack", name))
    unsynced = replace(stack, follow=None, commit="", sync_error="", known_hosts="", credentials=b"")
    return [PutObject(unsynced) if stack.revisions else DeleteObject(stack)]


def git_repository_secret(view: StoreView, source: GitOpsSource) -> Secret:
    """Return the secret used to access the repository. Raises NotFound."""
    secret = next(iter(view.find(Secret, "name", source.secret)), None)
    if secret is None:
        raise NotFound(
            f"secret {source.secret} does not exist: create it with `shoal secret create {source.secret} FILE`"
        )
    return secret


def stack_if_unchanged(view: StoreView, original: Stack) -> Stack | None:
    """Return the current stack, or None if it was deleted or no longer has the GitOps settings and commit of `original`."""
    stack = view.get(Stack, original.id)
    same = stack is not None and (stack.follow, stack.commit) == (original.follow, original.commit)
    return stack if same else None


def deploy_git_commit(
    view: StoreView, original: Stack, fetched: FetchGitProjectResponse, prepared: PreparedDeployment, vault: Vault
) -> list[Change]:
    """Return the changes that deploy a commit and record its hash, so that no other manager redeploys it. Raises DeployRejected.

    A commit does not start a stopped service that it leaves unchanged. Exited services run again only if it changes the stack.
    """
    stack = stack_if_unchanged(view, original)
    if stack is None:
        return []
    plan_commit = partial(plan_deploy, view, prepared, vault, note=f"commit {fetched.commit[:12]}", start_stopped=False)
    planned = plan_commit(rerun_exited=False)
    changes = plan_commit().changes if planned.plan.changed else planned.changes
    revised = next((change.object for change in changes if isinstance(change.object, Stack)), stack)
    others = [change for change in changes if not isinstance(change.object, Stack)]
    return [*others, PutObject(replace(revised, commit=fetched.commit, sync_error="", known_hosts=fetched.known_hosts))]
