"""Records the images for which an outside registry has accepted a service's credentials (`Service.accepted_images`).

The record lets the service's tasks and standby nodes fetch the image from other nodes, whatever the registry responds later. It ends
when no stored task template of the service has the image. Only nodes write it, so naming a digest in a spec grants nothing.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from msgspec.structs import replace

from common.errors import Forbidden, InvalidArgument
from common.model import Service, Task, TaskSpec
from common.protocol.registry_api import AcceptedDigest, PutAcceptedImage, TaskImageRequest
from common.specs.project_mounts import mounted_images
from common.text.image_reference import ImageReference, parse_reference
from manager.scheduling.scheduler.standby_nodes import select_standby_nodes
from manager.state.images.image_waits import find_tasks_awaiting_node
from manager.state.images.standby import find_standby_services, standby_group
from manager.state.tasks.specs import task_spec
from manager.store.base import Change, PutObject, StoreView


def find_accepted_digest(view: StoreView, request: TaskImageRequest) -> AcceptedDigest:
    service, reference = _authorize_request(view, request)
    if not reference.digest:
        return AcceptedDigest(digest=service.accepted_images.get(str(reference), ""))

    accepted = {(parse_reference(name).name, digest) for name, digest in service.accepted_images.items()}
    return AcceptedDigest(digest=reference.digest if (reference.name, reference.digest) in accepted else "")


def put_accepted_image(view: StoreView, request: PutAcceptedImage) -> tuple[Sequence[Change], None]:
    service, reference = _authorize_request(view, request)
    digest = parse_reference(f"{reference.name}@{request.digest}").digest
    if reference.digest not in ("", digest):
        raise InvalidArgument(f"image {request.image} cannot have the digest {digest}")

    names = _service_image_names(service)
    accepted = {name: each for name, each in service.accepted_images.items() if name in names}
    accepted[str(reference)] = digest
    if accepted == service.accepted_images:
        return [], None
    return [PutObject(replace(service, accepted_images=accepted))], None


def _authorize_request(view: StoreView, request: TaskImageRequest) -> tuple[Service, ImageReference]:
    """Return the service and the image. Raises Forbidden unless the node's task or standby task uses that image."""
    reference = parse_reference(request.image).with_default_tag()
    task = view.get(Task, request.task_id)
    if task is not None and task.node_id == request.node_id and not task.status.state.terminal:
        service = view.get(Service, task.service_id)
        if service is not None and str(reference) in _image_names(task_spec(view, task)):
            return service, reference

    service = view.get(Service, request.task_id)  # a standby task has the ID of its service
    if service and str(reference) in _service_image_names(service) and _stands_by(view, request.node_id, service):
        return service, reference
    raise Forbidden(f"node {request.node_id} has no task {request.task_id} with the image {request.image}")


def _stands_by(view: StoreView, node_id: str, service: Service) -> bool:
    if any(task.service_id == service.id for task in find_tasks_awaiting_node(view, node_id)):
        return True

    def is_selected(other: Service) -> bool:
        return other.id == service.id and node_id in select_standby_nodes(view, service)

    services = find_standby_services(view, standby_group(service), node_id, is_selected)
    return any(other.id == service.id for other in services)


def _service_image_names(service: Service) -> set[str]:
    templates = [service.spec.task_template, *service.past_templates.values()]
    if service.previous_spec:
        templates.append(service.previous_spec.task_template)
    return {name for template in templates for name in _image_names(template)}


def _image_names(template: TaskSpec | None) -> Iterator[str]:
    if template and (container := template.container_spec):
        for image in (container.image, *mounted_images(container.mounts)):
            with suppress(InvalidArgument):
                yield str(parse_reference(image).with_default_tag())
