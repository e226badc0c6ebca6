"""Records the images that have run on a stack's volumes and host paths, in the order in which they first started.

An absent service gets the latest image of its tag that has run on any of its data, whichever service ran it there, so that the data
never returns to an earlier one (manager/stacks/deploys/moved_tags.py).

A deploy stores the record in the stack, because a write to the stack's variables would trigger a GitOps deploy. `down` and `rm` store
it with the variables, which outlast the stack. The copy with the higher generation is the current one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.errors import InvalidArgument
from common.model import ContainerSpec, Service, ServiceSpec, Stack, StackVariables
from common.model.shared import Mount
from common.model.stack import DataWriter, DataWriters
from common.specs.bind_mounts import writable_host_paths
from common.specs.project_mounts import is_unpinned_project_file
from common.specs.volume_placement import has_volume_affinity
from common.text.image_reference import ImageReference, parse_reference
from manager.stacks.revisions import find_stack
from manager.stacks.services.renames import stack_services_by_id
from manager.stacks.variables.variable_scope import find_variables_record
from manager.state.volumes.data_images import list_placement_images
from manager.store.base import Change, PutObject, StoreView

MAX_FORMER_WRITERS = 1000  # per stack
MAX_UNUSED_IMAGES = 20


def find_data_writers(view: StoreView, stack: str) -> DataWriters:
    """Return the record, including the changes to services since it was stored."""
    running = _list_writers(stack_services_by_id(view, stack).values())
    return _with_running(_find_stored_record(view, stack), running)


def _find_stored_record(view: StoreView, stack: str) -> DataWriters:
    holders = (find_stack(view, stack), find_variables_record(view, stack))
    copies = (holder.data_writers for holder in holders if holder)
    return max(copies, key=lambda each: each.generation, default=DataWriters())


def find_latest_image(view: StoreView, record: DataWriters, spec: ServiceSpec, tag: ImageReference) -> str:
    """Return the image of `tag` with which the absent service `spec` would return to its data, or "" if the record cannot tell.

    A volume's placement has no order, but it also reflects the volume's deletion, a restore, and an upgrade by another stack.
    """
    writers = [each for each in record.writers if each.image.startswith(f"{tag}@")]
    sources = _list_sources(spec)
    for mount in _list_volume_mounts(spec):
        if not has_volume_affinity(spec.mode, mount):
            continue
        references = (parse_reference(each).with_default_tag() for each in list_placement_images(view, mount.source))
        placed = {str(each) for each in references if each._replace(digest="") == tag}
        if placed - {each.image for each in writers if each.source == mount.source}:
            return ""
        if not placed:
            sources.discard(mount.source)

    return next((each.image for each in reversed(writers) if each.source in sources), "")


def record_deployed_writers(view: StoreView, planned: StoreView, stack: Stack) -> Stack:
    services = stack_services_by_id(planned, stack.spec.name)
    record = _with_running(find_data_writers(view, stack.spec.name), _list_writers(services.values()))
    return replace(stack, data_writers=record)


def record_direct_update(view: StoreView, service: Service) -> list[Change]:
    """Record the service's image before `service rm` removes it, if no deploy has seen that image."""
    stack = find_stack(view, service.spec.labels.get(STACK_LABEL, ""))
    if stack is None:
        return []
    recorded = _find_stored_record(view, stack.spec.name).writers
    if all(each in recorded for each in _describe_writers(service)):
        return []
    return [PutObject(replace(stack, data_writers=find_data_writers(view, stack.spec.name)))]


def record_removed_writers(
    view: StoreView, variables: StackVariables, removed: Collection[str], *, forgets: bool
) -> StackVariables:
    """`removed` has full service names. With `forgets`, the record is deleted if no service stays."""
    services = stack_services_by_id(view, variables.spec.name).values()
    staying = [service for service in services if service.spec.name not in removed]
    if forgets and not staying:
        return replace(variables, data_writers=DataWriters())

    before = find_data_writers(view, variables.spec.name)
    after = _with_running(before, _list_writers(staying))
    if staying and after == before:
        return variables
    return replace(variables, data_writers=after)


def read_image(spec: ServiceSpec) -> ImageReference | None:
    """Return None if the reference is invalid."""
    try:
        return parse_reference((spec.task_template.container_spec or ContainerSpec()).image).with_default_tag()
    except InvalidArgument:
        return None


def _with_running(record: DataWriters, running: Sequence[DataWriter]) -> DataWriters:
    """Add the writers that have started, and mark those that have stopped.

    A stopped writer is dropped if its service has changed to another image of the repository, as in a rollback. It is also dropped
    once its image runs on its data again, or an image of its repository that is new to that data.
    """
    in_use = {(each.source, each.image) for each in running}
    known = {(each.source, each.image) for each in record.writers}
    replaced = {(source, _repository(image)) for source, image in in_use - known}
    updated = {(each.source, _repository(each.image), each.service_id) for each in running}

    stopped = []
    for each in record.writers:
        use = (each.source, _repository(each.image))
        if not ((each.source, each.image) in in_use or use in replaced or (*use, each.service_id) in updated):
            stopped.append(replace(each, service_id=""))

    images = dict.fromkeys((*record.images, *(each.image for each in running)))
    ranks = {image: rank for rank, image in enumerate(images)}
    ordered = sorted({*stopped, *running}, key=lambda each: (ranks[each.image], each.source, each.service_id))
    writers = _without_oldest(ordered)
    if writers == record.writers:
        return record
    return DataWriters(generation=record.generation + 1, writers=writers, images=_trim_images(images, writers))


def _without_oldest(writers: Sequence[DataWriter]) -> list[DataWriter]:
    stopped = [index for index, each in enumerate(writers) if not each.service_id]
    dropped = {*stopped[:-MAX_FORMER_WRITERS]}
    return [each for index, each in enumerate(writers) if index not in dropped]


def _trim_images(images: Collection[str], writers: Iterable[DataWriter]) -> list[str]:
    used = {each.image for each in writers}
    unused = [image for image in images if image not in used]
    dropped = {*unused[:-MAX_UNUSED_IMAGES]}
    return [image for image in images if image not in dropped]


def _repository(image: str) -> str:
    return parse_reference(image).name


def _list_writers(services: Iterable[Service]) -> list[DataWriter]:
    ordered = sorted(services, key=lambda service: service.spec.name)
    return [writer for service in ordered for writer in _describe_writers(service)]


def _describe_writers(service: Service) -> Iterator[DataWriter]:
    sources = _list_sources(service.spec)
    if sources and (image := read_image(service.spec)):
        for source in sorted(sources):
            yield DataWriter(source=source, image=str(image), service_id=service.id)


def _list_sources(spec: ServiceSpec) -> set[str]:
    return {*(mount.source for mount in _list_volume_mounts(spec)), *writable_host_paths(spec.task_template).values()}


def _list_volume_mounts(spec: ServiceSpec) -> Iterator[Mount]:
    for mount in (spec.task_template.container_spec or ContainerSpec()).mounts:
        if mount.type == "volume" and not (mount.anonymous or mount.read_only or is_unpinned_project_file(mount)):
            yield mount
