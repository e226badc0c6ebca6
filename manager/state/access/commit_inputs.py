"""Records that a deploy user has changed what a stack's commits are deployed with.

Apart from the repository, a commit uses the stored variables, and the last deploy's choice of files and its images. Any of them can
decide what gets access to a host, so commits have that user's role until an admin approves (manager/stacks/gitops/commit_role.py).

What has changed is recorded only for the review (manager/stacks/gitops/review.py). Version 0.7.0 dropped those records, and they
stay unknown until the approval.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence

from msgspec.structs import replace

from common.auth.caller import DEPLOY, Caller
from common.compose.variables import MAX_VARIABLES
from common.model import Revision, Stack, StackVariables, User
from common.model.stack import UnapprovedDeploys
from manager.store.base import Change, DeleteObject, PutObject, StoreView

MAX_UNAPPROVED_KEYS = 2 * MAX_VARIABLES  # per stack; enough to replace all variables


def record_unapproved_changes(view: StoreView, changes: Sequence[Change], identity: Caller) -> Sequence[Change]:
    if identity.role != DEPLOY or identity.is_repository:
        return changes
    return [_record_user(view, change, identity.name) for change in changes]


def find_unapproved_user(view: StoreView, stack: Stack) -> str:
    """Return the name of a deploy user whose changes no admin has approved, or ""."""
    for record in view.find(StackVariables, "name", stack.spec.name):
        if user := _find_user_of_variables(view, record):
            return user
    return stack.unapproved_user


def find_restricting_user(view: StoreView, stack: Stack) -> str:
    """Return the user whose changes restrict the stack's commits, or "". Approval does not lift the restrictions of --user."""
    return find_unapproved_user(view, stack) if stack.follow and not stack.follow.user else ""


def approve_variables(view: StoreView, stack: Stack) -> list[Change]:
    record = next(iter(view.find(StackVariables, "name", stack.spec.name)), None)
    if record is None or not _find_user_of_variables(view, record):
        return []
    approved = replace(record, unapproved_user="", unapproved_keys=None)
    return [DeleteObject(record) if approved.is_empty else PutObject(approved)]


def _record_user(view: StoreView, change: Change, user: str) -> Change:
    match change:
        case PutObject(object=StackVariables() as record) if _changes_variables(view, record):
            return PutObject(_record_variables(view, record, user))
        case DeleteObject(object=StackVariables() as record) if record.variables and _is_followed(
            view, record.spec.name
        ):
            return PutObject(_record_variables(view, replace(record, variables=[]), user))  # `${DATA}/` would mount /
        case PutObject(object=Stack() as stack) if _changes_files_or_images(view, stack):
            return PutObject(_record_deploy(view, stack, user))
    return change


def _record_variables(view: StoreView, after: StackVariables, user: str) -> StackVariables:
    before = view.get(StackVariables, after.id) or replace(after, variables=[])
    earlier = list_unapproved_keys(view, before)
    changed = {variable.key for variable in {*before.variables} ^ {*after.variables}}
    keys = None if earlier is None else sorted({*earlier, *changed})
    if keys and len(keys) > MAX_UNAPPROVED_KEYS:
        keys = None
    return replace(after, unapproved_user=user, unapproved_keys=keys)


def list_unapproved_keys(view: StoreView, record: StackVariables) -> list[str] | None:
    """Return the keys that deploy users have set or removed, or None if they are unknown."""
    return record.unapproved_keys if _find_user_of_variables(view, record) else []


def _record_deploy(view: StoreView, after: Stack, user: str) -> Stack:
    before = view.get(Stack, after.id) or Stack(id=after.id, spec=after.spec)
    deploys = find_unapproved_deploys(before)
    if deploys is not None:
        added = {digest for _, digest, _ in _list_retained_images(after) - _list_retained_images(before)}
        retained = {digest for _, digest, _ in _list_retained_images(after)}
        deploys = replace(deploys, digests=sorted({*deploys.digests, *added} & retained))
    return replace(after, unapproved_user=user, unapproved_deploys=deploys)


def find_unapproved_deploys(stack: Stack) -> UnapprovedDeploys | None:
    """Return what the deploys of deploy users have changed, or None if that is unknown."""
    if stack.unapproved_user:
        return stack.unapproved_deploys
    return UnapprovedDeploys(former_files=sorted(list_compose_files(stack)))


def _changes_variables(view: StoreView, after: StackVariables) -> bool:
    """Removing a stack only records their scope and its sources."""
    before = view.get(StackVariables, after.id)
    return after.variables != (before.variables if before else [])


def _is_followed(view: StoreView, name: str) -> bool:
    return any(stack.follow for stack in view.find(Stack, "name", name))


def _changes_files_or_images(view: StoreView, after: Stack) -> bool:
    """A commit does not count, and neither does a return to earlier images."""
    before = view.get(Stack, after.id) or Stack(id=after.id, spec=after.spec)
    if after.commit not in ("", before.commit):
        return False
    if list_compose_files(after) != list_compose_files(before):
        return True
    return not list_images(after.current_revision) <= _list_retained_images(before)


def list_compose_files(stack: Stack) -> set[str]:
    origin = stack.origin
    if origin is None:
        return set()
    return {*origin.files} - {*(origin.env_files or ())}


def _list_retained_images(stack: Stack) -> set[tuple[str, str, str]]:
    return {image for revision in stack.revisions for image in list_images(revision)}


def list_images(revision: Revision) -> set[tuple[str, str, str]]:
    """Return each service with its digest and its build inputs, for which a commit would reuse the image."""
    digests = {key: image.digest for key, image in revision.images.items()}
    inputs = revision.build_inputs
    return {(key, digests.get(key, ""), inputs.get(key, "")) for key in {*digests, *inputs}}


def _find_user_of_variables(view: StoreView, record: StackVariables) -> str:
    if record.unapproved_user is not None:
        return record.unapproved_user

    # Up to 0.4.0, only authors were recorded: USER@ADDRESS for cluster users, and USER@HOSTNAME for clients of the socket.
    for variable in record.variables:
        name, _, address = variable.author.rpartition("@")
        if _is_address(address) and any(user.spec.role == DEPLOY for user in view.find(User, "name", name)):
            return name
    return ""


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True
