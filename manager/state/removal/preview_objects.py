"""Finds the objects of a preview that is being removed, and what still needs them outside the preview.

Admission keeps a preview away from other stacks, but an admin can use a preview's image, volume, network, secret or config elsewhere.
Such an object stays, and so does the preview's record: a new preview of that name would otherwise own the object.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from common.compose.names import STACK_LABEL, is_stack_repository
from common.errors import InvalidArgument
from common.model import (
    Config,
    Network,
    Node,
    Preview,
    PreviewGroup,
    RegistryBlob,
    RegistryManifest,
    RegistryTag,
    Secret,
    Service,
    Stack,
    VolumePlacement,
)
from common.preview_data import has_stack_prefix, repository_of
from common.specs.project_mounts import mounted_images
from common.text.image_reference import parse_reference
from manager.state.previews.previews import find_preview, find_reserving_preview
from manager.state.references import (
    Reference,
    ReferenceReason,
    describe_holder,
    find_references,
    find_tag_references,
)
from manager.store.base import StoreView
from manager.store.resource_keys import UNPINNED_TAG_PREFIX, ResourceKind, revision_image_names, unpinned_tag_key

StoredResource = Network | Secret | Config
_RESOURCE_KINDS: dict[type, ResourceKind] = {Network: "network", Secret: "secret", Config: "config"}


def find_preview_services(view: StoreView, stack: str) -> list[Service]:
    labels = (label for label in view.sizes(Service, "stack") if label.lower() == stack.lower())
    return [service for label in labels for service in view.find(Service, "stack", label)]


def find_preview_resources(view: StoreView, stack: str) -> list[StoredResource]:
    resources: list[StoredResource] = [*view.all(Network), *view.all(Secret), *view.all(Config)]
    return [each for each in resources if each.spec.labels.get(STACK_LABEL, "").lower() == stack.lower()]


def find_preview_repositories(view: StoreView, stack: str) -> list[str]:
    repositories = {*view.sizes(RegistryManifest, "repository"), *view.sizes(RegistryBlob, "repository")}
    return sorted(repository for repository in repositories if is_stack_repository(repository, stack))


def find_preview_placements(view: StoreView, stack: str) -> Iterator[VolumePlacement]:
    for placement in view.all(VolumePlacement):
        name = placement.owner.service_name if placement.owner else placement.spec.name
        if has_stack_prefix(name, stack):
            yield placement


def describe_removal_blockers(view: StoreView, preview: Preview) -> list[str]:
    """Explain what keeps a preview after its services were removed, as in "volume shop-pr-42_db is needed by service shop_db"."""
    stack = preview.spec.name
    if not preview.pending_delete or find_preview_services(view, stack) or view.find(Stack, "name", stack):
        return []

    blockers = [*describe_volume_uses(view, stack)]
    for resource in find_preview_resources(view, stack):
        blockers += describe_resource_uses(view, resource)
    for repository in find_preview_repositories(view, stack):
        for manifest in view.find(RegistryManifest, "repository", repository):
            references = find_manifest_references(view, manifest)
            blockers += (_describe_use(view, f"image {repository}", reference) for reference in references)
    return [*dict.fromkeys(blockers)]


def describe_volume_uses(view: StoreView, stack: str) -> Iterator[str]:
    names = {*view.sizes(Node, "volume"), *view.sizes(VolumePlacement, "name")}
    for name in sorted(name for name in names if has_stack_prefix(name, stack)):
        for reference in find_references(view, "volume", name):
            if _names_volume(view, reference, name):
                yield _describe_use(view, f"volume {name}", reference)


def _names_volume(view: StoreView, reference: Reference, name: str) -> bool:
    """Rule out a template such as {{.Node.ID}}, which matches every name."""
    key = f"volume:{name}"
    holders = (*view.find(Service, "rollback", key), *view.find(Stack, "rollback", key))
    return reference.is_active or reference.holder in holders


def describe_resource_uses(view: StoreView, resource: StoredResource) -> Iterator[str]:
    kind = _RESOURCE_KINDS[type(resource)]
    subject = f"{kind} {resource.spec.name}"
    for reference in find_references(view, kind, resource.id):
        if reference.reason is not ReferenceReason.PREVIEWS:  # the loop below also covers networks
            yield _describe_use(view, subject, reference)

    for group in view.all(PreviewGroup):
        spec = group.spec
        listed = {"network": spec.networks, "secret": spec.secrets, "config": spec.configs}[kind]
        if resource.spec.name.lower() in map(str.lower, listed):
            yield f"{subject} is listed by preview group {spec.name}"


def _describe_use(view: StoreView, subject: str, reference: Reference) -> str:
    holder = describe_holder(view, reference)
    if reference.reason is ReferenceReason.ROLLBACK:
        return f"{subject} is needed for a rollback of {holder}"
    return f"{subject} is needed by {holder}"


def find_manifest_references(view: StoreView, manifest: RegistryManifest) -> list[Reference]:
    references = _find_digest_references(view, manifest.repository, manifest.digest)
    for tag in view.find(RegistryTag, "manifest", manifest.id):
        references += find_tag_references(view, UNPINNED_TAG_PREFIX + tag.id)
    return references


def is_image_name_kept(view: StoreView, name: str, removed_preview_id: str) -> bool:
    """Return whether a node keeps an image ID, or a name in a removed preview's repositories.

    If a newer preview has taken over the repositories, its own removal deletes their images. Without the group, any stack can
    have taken them.
    """
    if name.removeprefix("sha256:").isalnum():
        return bool(find_references(view, "image", name))

    reference = parse_reference(name)
    repository = repository_of(reference)
    stack = find_reserving_preview(view, repository)
    if not stack:
        return True
    owner = find_preview(view, stack)
    if owner and owner.id != removed_preview_id:
        return True
    if reference.digest:
        return bool(_find_digest_references(view, repository, reference.digest))
    return bool(find_tag_references(view, unpinned_tag_key(name)))


def _find_digest_references(view: StoreView, repository: str, digest: str) -> list[Reference]:
    """Return the users of a digest in this repository. Other stacks often build the same image into their own."""
    references = find_references(view, "image", f"@{digest}")
    stacks = view.find(Stack, "rollback", f"image:@{digest}")  # also those that are represented by a service
    references += (Reference(stack, ReferenceReason.ROLLBACK) for stack in stacks)

    by_stack: dict[str, Reference] = {}
    for reference in references:
        if repository in _iter_repositories(reference.holder):
            by_stack.setdefault(reference.stack or reference.holder.id, reference)
    return [*by_stack.values()]


def _iter_repositories(holder: object) -> Iterator[str]:
    for name in _iter_image_names(holder):
        with suppress(InvalidArgument):
            yield repository_of(parse_reference(name))


def _iter_image_names(holder: object) -> Iterator[str]:
    if isinstance(holder, Stack):
        for revision in holder.revisions:
            yield from revision_image_names(revision)
    elif isinstance(holder, Service):
        templates = [spec.task_template for spec in (holder.spec, holder.previous_spec) if spec]
        for template in (*templates, *holder.past_templates.values()):
            if container := template.container_spec:
                yield container.image
                yield from mounted_images(container.mounts)
