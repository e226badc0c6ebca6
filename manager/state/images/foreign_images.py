"""Finds the images of a deploy user's service that are named after another stack.

The name alone proves nothing, because a stack may be called `redis`. Only the node knows whether it built or pulled the image.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress

from common.compose.names import STACK_LABEL
from common.errors import InvalidArgument
from common.model import Service, Stack, TaskSpec, User
from common.text.image_reference import DEFAULT_DOMAIN, parse_reference
from manager.state.previews.previews import find_group_of_stack, find_reserving_preview
from manager.state.scoped_view import StackOwnership
from manager.store.base import StoreView


def find_foreign_images(view: StoreView, service: Service, template: TaskSpec | None) -> tuple[str, ...]:
    """Return the template's images that belong to a stack which shares no user with the service's stack. Previews share nothing."""
    if not service.spec.confined or template is None or template.container_spec is None:
        return ()
    container = template.container_spec
    names = (container.image, *(mount.source for mount in container.mounts if mount.type == "image"))
    stack = service.spec.labels.get(STACK_LABEL, "")
    return tuple(name for name in names if _is_foreign(view, stack, name))


def _is_foreign(view: StoreView, stack: str, name: str) -> bool:
    with suppress(InvalidArgument):
        image = parse_reference(name)
        repository = image.familiar_name if image.domain == DEFAULT_DOMAIN else image.path
        if preview := find_reserving_preview(view, repository):
            return preview != stack

        # This runs for every task, so the indexes rule out most names before the ownership scans the cluster.
        if any(_stack_exists(view, other) for other in _possible_owners(repository) if other != stack.lower()):
            owner = StackOwnership(view, [stack]).owner_of_repository(repository)
            return owner not in ("", stack) and not _can_share_images(view, stack, owner)
    return False


def _can_share_images(view: StoreView, stack: str, owner: str) -> bool:
    if find_group_of_stack(view, stack):
        return False
    return any({stack, owner} <= set(user.spec.stacks) for user in view.all(User))


def _possible_owners(repository: str) -> Iterator[str]:
    first = repository.partition("/")[0]
    yield first
    yield from (first[: separator.start()] for separator in re.finditer("[-_]", first))


def _stack_exists(view: StoreView, name: str) -> bool:
    return bool(view.find(Stack, "name", name) or view.find(Service, "stack", name))
