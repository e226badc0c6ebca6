"""Keeps a Preview record for every stack of a preview group, whichever client creates its objects.

A transaction that adds to a preview also writes its record. It therefore conflicts with a concurrent removal, and no object
outlasts the record.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from common.errors import Conflict, InvalidArgument, NotFound
from common.ids import random_object_id
from common.model import (
    Config,
    Network,
    Preview,
    PreviewGroup,
    PreviewSpec,
    RegistryBlob,
    RegistryManifest,
    RegistryTag,
    Secret,
    Service,
    Stack,
    StackVariables,
)
from common.model.kinds import kind_noun
from common.reasons import ErrorCode
from manager.state.lookup import summarize_names
from manager.state.previews.previews import (
    find_group_of_stack,
    find_preview,
    find_preview_group,
    find_reserving_preview,
)
from manager.state.removal.preview_objects import describe_removal_blockers
from manager.state.scoped_view import StackOwnership
from manager.store.base import Change, PutObject, StoredObject, StoreView
from manager.store.indices import object_name

MAX_NUMBER_LENGTH = 20  # digits


def with_preview_records(view: StoreView, changes: Sequence[Change]) -> Sequence[Change]:
    """Add the records of the previews that the changes add to. Raises Conflict and InvalidArgument."""
    if not changes or not view.count(PreviewGroup):
        return changes

    is_deploy_by_stack: dict[str, bool] = {}
    for change in changes:
        if not isinstance(change, PutObject):
            continue
        kind: type[Any] = type(change.object)
        before = view.get(kind, change.object.id)
        stack = _find_extended_preview(view, before, change.object)
        if stack and not is_deploy_by_stack.get(stack):
            is_deploy_by_stack[stack] = _is_deploy(before, change.object)

    recorded = [*changes]
    for stack, is_deploy in is_deploy_by_stack.items():
        recorded.append(PutObject(register_preview(view, stack, renews=is_deploy)))
    return [*recorded, *_touch_growing_groups(view, recorded)]


def _touch_growing_groups(view: StoreView, changes: Sequence[Change]) -> list[Change]:
    """Write each group that gains a preview, so that concurrent creations conflict instead of exceeding its maximum."""
    previews = [change.object for change in changes if isinstance(change.object, Preview)]
    names = {preview.spec.group for preview in previews if view.get(Preview, preview.id) is None}
    return [PutObject(group) for name in sorted(names) for group in view.find(PreviewGroup, "name", name)]


def register_preview(view: StoreView, stack: str, *, renews: bool) -> Preview:
    """Return the preview's record to store, which may be new. `renews` restarts the time until it expires."""
    group = find_group_of_stack(view, stack)
    if group is None:
        raise NotFound(f"{stack} is not a preview: use GROUP-NUMBER, with a group from `shoal preview create`")
    check_stack_name_unreserved(view, stack)

    preview = find_preview(view, stack)
    if preview is None:
        _check_can_create(view, group, stack)
        spec = PreviewSpec(name=stack, group=group.spec.name)
        return Preview(id=random_object_id(), spec=spec, deployed_at=view.now)

    if blockers := describe_removal_blockers(view, preview):
        raise Conflict(f"preview {stack} is not fully removed: {'; '.join(blockers)}. Use another number")
    if preview.pending_delete:
        raise Conflict(
            f"preview {stack} is being removed: try again once `shoal preview ls` no longer lists it",
            code=ErrorCode.PREVIEW_REMOVING,
        )
    return replace(preview, deployed_at=view.now) if renews else preview


def check_stack_name_unreserved(view: StoreView, stack: str) -> None:
    """Raise Conflict if the stack has a group's name, or if a preview other than itself would own its objects."""
    if find_preview_group(view, stack):
        raise Conflict(f"{stack} is a preview group, not a stack: add a number, as in {stack}-42")
    owner = find_reserving_preview(view, stack)
    if owner and owner != stack:
        raise Conflict(f"the stack name {stack} is reserved for preview {owner}: choose another name")


def _find_extended_preview(view: StoreView, before: StoredObject | None, after: StoredObject) -> str:
    """Return the preview that gains the object or a new version of it, or "". Raises Conflict for a reserved name."""
    if isinstance(after, RegistryTag | RegistryManifest | RegistryBlob):
        return "" if before else find_reserving_preview(view, after.repository)
    if not isinstance(after, Service | Network | Secret | Config | Stack | StackVariables):
        return ""

    owners = StackOwnership(view)
    stack = owners.owner_of(after)
    if isinstance(after, StackVariables) and find_preview_group(view, stack):
        return ""
    is_new = before is None or owners.owner_of(before) != stack
    if not (is_new or _is_deploy(before, after) or isinstance(after, StackVariables)):
        return ""

    check_stack_name_unreserved(view, stack)
    name = object_name(after)
    owner = find_reserving_preview(view, name)
    if owner and owner != stack:
        raise Conflict(f"the {kind_noun(type(after))} name {name} is reserved for preview {owner}: choose another name")
    return find_reserving_preview(view, stack)


def _is_deploy(before: StoredObject | None, after: StoredObject) -> bool:
    if isinstance(before, Service) and isinstance(after, Service):
        return before.spec_version != after.spec_version
    if isinstance(before, Stack) and isinstance(after, Stack):
        return before.current_revision.number != after.current_revision.number
    return isinstance(after, Service | Stack)


def _check_can_create(view: StoreView, group: PreviewGroup, stack: str) -> None:
    number = stack.rpartition("-")[2]
    if len(number) > MAX_NUMBER_LENGTH:
        raise InvalidArgument(f"invalid preview number: use at most {MAX_NUMBER_LENGTH} digits")

    previews = view.find(Preview, "group", group.spec.name)
    names = sorted(preview.spec.name for preview in previews if not preview.pending_delete)
    if len(names) >= group.spec.max_previews:
        raise Conflict(
            f"cannot create preview {stack}: group {group.spec.name} has reached its maximum of {group.spec.max_previews} "
            f"({summarize_names(names)}). Remove one with `shoal preview rm NAME`"
        )

    for volume in view.sizes(Service, "volume"):
        if find_reserving_preview(view, volume) == stack:
            raise Conflict(
                f"cannot create preview {stack}: it would own volume {volume}, which another stack mounts. "
                "Use another number"
            )
