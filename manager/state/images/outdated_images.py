"""Decides which tags a service depends on, and which of them are outdated. All functions are pure.

1. A service that runs a build depends on that build's bases, and any other on the tag of its image.
2. A digest that the user has chosen is never outdated. Without any digest, there is nothing to compare.
3. Previews, one-off commands and services that do not run are left out: their next deploy chooses the image.
4. A service without data waits for one with data that has the same image, so that a client never runs ahead of its server.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from common.compose.names import IMAGE_LABEL
from common.compose.service_names import compose_service_key
from common.model import ContainerSpec, RegistryManifest, Service
from common.model.image_updates import ImageUpdate
from common.model.registry import BuildBases, repository_object_id
from common.net.registry_address import LOOPBACK_REGISTRY
from common.one_off import ONE_OFF_LABEL
from common.responses.image_updates import UpgradeJson, UpgradeSource
from common.text.image_reference import ImageReference, parse_reference
from manager.state.lookup import stack_name_of
from manager.state.progress_lookup import find_service_stack
from manager.state.stack_policy import owner_policy
from manager.state.tasks.finished import has_exited
from manager.state.tasks.slots import has_job_mode
from manager.state.volumes.data_images import has_service_data
from manager.store.base import StoreView


class UsedTag(NamedTuple):
    """Holds a tag with the digest that a service got from it. `is_confined` means that a deploy user may have chosen it."""

    name: str
    digest: str
    is_confined: bool
    is_base: bool = False


class Upgrade(NamedTuple):
    """Holds what a client needs to upgrade the service with the compose key `key`, which runs `digest`."""

    service_id: str
    source: UpgradeSource
    has_data: bool
    key: str
    digest: str

    def to_json(self) -> UpgradeJson:
        return {
            "ServiceID": self.service_id,
            "Source": self.source,
            "HasData": self.has_data,
            "Key": self.key,
            "Digest": self.digest,
        }


def read_service_image(service: Service) -> ImageReference:
    image = (service.spec.task_template.container_spec or ContainerSpec()).image
    return parse_reference(image) if image else ImageReference("", "", "", "")


def find_build_bases(view: StoreView, stack: str, image: ImageReference) -> BuildBases | None:
    """Return the record of the stack's latest build that produced this image in the built-in registry."""
    manifest = view.get(RegistryManifest, repository_object_id(image.path, image.digest))
    records = [record for record in manifest.bases if record.stack == stack] if manifest else []
    return records[-1] if records else None


def find_service_build(view: StoreView, service: Service) -> BuildBases | None:
    image = read_service_image(service)
    is_published = not LOOPBACK_REGISTRY.match(image.domain)  # `compose push` keeps the path and the digest
    return None if is_published else find_build_bases(view, stack_name_of(service), image)


def explain_exemption(view: StoreView, service: Service) -> str:
    """Return why the service's image is neither checked nor upgraded, or ""."""
    spec = service.spec
    image = read_service_image(service)
    if not owner_policy(view, service).checks_images:
        return "it belongs to a preview: deploy the preview again"
    if service.pending_delete or service.stopped or ONE_OFF_LABEL in spec.labels:
        return "it does not run: start it first"
    if (has_job_mode(service) and not spec.schedule) or has_exited(view, service):
        return "that would run it again: deploy its stack instead"
    if not image.digest:
        return "it runs whichever image its node has: pull the image there, and deploy again"
    if not image.tag or spec.labels.get(IMAGE_LABEL, "").endswith(image.digest):
        return "its image is pinned by digest: change the digest, and deploy again"
    return ""


def list_used_tags(view: StoreView, service: Service) -> list[UsedTag]:
    if explain_exemption(view, service):
        return []
    if build := find_service_build(view, service):
        is_confined = build.is_confined or service.spec.confined
        return [UsedTag(base.name, base.digest, is_confined, is_base=True) for base in build.images if base.digest]
    image = read_service_image(service)
    return [UsedTag(str(image._replace(digest="")), image.digest, service.spec.confined)]


def find_update(updates: Iterable[ImageUpdate], tag: UsedTag) -> ImageUpdate | None:
    return next((each for each in updates if (each.name, each.digest) == (tag.name, tag.digest)), None)


def list_outdated_tags(view: StoreView, service: Service) -> list[UsedTag]:
    moved = [update for update in service.image_updates if not update.is_same_image]
    if not moved or find_image_keeper(view, service):
        return []
    return [tag for tag in list_used_tags(view, service) if find_update(moved, tag)]


def find_image_keeper(view: StoreView, service: Service) -> Service | None:
    """Return a service with data that has to be upgraded before this one."""
    stack = stack_name_of(service)
    digest = read_service_image(service).digest
    if not stack or has_service_data(view, service.spec):
        return None
    for other in view.find(Service, "stack", stack):
        has_image = (other.spec.task_template.container_spec or ContainerSpec()).image.endswith(f"@{digest}")
        if has_image and has_service_data(view, other.spec) and not explain_exemption(view, other):
            return other
    return None


def describe_upgrade(view: StoreView, service: Service) -> Upgrade:
    return Upgrade(
        service_id=service.id,
        source=_find_upgrade_source(view, service),
        has_data=has_service_data(view, service.spec),
        key=compose_service_key(service.spec.name, service.spec.labels),
        digest=read_service_image(service).digest,
    )


def _find_upgrade_source(view: StoreView, service: Service) -> UpgradeSource:
    if find_service_build(view, service) is None:
        return "registry"
    stack = find_service_stack(view, service)
    return "repository" if stack and stack.follow else "checkout"
