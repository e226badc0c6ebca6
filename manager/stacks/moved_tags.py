"""Decides whether a deploy follows a tag that has moved in its registry.

A newer database may convert its files, after which no rollback works. A service with data therefore keeps a Docker Official Image
until a pull is requested, as in Compose. Other tags are followed, because pushing one is how a CI pipeline releases.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from common.compose.images import ASK_FOR_DATA, FOLLOW_ALL, KEEP_FOR_DATA
from common.compose.runtime_policy import runtime_policy
from common.errors import Conflict
from common.model import EPOCH, PinnedImage, Service, ServiceSpec
from common.specs.official_images import is_official_image
from common.text.image_reference import ImageReference, parse_reference
from manager.stacks.revisions import find_stack
from manager.stacks.translate import PreparedDeployment
from manager.state.data_images import find_previous_images, has_service_data
from manager.store.base import StoreView


class MovedTag(NamedTuple):
    """Describes the tag of the service `key`. `old` has no digest if the service runs its node's image."""

    key: str
    reference: ImageReference
    old: PinnedImage
    new: PinnedImage

    def describe(self) -> str:
        name = self.reference.familiar_reference
        return f"service {self.key}: {name} has moved from {_shorten(self.old)} to {_shorten(self.new)}"

    def describe_kept(self) -> str:
        return (
            f"service {self.key} has data, so it keeps {_shorten(self.old)}, although {self.reference.familiar_reference} is "
            f"now {_shorten(self.new)}: to upgrade, run `shoal up --pull always {self.key}`"
        )


class UnconfirmedTags(Conflict):
    """The client has asked to confirm new images for services with data."""

    def __init__(self, tags: Sequence[MovedTag]) -> None:
        self.descriptions = [tag.describe() for tag in tags]
        super().__init__("\n".join(self.descriptions))


def apply_moved_tag_policy(view: StoreView, prepared: PreparedDeployment) -> PreparedDeployment:
    """Return the deployment with the previous digests that its services keep, and a note for each moved tag. Raises UnconfirmedTags."""
    deployment = prepared.deployment
    images = {**deployment.images}
    notes = [*deployment.notes]
    unconfirmed = []
    for tag in _find_moved_tags(view, prepared):
        is_at_risk = has_service_data(view, prepared.services[tag.key]) and not _is_pull_requested(view, prepared, tag)
        if is_at_risk and (is_official_image(tag.reference) or deployment.moved_tags == KEEP_FOR_DATA):
            images[tag.key] = tag.old
            notes.append(tag.describe_kept())
        elif is_at_risk and deployment.moved_tags == ASK_FOR_DATA:
            unconfirmed.append(tag)
        else:
            notes.append(tag.describe())

    if unconfirmed:
        raise UnconfirmedTags(unconfirmed)
    return prepared._replace(deployment=replace(deployment, images=images, notes=notes))


def _find_moved_tags(view: StoreView, prepared: PreparedDeployment) -> Iterator[MovedTag]:
    deployment = prepared.deployment
    deployed = {service.spec.name: service for service in view.find(Service, "stack", prepared.name)}
    for key, spec in prepared.services.items():
        container = spec.task_template.container_spec
        new = deployment.images.get(key)
        if key not in deployment.resolved_tags or container is None or new is None:
            continue
        if not runtime_policy(spec.labels).is_deployed_with_project:
            continue

        reference = parse_reference(container.image).with_default_tag()
        old = _find_previous_pin(view, spec, deployed.get(spec.name), reference, new)
        if old is not None and old.digest != new.digest:
            yield MovedTag(key, reference, old, new)


def _find_previous_pin(
    view: StoreView, spec: ServiceSpec, existing: Service | None, tag: ImageReference, new: PinnedImage
) -> PinnedImage | None:
    """Return what `tag` stood for when the service or its data last used it."""
    platforms = new.platforms
    if existing is not None:
        placement = existing.spec.task_template.placement
        platforms = placement.platforms if placement else []

    for image in find_previous_images(view, spec, existing):
        previous = parse_reference(image).with_default_tag()
        if previous._replace(digest="") == tag:
            return PinnedImage(digest=previous.digest, platforms=platforms)
    return None


def _is_pull_requested(view: StoreView, prepared: PreparedDeployment, tag: MovedTag) -> bool:
    container = prepared.services[tag.key].task_template.container_spec
    if prepared.deployment.moved_tags == FOLLOW_ALL or (container and container.pull_policy == "always"):
        return True
    return prepared.deployment.resolved_tags[tag.key] > _last_image_change(view, prepared.name, tag.key)


def _last_image_change(view: StoreView, stack_name: str, key: str) -> datetime:
    """Return when a revision last changed the service's digest. An earlier pull is spent, so a rollback is not undone."""
    stack = find_stack(view, stack_name)
    changed_at = EPOCH
    digest = None
    for revision in stack.revisions if stack else ():
        current = revision.images.get(key, PinnedImage()).digest
        if current != digest:
            changed_at = revision.at
            digest = current
    return changed_at


def _shorten(image: PinnedImage) -> str:
    return image.digest.removeprefix("sha256:")[:12] or "its node's image"
