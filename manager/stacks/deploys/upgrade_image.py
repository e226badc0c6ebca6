"""Gives one service a newer digest of its image, and changes nothing else.

The service keeps its live spec, so direct changes stay, and stored variables that were not applied remain so. In a stack, the upgrade
is a revision, which `shoal rollback` undoes and later deploys start from.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from common.compose.service_names import compose_service_key
from common.errors import Conflict, NotFound
from common.model import ContainerSpec, Deployment, PinnedImage, RegistryManifest, Service, ServiceSpec, Stack
from common.model.image_updates import ImageUpdate
from common.model.registry import repository_object_id
from common.model.service import Placement
from common.protocol.tag_lookup_api import TagLookupResult
from common.text.image_reference import ImageReference, parse_reference
from manager.stacks.deploys.mounted_files import with_service_files
from manager.stacks.deploys.no_start import without_ending_holds
from manager.stacks.deploys.partial_deploy import find_running_deployments, merge_deployments
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.history.serving import find_running_source
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.service_files import list_file_versions, select_exceptions
from manager.stacks.services.base_images import with_build_bases
from manager.stacks.volumes.detached_volumes import find_undeclared_data
from manager.state.images import pull_credentials
from manager.state.images.outdated_images import (
    explain_exemption,
    find_build_bases,
    find_image_keeper,
    read_service_image,
)
from manager.state.lookup import stack_name_of
from manager.state.progress_lookup import find_running_revision, find_service_stack
from manager.state.services.dependencies import find_stopped_dependency
from manager.state.vault import Vault
from manager.store.base import Change, PutObject, StoreView
from manager.validation.admission import admit_service_update


def check_upgradable(view: StoreView, service: Service) -> None:
    """Raise Conflict if the service cannot get a newer image now, or if that would change more than its image."""
    name = service.spec.name
    reason = explain_exemption(view, service)
    if not reason and (keeper := find_image_keeper(view, service)):
        reason = f"it shares its image with {keeper.spec.name}, which has data: upgrade that service first"
    if not reason and service.canary_state:
        reason = f"its last update has not finished: approve it, or run `shoal service rollback {name}`"
    if not reason and (stopped := find_stopped_dependency(view, service)):
        reason = f"it depends on {stopped.spec.name}, which is stopped: run `shoal start {stopped.spec.name}`"
    if reason:
        raise Conflict(f"cannot upgrade service {name}, because {reason}", ("service", service.id))


def check_data_stays_attached(view: StoreView, service: Service, image_paths: Sequence[str]) -> None:
    """Raise Conflict if the new image has moved a VOLUME, as PostgreSQL 18 did, so that the service would start empty."""
    if volume := next(find_undeclared_data(view, service, image_paths), None):
        raise Conflict(
            f"cannot upgrade service {service.spec.name}, because that would detach the data in {volume.report.path}, "
            "which the new image does not declare as a VOLUME: migrate the data as the image's documentation describes, "
            "or deploy a tag of the release that it runs",
            ("service", service.id),
        )


def record_same_image(service: Service, result: TagLookupResult) -> Service:
    """Clear the notice of a tag whose current digest has the image that the service already runs."""
    image = read_service_image(service)
    latest = result.image.digest
    name = str(image._replace(digest=""))
    update = ImageUpdate(name=name, digest=image.digest, latest_digest=latest, is_same_image=True)
    return replace(service, image_updates=[] if latest == image.digest else [update])


def record_same_build(view: StoreView, service: Service) -> Service:
    """Clear the notices of the bases that a rebuild has found current. Raises Conflict if it could not get one."""
    build = find_build_bases(view, stack_name_of(service), read_service_image(service))
    moved = {(update.name, update.digest) for update in service.image_updates}
    for base in build.images if build else ():
        if (base.name, base.digest) in moved and not base.is_current:
            name = parse_reference(base.name).familiar_reference
            raise Conflict(
                f"the build of service {service.spec.name} used the node's old copy of {name}: "
                f"try again when its registry responds, or run `shoal pull {name}` first"
            )
    return replace(service, image_updates=[])


def pin_rebuilt_image(view: StoreView, service: Service, digest: str) -> PinnedImage:
    """Raise NotFound unless the stack has built this digest in the service's repository."""
    image = read_service_image(service)._replace(digest=digest)
    if find_build_bases(view, stack_name_of(service), image) is None:
        raise NotFound(f"the stack of service {service.spec.name} has not built {image}: run the upgrade again")
    return PinnedImage(digest=digest, platforms=(service.spec.task_template.placement or Placement()).platforms)


def adopt_rebuilt_bases(view: StoreView, service: Service, digest: str) -> Sequence[Change]:
    """Record a rebuild's bases under the service's tag, so that later builds keep them. Those of an abandoned upgrade do not count."""
    image = read_service_image(service)._replace(digest=digest)
    manifest = view.get(RegistryManifest, repository_object_id(image.path, digest))
    record = find_build_bases(view, stack_name_of(service), image)
    if manifest is None or record is None:
        return []
    return [PutObject(with_build_bases(manifest, replace(record, tag=image.tag)))]


def plan_upgrade(view: StoreView, service: Service, pin: PinnedImage, vault: Vault, author: str) -> Sequence[Change]:
    """Return the changes that deploy the image. Raises ShoalError."""
    spec = _with_image(service, pin)
    stack = find_service_stack(view, service)
    if stack and _is_deployed_image(stack, service):
        return _plan_revision(view, stack, spec, pin, vault, author)

    credentials, previous = pull_credentials.credentials_after_update(vault, service)
    updated = admit_service_update(view, service, spec)
    return [PutObject(replace(updated, credentials=credentials, previous_credentials=previous))]


def _with_image(service: Service, pin: PinnedImage) -> ServiceSpec:
    template = service.spec.task_template
    container = template.container_spec or ContainerSpec()
    container = replace(container, image=f"{container.image.partition('@')[0]}@{pin.digest}")
    placement = template.placement
    if placement and placement.platforms and pin.platforms:
        placement = replace(placement, platforms=pin.platforms)
    return replace(service.spec, task_template=replace(template, container_spec=container, placement=placement))


def _is_deployed_image(stack: Stack, service: Service) -> bool:
    """Return whether the stack's files name the service's tag, which another client can have replaced."""
    key = compose_service_key(service.spec.name, service.spec.labels)
    if key not in stack.current_revision.project.get("services", {}):
        return False
    declared = find_running_revision(stack, service).project["services"].get(key, {}).get("image")
    return bool(declared) and _parse_tag(str(declared)) == read_service_image(service)._replace(digest="")


def _parse_tag(image: str) -> ImageReference:
    return parse_reference(image).with_default_tag()


def _plan_revision(
    view: StoreView, stack: Stack, spec: ServiceSpec, pin: PinnedImage, vault: Vault, author: str
) -> Sequence[Change]:
    key = compose_service_key(spec.name, spec.labels)
    running = next(each for each in find_running_deployments(view, stack, [key], vault) if key in each.only)
    deployment = Deployment(project={"services": {}}, author=author, keep_networks=True, origin=stack.origin)
    deployment = merge_deployments(deployment, [running])
    deployment = replace(deployment, only=[key], images={key: pin}, source=find_running_source(view, stack, [key]))

    prepared = prepare_deployment(stack.spec.name, deployment)
    prepared = with_service_files(prepared, select_exceptions(deployment, list_file_versions(running, [key])))
    planned = plan_deploy(view, prepared, vault, note=f"upgrade of {key}", keeps_release=True, live_specs={key: spec})
    return without_ending_holds(view, planned).changes
