"""Compares the base images of a service's builds, which clients record with each manifest (cli/stack/build/base_images.py).

Only a stack's own records count, because several stacks can share a repository.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from msgspec.structs import replace

from common.compose.service_names import compose_service_key
from common.model import EPOCH, RegistryManifest, Service, ServiceSpec
from common.model.registry import MAX_BUILDS_PER_IMAGE, BaseImage, BuildBases, repository_object_id
from common.one_off import ONE_OFF_LABEL
from common.text.image_reference import ImageReference, parse_reference
from manager.stacks.plans.plan import ServiceBases
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.services.moved_tags import find_last_image_change
from manager.state.volumes.data_images import has_service_data
from manager.store.base import StoreView


def with_build_bases(manifest: RegistryManifest, record: BuildBases) -> RegistryManifest:
    others = [each for each in manifest.bases if (each.stack, each.tag) != (record.stack, record.tag)]
    return replace(manifest, bases=[*others, record][-MAX_BUILDS_PER_IMAGE:])


def describe_service_bases(view: StoreView, prepared: PreparedDeployment) -> dict[str, ServiceBases]:
    """Return what the next build of each service has to know, including the deployed services outside a partial deploy."""
    deployed = _find_deployed_specs(view, prepared.name)
    described = {}
    for key, spec in (deployed | prepared.services).items():
        released_at = find_last_image_change(view, prepared.name, key)
        record = None
        if key in prepared.services and key in prepared.deployment.images:
            record = _find_unreleased_build(view, prepared.name, _read_image(spec), released_at)
        if record is None and key in deployed:
            record = _find_build(view, prepared.name, _read_image(deployed[key]))

        described[key] = ServiceBases(
            has_data=has_service_data(view, spec),
            is_deployed=key in deployed,
            released_at=released_at,
            images=record.images if record else [],
        )
    return described


def warn_about_older_bases(view: StoreView, prepared: PreparedDeployment) -> Iterator[str]:
    deployed = _find_deployed_specs(view, prepared.name)
    for key, spec in prepared.services.items():
        pin = prepared.deployment.images.get(key)
        before = _find_build(view, prepared.name, _read_image(deployed[key])) if pin and key in deployed else None
        if pin is None or before is None:
            continue

        after = _find_build(view, prepared.name, _read_image(spec)._replace(digest=pin.digest))
        previous = {base.name: base for base in before.images}
        for base in after.images if after else ():
            if base.name in previous and _may_be_older(base, previous[base.name]):
                yield _describe_older_base(key, base, previous[base.name])


def _may_be_older(new: BaseImage, old: BaseImage) -> bool:
    """Reproducible images all have one creation time. Then only the registry's current image is known not to be older."""
    if new.image_id == old.image_id or (new.digest and new.digest == old.digest):
        return False
    if new.created_at == old.created_at:
        return not new.is_current
    return new.created_at < old.created_at


def _describe_older_base(key: str, new: BaseImage, old: BaseImage) -> str:
    name = parse_reference(new.name).familiar_reference
    change = "an older" if new.created_at < old.created_at else "a possibly older"
    warning = f"WARNING: service {key} returns to {change} base image: {name} changes from {_identify(old)} to {_identify(new)}"
    if new.is_current:
        return f"{warning}, which its registry now has"
    if not new.digest:
        return f"{warning}, which was built or loaded on the node: update it there, and deploy again"
    return f"{warning}. To get the current one, run `shoal up --build --pull always --no-deps {key}`"


def _identify(base: BaseImage) -> str:
    digest = (base.digest or base.image_id).removeprefix("sha256:")[:12]
    return f"{digest} of {base.created_at:%Y-%m-%d}" if base.created_at > EPOCH else digest


def _find_deployed_specs(view: StoreView, stack: str) -> dict[str, ServiceSpec]:
    specs = (service.spec for service in view.find(Service, "stack", stack))
    return {compose_service_key(spec.name, spec.labels): spec for spec in specs if ONE_OFF_LABEL not in spec.labels}


def _read_image(spec: ServiceSpec) -> ImageReference:
    container = spec.task_template.container_spec
    if container is None or not container.image:
        return ImageReference("", "", "", "")
    return parse_reference(container.image).with_default_tag()


def _find_build(view: StoreView, stack: str, image: ImageReference) -> BuildBases | None:
    manifest = view.get(RegistryManifest, repository_object_id(image.path, image.digest))
    records = [record for record in manifest.bases if record.stack == stack] if manifest else []
    return records[-1] if records else None


def _find_unreleased_build(
    view: StoreView, stack: str, image: ImageReference, released_at: datetime
) -> BuildBases | None:
    """Return the tag's latest build since the release, such as that of `compose build --pull`, or the last one before `down`."""
    manifests = view.find(RegistryManifest, "repository", image.path)
    records = (record for manifest in manifests for record in manifest.bases)
    own = [each for each in records if (each.stack, each.tag) == (stack, image.tag) and each.at > released_at]
    return max(own, key=lambda record: record.at, default=None)
