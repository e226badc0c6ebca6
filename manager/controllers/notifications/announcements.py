"""Finds the successful deploys that a receiver has yet to be notified of. All functions are pure.

The stacks' revisions serve as the queue, and `Receiver.announced` as the receiver's position in it, so a new leader resumes there.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from common.masking import mask_credentials
from common.model import Receiver, Revision, Service, Stack
from common.model.receiver import DEPLOYED_TOPIC
from common.model.stack import SUCCEEDED, RevisionSource
from manager.api.web.web import service_urls
from manager.controllers.notifications.debounce import is_subscribed_to_stack
from manager.controllers.notifications.formatting import DeployAnnouncement
from manager.stacks.history.deploy_history import find_latest_deploy
from manager.state.stack_policy import stack_policy
from manager.store.base import ObjectChange, StoreView


class SuccessfulDeploy(NamedTuple):
    stack: Stack
    revision: Revision


def is_new_success(change: ObjectChange) -> bool:
    before = _last_success(change.before) if isinstance(change.before, Stack) else 0
    return isinstance(change.after, Stack) and _last_success(change.after) > before


def lacks_position(receiver: Receiver) -> bool:
    return DEPLOYED_TOPIC in receiver.spec.topics and receiver.announced is None


def skip_past_deploys(view: StoreView, receiver: Receiver) -> Receiver:
    """Start a receiver without a position after the deploys that have already succeeded."""
    if not lacks_position(receiver):
        return receiver
    return replace(receiver, announced={stack.id: _last_success(stack) for stack in view.all(Stack)})


def find_next_deploy(view: StoreView, receiver: Receiver) -> SuccessfulDeploy | None:
    """Return the oldest successful deploy that the receiver has not received."""
    if receiver.announced is None:
        return None
    pending = (
        deploy
        for deploy in _find_next_of_each_stack(view, receiver.announced)
        if is_subscribed_to_stack(receiver.spec, deploy.stack.spec.name, stack_policy(view, deploy.stack.spec.name))
    )
    return min(pending, key=lambda deploy: deploy.revision.at, default=None)


def mark_deploy_delivered(view: StoreView, receiver: Receiver, deploy: SuccessfulDeploy) -> Receiver:
    return replace(skip_deploy(view, receiver, deploy), last_success_at=view.now)


def skip_deploy(view: StoreView, receiver: Receiver, deploy: SuccessfulDeploy) -> Receiver:
    """Move the receiver's position past a deploy, and forget the stacks that were removed."""
    if receiver.announced is None:
        return receiver
    announced = {id: number for id, number in receiver.announced.items() if view.get(Stack, id)}
    announced[deploy.stack.id] = deploy.revision.number
    return replace(receiver, announced=announced)


def describe_deploy(view: StoreView, stack: Stack, revision: Revision) -> DeployAnnouncement:
    deploy = find_latest_deploy(stack, revision)
    source = deploy.source or RevisionSource(commit="")
    commit_author = deploy.build.author if deploy.build else ""
    urls = {url for service in view.find(Service, "stack", stack.spec.name) for url in service_urls(view, service)}
    return DeployAnnouncement(
        stack=stack.spec.name,
        revision=revision.number,
        commit=source.commit,
        subject=source.subject,
        uncommitted=source.uncommitted,
        author=commit_author or mask_credentials(revision.author),
        note="" if deploy.build else revision.note,
        addresses=sorted(urls, key=lambda url: (len(url), url)),  # the main hostname is the shortest
    )


def _find_next_of_each_stack(view: StoreView, announced: Mapping[str, int]) -> Iterator[SuccessfulDeploy]:
    for stack in view.all(Stack):
        for revision in stack.revisions:
            if revision.status == SUCCEEDED and revision.number > announced.get(stack.id, 0):
                yield SuccessfulDeploy(stack, revision)
                break


def _last_success(stack: Stack) -> int:
    return max((revision.number for revision in stack.revisions if revision.status == SUCCEEDED), default=0)
