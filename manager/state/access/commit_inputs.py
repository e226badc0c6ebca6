"""Records that a deploy user has changed what a stack's commits are deployed with.

Apart from the repository, a commit uses the stored variables, and the last deploy's choice of files and its images. Any of them can
decide what gets access to a host, so commits have that user's role until an admin approves (manager/stacks/gitops/gitops.py).
"""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence

from msgspec.structs import replace

from common.auth.caller import DEPLOY, Caller
from common.model import Revision, Stack, StackVariables, User
from manager.store.base import Change, DeleteObject, PutObject, StoreView


def record_unapproved_changes(view: StoreView, changes: Sequence[Change], identity: Caller) -> Sequence[Change]:
    if identity.role != DEPLOY:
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
    if not (record.variables or record.empty_files or record.removed_services or record.is_strict):
        return [DeleteObject(record)]
    return [PutObject(replace(record, unapproved_user=""))]


def _record_user(view: StoreView, change: Change, user: str) -> Change:
    match change:
        case PutObject(object=StackVariables() as record) if _changes_variables(view, record):
            return PutObject(replace(record, unapproved_user=user))
        case DeleteObject(object=StackVariables() as record) if record.variables and _is_followed(
            view, record.spec.name
        ):
            return PutObject(replace(record, variables=[], unapproved_user=user))  # `${DATA}/` would mount the root
        case PutObject(object=Stack() as stack) if _changes_files_or_images(view, stack):
            return PutObject(replace(stack, unapproved_user=user))
    return change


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
    if _list_files(after) != _list_files(before):
        return True
    known = {image for revision in before.revisions for image in _list_images(revision)}
    return not _list_images(after.current_revision) <= known


def _list_files(stack: Stack) -> set[str]:
    origin = stack.origin
    if origin is None:
        return set()
    return {*origin.files} - {*(origin.env_files or ())}


def _list_images(revision: Revision) -> set[tuple[str, str, str]]:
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
