"""Store changes for GitOps sync: enable it for a stack, deploy a commit, and disable it."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from common.auth.caller import ADMIN, DEPLOY, Caller, current_caller
from common.compose.images import KEEP_FOR_DATA
from common.errors import Conflict, InvalidArgument, NotFound, errors_of_field
from common.fs.gitsource import normalize_git_url
from common.ids import random_object_id
from common.model import (
    SECOND,
    ClusterCredentials,
    GitOpsSource,
    Secret,
    Service,
    Stack,
    StackSpec,
    StackVariables,
)
from common.model.stack import BUILDING, DEPLOYED, FAILED
from common.protocol.gitops_api import CHANGED_HOST_KEY_ADVICE, DeployCommitRequest, PollRepositoryRequest
from common.revision_notes import COMMIT_NOTE_PREFIX
from common.text.commits import format_commit
from manager.stacks.deploys.planner import PlannedDeploy, plan_deploy
from manager.stacks.gitops.builds import cancel_build, find_attempt, seconds_until_attempt, with_build
from manager.stacks.gitops.commit_role import check_commit_caller, check_role_enforced, with_commit_role
from manager.stacks.gitops.follow_user import require_deploy_user
from manager.stacks.gitops.logins import seal_login, unseal_login
from manager.stacks.gitops.webhook import without_webhook
from manager.stacks.history.deploy_history import deploy_of_build
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.revisions import find_stack
from manager.state.grants import REPOSITORY_AUTHOR
from manager.state.images import pull_credentials
from manager.state.previews.previews import find_group_of_stack, find_preview_group
from manager.state.vault import Vault
from manager.store.base import Change, DeleteObject, PutObject, StoreView

_INVALID_BRANCH_CHARS = frozenset(" ~^:?*[\\")


def validate_gitops_settings(source: GitOpsSource) -> GitOpsSource:
    """Validate and normalize GitOps settings. Raises InvalidArgument."""
    if not source.branch.isprintable() or _INVALID_BRANCH_CHARS & {*source.branch}:
        raise InvalidArgument(f"invalid branch {source.branch!r}: specify a branch name, such as main", field="Branch")
    if not source.path.strip("/") or "\0" in source.path:
        raise InvalidArgument(
            f"invalid path {source.path!r}: specify the path of the compose file in the repository", field="Path"
        )
    if source.role not in ("", ADMIN, DEPLOY):
        raise InvalidArgument(f"invalid role {source.role!r} for commits: specify {DEPLOY} or {ADMIN}", field="Role")
    if source.every < SECOND:
        raise InvalidArgument("the polling interval must be at least 1s")
    if source.timeout < SECOND:
        raise InvalidArgument("the build timeout must be at least 1s")
    with errors_of_field("URL"):
        return replace(source, url=normalize_git_url(source.url))


def enable_gitops_sync(
    view: StoreView,
    name: str,
    source: GitOpsSource,
    vault: Vault,
    credentials: str = "",
    ids: Callable[[], str] = random_object_id,
    *,
    login: str = "",
) -> list[Change]:
    """Enable GitOps sync and reset its state. `credentials` holds registry credentials for the images. Raises Conflict, NotFound.

    A stack that already follows keeps its branch, user, role and credentials unless the request has others.
    It also keeps the SSH host keys, each of which is recorded with its host. `login` is the user name that the URL had.
    """
    stack = find_stack(view, name) or Stack(id=ids(), spec=StackSpec(name=name))
    previous = stack.follow or GitOpsSource()
    source = replace(source, branch=source.branch or previous.branch)
    source = with_commit_role(source, stack.follow)
    check_can_follow(view, name, source)

    stack = cancel_build(stack, "the repository settings changed", view.now)
    stack = replace(stack, sync_requests=stack.sync_requests + 1)
    stack = replace(stack, sealed_login=seal_login(stack, source.url, login, vault))
    if stack.follow is None:
        stack = replace(stack, is_new_follow=True)
    sealed = pull_credentials.seal_stack_credentials(vault, stack.id, credentials)
    if not credentials and source.url == previous.url:
        sealed = stack.credentials
    # Deploying the commit again would undo `up` or a rollback.
    commit = stack.commit if source.changes_only_polling(previous) and not credentials else ""
    return [PutObject(replace(stack, follow=source, commit=commit, sync_error="", credentials=sealed))]


def check_can_follow(view: StoreView, name: str, source: GitOpsSource) -> None:
    """Check the stack, the secret and the user. Raises Conflict, NotFound, InvalidArgument."""
    with errors_of_field("Name"):
        _check_not_preview(view, name)
    check_role_enforced(view, source)
    if source.secret:
        git_repository_secret(view, source)
    if source.user:
        with errors_of_field("User"):
            require_deploy_user(view, name, source)


def _check_not_preview(view: StoreView, name: str) -> None:
    if group := find_preview_group(view, name) or find_group_of_stack(view, name):
        raise Conflict(
            f"{name} cannot follow a repository, because previews and their groups do not support that: "
            f"deploy each preview from CI with `shoal up -p {group.spec.name}-NUMBER`"
        )


def disable_gitops_sync(view: StoreView, name: str) -> list[Change]:
    """Disable GitOps sync, and delete the stack record if it has no revisions. Raises NotFound."""
    stack = cancel_build(require_followed_stack(view, name), "the stack stopped following the repository", view.now)
    unsynced = replace(stack, follow=None, commit="", sync_error="", known_hosts="", credentials=b"", sealed_login=b"")
    return [PutObject(without_webhook(unsynced)) if stack.revisions else DeleteObject(stack)]


def has_changed_host_key(stack: Stack) -> bool:
    return CHANGED_HOST_KEY_ADVICE in stack.sync_error


def forget_changed_host_key(stack: Stack) -> Stack:
    """Return the stack without its SSH host keys, so that the next poll records the new one. Raises Conflict."""
    name = stack.spec.name
    if not has_changed_host_key(stack):
        raise Conflict(
            f"the last poll of stack {name} found no changed SSH host key: run `shoal stack sync {name}`",
            ("stack", name),
        )
    return replace(stack, known_hosts="")


def require_followed_stack(view: StoreView, name: str) -> Stack:
    stack = find_stack(view, name)
    if stack is None or stack.follow is None:
        raise NotFound(f"stack {name} does not follow a repository", ("stack", name))
    return stack


def git_repository_secret(view: StoreView, source: GitOpsSource) -> Secret:
    """Return the secret used to access the repository. Raises NotFound."""
    secret = next(iter(view.find(Secret, "name", source.secret)), None)
    if secret is None:
        raise NotFound(
            f"secret {source.secret} does not exist: create it with `shoal secret create {source.secret} FILE`"
        )
    return secret


def read_variables_version(view: StoreView, stack: Stack) -> int:
    return next((record.version.index for record in view.find(StackVariables, "name", stack.spec.name)), 0)


def has_corrected_inputs(view: StoreView, stack: Stack) -> bool:
    """Return whether a requested sync deploys the last commit again. Polls never do: a stored variable may not be meant to apply yet."""
    build = stack.latest_build
    if build is None or build.status != DEPLOYED:
        return False
    deploy = deploy_of_build(stack, build)
    has_new_variables = build.variables_version != read_variables_version(view, stack)
    if deploy.status == FAILED:
        has_new_credentials = any(
            each.updated_at > deploy.at and not each.error for each in view.all(ClusterCredentials)
        )
        return has_new_variables or (has_new_credentials and deploy.revision is stack.current_revision)
    is_replaced = deploy.revision is None or deploy.revision.source != stack.current_revision.source
    return has_new_variables and not is_replaced  # only --force undoes a rollback


def with_following_note(view: StoreView, planned: PlannedDeploy, action: str, remedy: str) -> PlannedDeploy:
    """Add to the plan of a manual `action` that the next commit replaces it, if the stack follows a repository."""
    name = planned.plan.name
    stack = find_stack(view, name)
    if stack is None or stack.follow is None:
        return planned
    replacement = f"The next push to {stack.follow.branch or 'its default branch'}, whatever it changes,"
    if stack.latest_build and seconds_until_attempt(stack, view.now) is not None:
        replacement = f"The pending build of commit {format_commit(stack.latest_build.source.commit)}"
    note = (
        f"Stack {name} follows the Git repository {stack.follow.url}. {replacement} replaces this {action}. "
        f"To keep it, {remedy}, or run `shoal stack follow --stop {name}`."
    )
    return planned._replace(plan=replace(planned.plan, notes=[*planned.plan.notes, note]))


def create_poll_request(view: StoreView, stack: Stack, vault: Vault) -> PollRepositoryRequest:
    assert stack.follow is not None
    key = vault.unseal_secret(git_repository_secret(view, stack.follow)).spec.data if stack.follow.secret else b""
    login = unseal_login(stack, stack.follow.url, vault)
    return PollRepositoryRequest(
        stack=stack.spec.name, follow=stack.follow, key=key, login=login, known_hosts=stack.known_hosts
    )


def create_deploy_request(
    view: StoreView, stack: Stack, attempt: str, identity: Caller, vault: Vault
) -> DeployCommitRequest:
    assert stack.follow is not None
    repository = create_poll_request(view, stack, vault)
    build = find_attempt(stack, attempt)
    return DeployCommitRequest(
        repository=repository,
        attempt=attempt,
        caller=identity,
        verifies_builds=_is_trial(stack.follow, identity),
        credentials=pull_credentials.unseal_stack_credentials(vault, stack),
        confirmed_commit=build.confirmed_commit if build else "",
    )


def plan_commit_deploy(view: StoreView, prepared: PreparedDeployment, vault: Vault) -> PlannedDeploy:
    """Plan the deploy that ends a build, and record its commit in the same transaction. Raises Conflict, DeployRejected.

    A commit does not start a stopped service that it leaves unchanged. Exited services run again only if it changes the stack.
    """
    deployment = prepared.deployment
    stack = find_stack(view, prepared.name)
    build = find_attempt(stack, deployment.build_attempt)
    if stack is None or stack.follow is None or build is None or build.status != BUILDING:
        raise Conflict(f"this build of stack {prepared.name} was canceled or restarted, so it cannot deploy")
    if build.variables_version != read_variables_version(view, stack):
        raise Conflict("the stack's stored variables changed during the build, which therefore starts again")
    check_commit_caller(view, stack, current_caller())

    source = deployment.source or build.source
    deployment = replace(deployment, author=stack.follow.url, source=source, moved_tags=KEEP_FOR_DATA)
    prepared = prepared._replace(deployment=deployment)
    note = f"{COMMIT_NOTE_PREFIX}{format_commit(source.commit)}"
    plan_commit = partial(plan_deploy, view, prepared, vault, note=note, start_stopped=False)
    planned = plan_commit(rerun_exited=False)
    if planned.plan.changed:
        planned = plan_commit()

    revised = next((change.object for change in planned.changes if isinstance(change.object, Stack)), stack)
    others = [change for change in planned.changes if not isinstance(change.object, Stack)]
    deployed = replace(build, status=DEPLOYED, source=source, error="", revision=planned.plan.revision)
    revised = with_build(replace(revised, commit=source.commit, is_new_follow=False), deployed)
    if _is_trial(stack.follow, current_caller()):
        revised = replace(revised, follow=replace(stack.follow, role=DEPLOY))
        others = [*map(_with_admins_rollback, others)]
    return planned._replace(changes=[*others, PutObject(revised)])


def _is_trial(follow: GitOpsSource, identity: Caller) -> bool:
    """Return whether the success of this commit takes the admin role from a follow that predates version 0.9.0."""
    return identity.is_repository and not follow.role


def _with_admins_rollback(change: Change) -> Change:
    """Let an automatic rollback restore the version before the trial, which may need the admin role."""
    match change:
        case PutObject(object=Service() as service) if service.updated_by == REPOSITORY_AUTHOR:
            return PutObject(replace(service, updated_by=""))
    return change
