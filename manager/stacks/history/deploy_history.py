"""Joins a stack's builds and revisions into one history. All functions are pure.

A build's own status ends at DEPLOYED, which only means that the managers accepted it. Its outcome is that of its revision.
"""

from __future__ import annotations

from datetime import datetime
from typing import NamedTuple

from common.model import Revision, Stack
from common.model.stack import DEPLOYED, RevisionSource, StackBuild


class Deploy(NamedTuple):
    """Describes one entry. `status` is "" if it is no longer known. With `is_repeat`, the build reproduced an existing revision."""

    at: datetime
    source: RevisionSource | None
    status: str
    revision: Revision | None
    build: StackBuild | None
    is_repeat: bool = False


def list_deploys(stack: Stack) -> list[Deploy]:
    """Return the history, oldest first. Each build has exactly one entry."""
    deploys = [Deploy(each.at, each.source, each.status, each, None) for each in stack.revisions]
    positions = {revision.number: position for position, revision in enumerate(stack.revisions)}
    for build in stack.builds:
        deploy = deploy_of_build(stack, build)
        if deploy.revision and not deploy.is_repeat:
            deploys[positions[build.revision]] = deploy
        else:
            deploys.append(deploy)
    return sorted(deploys, key=lambda deploy: deploy.at)


def deploy_of_build(stack: Stack, build: StackBuild) -> Deploy:
    started_at = build.started_at or build.queued_at
    if build.status != DEPLOYED:
        return Deploy(started_at, build.source, build.status, None, build)
    revision = next((each for each in stack.revisions if each.number == build.revision), None)
    if revision is None:
        return Deploy(started_at, build.source, "", None, build)

    first = next(each for each in stack.builds if each.revision == revision.number)
    is_repeat = first.number != build.number or revision.source != build.source or revision.at < started_at
    return Deploy(max(started_at, revision.at), build.source, revision.status, revision, build, is_repeat)


def find_latest_deploy(stack: Stack, revision: Revision) -> Deploy:
    """Return the last entry of a revision. Several commits share one if they differ only in files that the stack does not use."""
    for build in reversed(stack.builds):
        if build.revision == revision.number and build.status == DEPLOYED:
            return deploy_of_build(stack, build)
    return Deploy(revision.at, revision.source, revision.status, revision, None)
