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
from manager.stacks.revisions import find_last_image_change
from manager.state.images.outdated_images import find_build_bases
from manager.state.volumes.data_images import has_service_data, may_have_stored_data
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
            record = _find_unreleased_build(view, prepared.name, read_spec_image(spec), released_at)
        if record is None and key in deployed:
            record = find_build_bases(view, prepared.name, read_spec_image(deployed[key]))

        described[key] = ServiceBases(
            has_data=has_service_data(view, spec),
            may_have_run=key in deployed or may_have_stored_data(view, spec),
            released_at=max(released_at, record.at) if record else released_at,  # `down` deletes the revisions
            images=record.images if record else [],
        )
    return described


def warn_about_older_bases(view: StoreView, prepared: PreparedDeployment) -> Iterator[str]:
    deployed = _find_deployed_specs(view, prepared.name)
    for key, spec in prepared.services.items():
        pin = prepared.deployment.images.get(key)
        if pin is None or key not in deployed:
            continue
        new_image = read_spec_image(spec)._replace(digest=pin.digest)
        after = find_build_bases(view, prepared.name, new_image)
        if after is None:
            continue

        old_image = read_spec_image(deployed[key])
        before = find_build_bases(view, prepared.name, old_image)
        if before and before.images:
            yield from _compare_records(key, before, after)
            continue
        for base in _find_added_bases(view, old_image, new_image, after):
            if not base.is_current or has_service_data(view, spec):
                yield _describe_unrecorded_change(key, base)


def _compare_records(key: str, before: BuildBases, after: BuildBases) -> Iterator[str]:
    previous = {base.name: base for base in before.images}
    for base in after.images:
        if base.name in previous and _may_be_older(base, previous[base.name]):
            yield _describe_older_base(key, base, previous[base.name])


def _find_added_bases(view: StoreView, old: ImageReference, new: ImageReference, build: BuildBases) -> list[BaseImage]:
    """Return the bases whose layers only the new image has. This needs no record of the old one, which 0.7.0 may have built."""
    old_manifest = _find_manifest(view, old)
    new_manifest = _find_manifest(view, new)
    if old_manifest is None or new_manifest is None:
        return []
    added = set(new_manifest.blobs) - set(old_manifest.blobs)
    return [base for base in build.images if base.top_layer in added]


def _describe_unrecorded_change(key: str, base: BaseImage) -> str:
    name = parse_reference(base.name).familiar_reference
    return (
        f"WARNING: service {key} gets another base image, {name} {_identify(base)}, which may be older or newer: "
        "the base of its deployed image was not recorded. To choose one, pin it by digest in the Dockerfile"
    )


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
    return (
        f"{warning}. To get the current one, run `shoal up --build --pull always --no-deps {key}`. "
        "If you have pulled that tag on the node, pull it again too"
    )


def _identify(base: BaseImage) -> str:
    digest = (base.digest or base.image_id).removeprefix("sha256:")[:12]
    return f"{digest} of {base.created_at:%Y-%m-%d}" if base.created_at > EPOCH else digest


def _find_deployed_specs(view: StoreView, stack: str) -> dict[str, ServiceSpec]:
    specs = (service.spec for service in view.find(Service, "stack", stack))
    return {compose_service_key(spec.name, spec.labels): spec for spec in specs if ONE_OFF_LABEL not in spec.labels}


def read_spec_image(spec: ServiceSpec) -> ImageReference:
    container = spec.task_template.container_spec
    if container is None or not container.image:
        return ImageReference("", "", "", "")
    return parse_reference(container.image).with_default_tag()


def _find_manifest(view: StoreView, image: ImageReference) -> RegistryManifest | None:
    return view.get(RegistryManifest, repository_object_id(image.path, image.digest))


def _find_unreleased_build(
    view: StoreView, stack: str, image: ImageReference, released_at: datetime
) -> BuildBases | None:
    """Return the tag's latest build since the release, such as that of `compose build --pull`, or the last one before `down`."""
    manifests = view.find(RegistryManifest, "repository", image.path)
    records = (record for manifest in manifests for record in manifest.bases)
    own = [each for each in records if (each.stack, each.tag) == (stack, image.tag) and each.at > released_at]
    return max(own, key=lambda record: record.at, default=None)
