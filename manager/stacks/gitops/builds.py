"""Advances the builds of a stack that follows a repository. All functions are pure.

A poll queues a build for each new commit, and cancels the unfinished one before it. Each attempt of a build has a random ID, without
which its deploy is refused. That fences the attempts of a former leader, of an older commit and of earlier settings.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from msgspec.structs import replace

from common.aio.backoff import backoff_delay
from common.errors import Conflict
from common.model import SECOND, Stack
from common.model.stack import BUILDING, CANCELED, DEPLOYED, FAILED, QUEUED, RevisionSource, StackBuild
from common.text.commits import format_commit

MAX_BUILDS = 10  # per stack
MAX_IMAGE_ATTEMPTS = 3  # per build; other attempts are cheap, and often wait for an image or a secret
BASE_RETRY_DELAY = 30.0  # seconds; doubles with each attempt, including the first
MAX_RETRY_DELAY = 600.0  # seconds
MAX_ERROR_LENGTH = 2000  # characters


def with_build(stack: Stack, build: StackBuild) -> Stack:
    return replace(stack, builds=[build if each.number == build.number else each for each in stack.builds])


def find_attempt(stack: Stack | None, attempt: str) -> StackBuild | None:
    return next((build for build in stack.builds if build.attempt == attempt), None) if stack else None


def queue_commit(stack: Stack, commit: str, now: datetime, *, retry: bool) -> Stack:
    """Queue a build for the branch's latest commit, unless it has one. With `retry`, a failed or user-canceled one does not count."""
    if not _needs_build(stack, commit, retry=retry):
        return stack
    latest = stack.latest_build
    is_confirmed = latest is not None and latest.status == FAILED and latest.confirmed_commit == commit
    stack = cancel_build(stack, f"commit {format_commit(commit)} replaced it", now)
    return _add_build(stack, commit, now, is_confirmed=is_confirmed)


def find_blocked_commit(stack: Stack) -> str:
    """Return the latest commit if a check has stopped it, or else ""."""
    build = find_failing_build(stack)
    return build.blocked_commit if build and build.blocked_commit == build.source.commit else ""


def confirm_commit(stack: Stack, commit: str, now: datetime) -> Stack:
    """Queue a build in which no check stops this commit. It replaces a running retry, which would be stopped again."""
    stack = cancel_build(stack, "`shoal stack sync --yes` replaced it", now)
    return _add_build(stack, commit, now, is_confirmed=True)


def _add_build(stack: Stack, commit: str, now: datetime, *, is_confirmed: bool) -> Stack:
    build = StackBuild(
        number=stack.latest_build.number + 1 if stack.latest_build else 1,
        source=RevisionSource(commit=commit),
        queued_at=now,
        confirmed_commit=commit if is_confirmed else "",
    )
    return replace(stack, builds=[*stack.builds, build][-MAX_BUILDS:])


def _needs_build(stack: Stack, commit: str, *, retry: bool) -> bool:
    latest = stack.latest_build
    if latest and latest.number == stack.canceled_build:
        return commit != latest.source.commit or retry
    if latest is None or latest.status in (DEPLOYED, CANCELED):
        return commit != stack.commit
    return commit != latest.source.commit or (retry and latest.status == FAILED)


def cancel_build(stack: Stack, reason: str, now: datetime) -> Stack:
    """Cancel the latest build if it is unfinished, or its retry if it has failed."""
    latest = stack.latest_build
    if latest is None:
        return stack
    if latest.status in (QUEUED, BUILDING):
        return with_build(stack, replace(latest, status=CANCELED, error=reason, finished_at=now))
    return with_build(stack, replace(latest, retry_at=None))


