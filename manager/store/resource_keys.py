"""Lists the resources that a service spec or a stack revision names, as the keys under which the store indexes them.

manager/state/references.py looks these keys up. The store computes them for data of any release, so nothing here raises an error.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any, Literal

from common.compose.errors import ComposeError
from common.compose.names import StackContext, is_external_resource
from common.errors import InvalidArgument
from common.model import Revision, ServiceSpec, TaskSpec
from common.project_paths import FILES_IMAGE_LABEL
from common.specs.project_mounts import mounted_image
from common.text.image_reference import parse_reference
from common.web.service_routes import acme_hostnames, explicit_web_routes, route_secret_and_config_ids

ResourceKind = Literal["volume", "image", "secret", "config", "network", "certificate"]
TEMPLATED_VOLUME_KEY = "volume:{{"  # stands for every volume name that contains a template
IMAGE_DIGEST_PREFIX = "image:@"
UNPINNED_TAG_PREFIX = "unpinned tag:"
_SECTION_KINDS: Mapping[str, ResourceKind] = {
    "volumes": "volume",
    "networks": "network",
    "secrets": "secret",
    "configs": "config",
}


def resource_key(kind: ResourceKind, name: str) -> str:
    """Return the index key of a resource. An image is identified by its digest if `name` has one, and otherwise by its tag."""
    if kind == "image" and "@" in name:
        return IMAGE_DIGEST_PREFIX + name.partition("@")[2]
    if kind == "image":
        with suppress(InvalidArgument):
            name = str(parse_reference(name).with_default_tag())
    return f"{kind}:{name}"


def unpinned_tag_key(image: str) -> str:
    """Return the index key of an image that is named without a digest.

    The key ends with REPOSITORY:TAG and omits the registry, because the cluster's has addresses that managers do not know.
    """
    with suppress(InvalidArgument):
        reference = parse_reference(image).with_default_tag()
        image = f"{reference.path}:{reference.tag}"
    return UNPINNED_TAG_PREFIX + image


def spec_resource_keys(spec: ServiceSpec) -> Iterator[str]:
    """Yield the keys of everything that a service needs to run this spec. Networks, secrets and configs are keyed by ID."""
    yield from template_resource_keys(spec.task_template)
    yield from (resource_key("network", network.target) for network in spec.networks)
    for id in route_secret_and_config_ids(spec):  # IDs are unique across kinds
        yield from (resource_key("secret", id), resource_key("config", id))
    yield from (resource_key("certificate", name) for name in acme_hostnames(explicit_web_routes(spec)))


def template_resource_keys(template: TaskSpec) -> Iterator[str]:
    yield from (resource_key("network", network.target) for network in template.networks)
    if (container := template.container_spec) is None:
        return
    yield from _image_keys(container.image)
    yield from (resource_key("secret", secret.secret_id) for secret in container.secrets)
    yield from (resource_key("config", config.config_id) for config in container.configs)
    for mount in container.mounts:
        if image := mounted_image(mount):
            yield from _image_keys(image)
        if mount.type == "volume" and mount.source:
            yield _volume_key(mount.source)


def revision_resource_keys(stack: str, revision: Revision) -> Iterator[str]:
    """Yield the keys of what a rollback to the revision cannot recreate: images, volumes, certificates and external objects, by name."""
    yield from revision_image_keys(revision)
    yield from (resource_key("certificate", name) for name in revision.hostnames)
    for section, kind in _SECTION_KINDS.items():
        for name in _declared_names(stack, revision, section, external_only=kind != "volume"):
            yield _volume_key(name) if kind == "volume" else resource_key(kind, name.lower())


def revision_image_keys(revision: Revision) -> Iterator[str]:
    yield from (resource_key("image", f"@{image.digest}") for image in revision.images.values() if image.digest)
    for name, service in revision.project.get("services", {}).items():
        is_pinned = name in revision.images and bool(revision.images[name].digest)
        yield from _image_keys(str(service.get("image") or ""), is_pinned)
        for image in _declared_mount_images(service):
            yield from _image_keys(image)


def revision_image_names(revision: Revision) -> Iterator[str]:
    for service in revision.project.get("services", {}).values():
        yield str(service.get("image") or "")
        yield from _declared_mount_images(service)


def _declared_mount_images(service: dict[str, Any]) -> Iterator[str]:
    for volume in service.get("volumes") or ():
        if isinstance(volume, dict) and (image := _declared_mount_image(volume)):
            yield image


def _declared_mount_image(mount: dict[str, Any]) -> str:
    if mount.get("type") == "image":
        return str(mount.get("source") or "")
    options = mount.get("volume")
    labels = options.get("labels") if isinstance(options, dict) else None
    return str(labels.get(FILES_IMAGE_LABEL, "")) if isinstance(labels, dict) else ""


def revision_volume_names(stack: str, revision: Revision) -> Iterator[str]:
    """Yield the names of the volumes that the revision declares. They may contain templates."""
    return _declared_names(stack, revision, "volumes", external_only=False)


def _declared_names(stack: str, revision: Revision, section: str, *, external_only: bool) -> Iterator[str]:
    entries: Mapping[str, dict[str, Any]] = revision.project.get(section, {})
    names = StackContext(stack, {section: entries})
    for key, entry in entries.items():
        with suppress(ComposeError):
            if not external_only or is_external_resource(entry, ""):
                yield names.resolve_name(section, key, "")


def _volume_key(source: str) -> str:
    return TEMPLATED_VOLUME_KEY if "{{" in source else resource_key("volume", source)


@lru_cache(maxsize=10_000)  # every deploy indexes the images of all revisions again
def _image_keys(image: str, is_pinned: bool = False) -> tuple[str, ...]:
    """Return the keys of the image's digest and tag, if present. `is_pinned` means that its digest is recorded elsewhere."""
    name, _, digest = image.partition("@")
    has_tag = not digest or ":" in name.rpartition("/")[2]
    keys = tuple(resource_key("image", text) for text in (digest and image, has_tag and name) if text)
    return keys if digest or is_pinned or not name else (*keys, unpinned_tag_key(name))
