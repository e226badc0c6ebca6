"""Finds deploys that are not in effect although the services may work, because they were rolled back or never applied."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import Revision, Service, Stack
from common.model.stack import FAILED, ROLLED_BACK, StackBuild
from common.protocol.checkup import WARNING
from common.protocol.gitops_api import CHANGED_HOST_KEY_ADVICE
from common.reasons import ErrorCode
from common.text.commits import format_commit
from manager.findings.finding import DeployProblem, DeployProblemKind, Finding, Kind
from manager.findings.overdue import describe_last_git_poll
from manager.stacks.gitops.builds import find_blocked_commit, find_failing_build
from manager.stacks.gitops.follow_user import has_lost_user
from manager.stacks.gitops.gitops import has_changed_host_key
from manager.stacks.history.deploy_history import find_latest_deploy
from manager.stacks.revisions import find_stack
from manager.state.access.admin_command import advise_admin_command, format_admin_command
from manager.state.access.commit_inputs import find_restricting_user
from manager.state.stacks.progress import describe_revision
from manager.state.status.causes import Cause, CauseKind
from manager.store.base import StoreView

STACK_ALERT_PREFIX = "stack "  # distinguishes a stack's alert from that of a service, whose name has no space


def stack_findings(view: StoreView, stack: Stack) -> Iterator[Finding]:
    yield from _sync_findings(view, stack)
    yield from _rollback_findings(view, stack)


def _sync_findings(view: StoreView, stack: Stack) -> Iterator[Finding]:
    """Report why a followed repository is not deployed. Each commit has its own alert, so each is notified once."""
    name = stack.spec.name
    if stack.sync_error:
        cause = stack.sync_error.replace(f": {CHANGED_HOST_KEY_ADVICE}", "")
        text = f"stack {name} cannot poll its repository: {cause}{describe_last_git_poll(view, stack.id)}"
        remedy = _describe_poll_remedy(stack)
        problem = None if has_changed_host_key(stack) else DeployProblem(DeployProblemKind.POLL_FAILED)
        yield Finding(Kind.DEPLOY, WARNING, name, text, remedy, name, f"{STACK_ALERT_PREFIX}{name}", problem)

    if build := find_failing_build(stack):
        commit = format_commit(build.source.commit, build.source.subject)
        text = f"stack {name} cannot deploy commit {commit}: {build.error}"
        alert_subject = f"{STACK_ALERT_PREFIX}{name} at {format_commit(build.source.commit)}"
        remedy = _describe_sync_remedy(view, stack, build)
        problem = _identify_build_problem(view, stack, build)
        denied = Cause(CauseKind.PULL_DENIED) if build.error_code == ErrorCode.PULL_DENIED else None
        yield Finding(Kind.DEPLOY, WARNING, name, text, remedy, name, alert_subject, problem, denied)


def _identify_build_problem(view: StoreView, stack: Stack, build: StackBuild) -> DeployProblem | None:
    if has_lost_user(view, stack):
        return None
    if find_blocked_commit(stack):
        return DeployProblem(
            DeployProblemKind.COMMIT_BLOCKED, build.number, build.source.commit, warnings=build.blocking_warnings
        )
    user = find_restricting_user(view, stack)
    command = _find_admin_command(view, stack, build)
    return DeployProblem(DeployProblemKind.BUILD_FAILED, build.number, build.source.commit, user, admin_command=command)


def _find_admin_command(view: StoreView, stack: Stack, build: StackBuild) -> str:
    return format_admin_command(view, stack) if build.error_code == ErrorCode.FORBIDDEN else ""


def _describe_poll_remedy(stack: Stack) -> str:
    name = stack.spec.name
    if has_changed_host_key(stack):
        return f"if this is expected, run `shoal stack sync --accept-host-key {name}`"
    return f"once it is accessible, run `shoal stack sync {name}`"


def _describe_sync_remedy(view: StoreView, stack: Stack, build: StackBuild) -> str:
    name = stack.spec.name
    if has_lost_user(view, stack):
        return f"switch to another user with `shoal stack follow --user`: `shoal stack sync {name}` prints the commands"
    if find_blocked_commit(stack):
        return f"correct the cause, or let the commit through with `shoal stack sync --yes {name}`"
    if command := _find_admin_command(view, stack, build):
        return advise_admin_command(command)

    remedy = f"push a fix, or retry with `shoal stack sync {name}`; `shoal stack history --log {name}` shows the log"
    if user := find_restricting_user(view, stack):
        approval = f"an admin reviews the changes of user {user}, and runs `shoal stack sync --approve {name}`"
        return f"if the commit needs more than the deploy role, {approval}; otherwise, {remedy}"
    return remedy


def _rollback_findings(view: StoreView, stack: Stack) -> Iterator[Finding]:
    """Report a revision that was rolled back. Its alert lasts until the first affected service is deployed successfully."""
    revision = stack.current_revision
    ids = (progress.service_id for progress in revision.progress.values() if progress.state == ROLLED_BACK)
    services = [service.spec.name for id in ids if (service := view.get(Service, id))]
    if revision.status != FAILED or not services:
        return

    name = stack.spec.name
    cause = describe_revision(view, revision)
    origin = describe_origin(revision)
    remedy = "fix the cause, then deploy again"
    problem = None
    if stack.follow and (build := find_latest_deploy(stack, revision).build):
        origin = f" from commit {format_commit(build.source.commit, build.source.subject)}"
        remedy = f"push a fix or correct a variable, then run `shoal stack sync {name}`"
        problem = DeployProblem(DeployProblemKind.ROLLED_BACK, build.number, build.source.commit)
    text = f"revision {revision.number} of stack {name}{origin} failed: {cause}"
    yield Finding(Kind.DEPLOY, WARNING, name, text, remedy, name, min(services), problem)


def identify_paused_commit(view: StoreView, name: str) -> DeployProblem | None:
    """Return the problem of a stack with a paused update, if a commit has deployed it. Deploying that again resumes the update."""
    stack = find_stack(view, name)
    if stack is None or stack.follow is None or stack.current_revision.status != FAILED:
        return None
    build = find_latest_deploy(stack, stack.current_revision).build
    return DeployProblem(DeployProblemKind.UPDATE_PAUSED, build.number, build.source.commit) if build else None


def describe_origin(revision: Revision) -> str:
    """Return " from commit … by …", or "" if the revision has no commit."""
    source = revision.source
    if source is None:
        return ""
    commit = format_commit(source.commit, source.subject, uncommitted=source.uncommitted)
    return f" from commit {commit} by {revision.author}"