def cancel_build_for_user(stack: Stack, build: StackBuild, user: str, now: datetime) -> Stack:
    """Cancel a build that runs or waits for an attempt. Polls do not queue its commit again. Raises Conflict."""
    latest = stack.latest_build
    assert latest is not None
    if build.number != latest.number or seconds_until_attempt(stack, now) is None:
        message = f"cannot cancel build {build.number} of stack {stack.spec.name}: {_describe_end(build)}"
        if build.number != latest.number:
            message += f"; the latest build is {latest.number}"
        raise Conflict(message)

    canceled = replace(build, status=CANCELED, error=f"stopped by {user}", finished_at=now, retry_at=None)
    return with_build(replace(stack, canceled_build=build.number), canceled)


def _describe_end(build: StackBuild) -> str:
    if build.status == DEPLOYED:
        return f"it was already deployed as revision {build.revision}, which only a rollback undoes"
    if build.status == CANCELED:
        return f"it was already canceled ({build.error})"
    return "it has failed, and no retry is pending"


def seconds_until_attempt(stack: Stack, now: datetime) -> float | None:
    """Return when the next attempt is due, or None if there is none. Call this only while no attempt runs on this leader."""
    latest = stack.latest_build
    if stack.follow is None or latest is None or latest.status in (DEPLOYED, CANCELED):
        return None
    if latest.status != FAILED:
        return 0.0
    return max((latest.retry_at - now).total_seconds(), 0.0) if latest.retry_at else None


def start_attempt(stack: Stack, attempt: str, now: datetime, variables_version: int) -> Stack:
    """Start an attempt if one is due. The previous attempt's error stays until this one has a result."""
    latest = stack.latest_build
    if latest is None or seconds_until_attempt(stack, now) != 0:
        return stack
    if latest.variables_version != variables_version:
        latest = replace(latest, variables_version=variables_version, image_attempts=0)
    if latest.image_attempts >= MAX_IMAGE_ATTEMPTS:  # the build itself may be what stops the leaders
        return _fail_build(stack, latest, "its last attempt was interrupted by a leader change", now)

    started = replace(latest, status=BUILDING, attempt=attempt, attempts=latest.attempts + 1)
    return with_build(stack, replace(started, started_at=now, finished_at=None, retry_at=None))


def finish_attempt(
    stack: Stack, attempt: str, error: str, now: datetime, variables_version: int, *, is_blocked: bool = False
) -> Stack:
    """Record the end of an attempt as a failure, unless it has deployed, was canceled or had outdated variables."""
    build = find_attempt(stack, attempt)
    if build is None or build.status != BUILDING:
        return stack
    if build.variables_version != variables_version:
        return with_build(stack, replace(build, status=QUEUED, finished_at=None))
    return _fail_build(stack, build, error, now, is_blocked=is_blocked)


def _fail_build(stack: Stack, build: StackBuild, error: str, now: datetime, *, is_blocked: bool = False) -> Stack:
    assert stack.follow is not None
    retry_at = None
    if build.image_attempts < MAX_IMAGE_ATTEMPTS:
        base = min(stack.follow.every / SECOND, BASE_RETRY_DELAY)
        retry_at = now + timedelta(seconds=backoff_delay(build.attempts, base, MAX_RETRY_DELAY))
    failed = replace(build, status=FAILED, error=error[:MAX_ERROR_LENGTH], finished_at=now, retry_at=retry_at)
    return with_build(stack, replace(failed, blocked_commit=build.source.commit if is_blocked else ""))


def find_failing_build(stack: Stack) -> StackBuild | None:
    """Return the last failure of the latest commit, also while that commit is being retried."""
    if stack.follow is None:
        return None
    for build in reversed(stack.builds):
        if build.source.commit != stack.builds[-1].source.commit or build.status in (DEPLOYED, CANCELED):
            break
        if build.error:
            return build
    return None


def describe_sync_failure(stack: Stack) -> str:
    """Return why the repository's latest commit is not deployed, or ""."""
    build = find_failing_build(stack)
    if stack.sync_error or build is None:
        return stack.sync_error
    return f"commit {format_commit(build.source.commit, build.source.subject)}: {build.error}"
