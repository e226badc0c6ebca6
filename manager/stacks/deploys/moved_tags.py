"""Decides whether a deploy follows a tag that has moved in its registry.

A newer image may convert its files, after which no rollback works. A service with data therefore keeps its image until a pull is
requested, as in Compose. The user's own tags are followed, because pushing one is how a CI pipeline releases. A recognized data store
is kept even then, since a private registry often only mirrors it.

Services without data stay on the release of a service that keeps their image, so that a migration never runs ahead of its server.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from common.compose.images import FOLLOW_ALL
from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import compose_service_key
from common.model import PinnedImage, Service, ServiceSpec
from common.model.stack import DataWriters
from common.one_off import ONE_OFF_LABEL
from common.text.image_reference import ImageReference, parse_reference
from manager.stacks.deploys.data_writers import find_data_writers, find_latest_image, read_image
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.revisions import find_last_image_change
from manager.state.software import is_data_store
from manager.state.volumes.data_images import find_previous_images, has_service_data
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

    def describe_kept(self, followers: Sequence[str]) -> str:
        names = " ".join((self.key, *followers))
        return (
            f"service {self.key} has data, so it keeps {_shorten(self.old)}, although {self.reference.familiar_reference} is "
            f"now {_shorten(self.new)}: to upgrade, run `shoal up --pull always --no-deps {names}`"
        )


class _ResolvedTag(NamedTuple):
    """Like MovedTag, but the tag can be unchanged, and `old` is None if the service has not used it."""

    key: str
    reference: ImageReference
    old: PinnedImage | None
    new: PinnedImage


def apply_moved_tag_policy(
    view: StoreView, prepared: PreparedDeployment, declared: Mapping[str, ServiceSpec]
) -> PreparedDeployment:
    """Return the deployment with the previous digests that its services keep, and a note for each moved tag.

    `declared` has all services of the project, including those that the command does not select.
    """
    deployment = prepared.deployment
    writers = find_data_writers(view, prepared.name)
    resolved = [*_list_resolved_tags(view, prepared, writers)]
    moved = [MovedTag(key, tag, old, new) for key, tag, old, new in resolved if old and old.digest != new.digest]
    kept = [tag for tag in moved if _keeps_image(view, prepared, prepared.services[tag.key], tag)]

    images = {tag.key: tag.old for tag in kept}
    notes = []
    followers: defaultdict[str, list[str]] = defaultdict(list)
    keepers = [*kept, *_find_unselected_keepers(view, prepared, declared, writers, resolved)]
    named = {*deployment.only} - {*deployment.dependencies}
    for each in resolved:
        keeper = _find_keeper(each, keepers)
        if keeper and each.key not in named and not has_service_data(view, prepared.services[each.key]):
            images[each.key] = each.old or keeper.old
            followers[keeper.key].append(each.key)
            notes.append(f"service {each.key} keeps {_shorten(keeper.old)}, because it shares it with {keeper.key}")

    notes += [tag.describe_kept(followers[tag.key]) for tag in kept]
    notes += [tag.describe() for tag in moved if tag.key not in images]
    deployment = replace(deployment, images=deployment.images | images, notes=[*deployment.notes, *notes])
    return prepared._replace(deployment=deployment)


def _keeps_image(view: StoreView, prepared: PreparedDeployment, spec: ServiceSpec, tag: MovedTag) -> bool:
    """Return whether the service `spec` stays on the old digest of a tag that this deployment has resolved."""
    deployment = prepared.deployment
    if not has_service_data(view, spec):
        return False
    # An official image is never the user's own, even if a mirror of Docker Hub requires credentials.
    if tag.key in deployment.own_tags and not (is_data_store(spec) or tag.reference.is_official):
        return False
    return not _is_pull_requested(view, prepared, spec, deployment.resolved_tags[tag.key])


def _find_unselected_keepers(
    view: StoreView,
    prepared: PreparedDeployment,
    declared: Mapping[str, ServiceSpec],
    writers: DataWriters,
    resolved: Sequence[_ResolvedTag],
) -> Iterator[MovedTag]:
    """Yield the services outside a partial deploy that would keep their image in a whole one."""
    if not prepared.deployment.only:
        return
    tags = {each.reference: each for each in resolved}
    for key, spec, existing in _list_known_services(view, prepared.name, declared):
        if key in prepared.services or not has_service_data(view, spec):
            continue
        image = read_image(spec)
        if image and (tag := tags.get(image._replace(digest="") if existing else image)):
            old = _find_previous_pin(view, writers, spec, existing, tag.reference, tag.new)
            if old is None or old.digest == tag.new.digest:
                continue
            moved = MovedTag(tag.key, tag.reference, old, tag.new)
            if _keeps_image(view, prepared, spec, moved):
                yield moved._replace(key=key)


def _list_known_services(
    view: StoreView, stack: str, declared: Mapping[str, ServiceSpec]
) -> Iterator[tuple[str, ServiceSpec, Service | None]]:
    """Yield the key and spec of each existing service, and of each absent one that the next `up` would create."""
    services = (each for each in view.find(Service, "stack", stack) if ONE_OFF_LABEL not in each.spec.labels)
    existing = {compose_service_key(each.spec.name, each.spec.labels): each for each in services}
    for key, service in existing.items():
        yield key, service.spec, service
    for key, spec in declared.items():
        if key not in existing:
            yield key, spec, None


def _find_keeper(tag: _ResolvedTag, keepers: Sequence[MovedTag]) -> MovedTag | None:
    """Return a service that keeps the same image. A service that is new, as after `down`, joins any digest of its tag."""
    candidates = (keeper for keeper in keepers if keeper.reference == tag.reference)
    if tag.old is None:
        return next((keeper for keeper in candidates if keeper.old.digest), None)
    return next((keeper for keeper in candidates if keeper.old.digest == tag.old.digest), None)


def _list_resolved_tags(view: StoreView, prepared: PreparedDeployment, writers: DataWriters) -> Iterator[_ResolvedTag]:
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
        old = _find_previous_pin(view, writers, spec, deployed.get(spec.name), reference, new)
        yield _ResolvedTag(key, reference, old, new)


def _find_previous_pin(
    view: StoreView,
    writers: DataWriters,
    spec: ServiceSpec,
    existing: Service | None,
    tag: ImageReference,
    new: PinnedImage,
) -> PinnedImage | None:
    """Return what `tag` stood for in the service or, if it does not exist, in the last writer of its data."""
    images = [*find_previous_images(view, spec, existing)]
    platforms = new.platforms
    if existing is None:
        if latest := find_latest_image(view, writers, spec, tag):
            images = [latest]
    else:
        placement = existing.spec.task_template.placement
        platforms = placement.platforms if placement else []

    for image in images:
        previous = parse_reference(image).with_default_tag()
        if previous._replace(digest="") == tag:
            return PinnedImage(digest=previous.digest, platforms=platforms)
    return None


def _is_pull_requested(view: StoreView, prepared: PreparedDeployment, spec: ServiceSpec, pulled_at: datetime) -> bool:
    container = spec.task_template.container_spec
    if prepared.deployment.moved_tags == FOLLOW_ALL or (container and container.pull_policy == "always"):
        return True
    return pulled_at > find_last_image_change(view, prepared.name, compose_service_key(spec.name, spec.labels))


def _shorten(image: PinnedImage) -> str:
    return image.digest.removeprefix("sha256:")[:12] or "its node's image"
