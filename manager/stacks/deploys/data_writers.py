"""Records the images that have run on a stack's data that has no placement to record them, such as an external or NFS volume.

The record lists the writers of each volume and host path in the order in which they started. A service that is new to the data keeps
the latest one's image (manager/stacks/deploys/moved_tags.py).

A deploy stores the record in the stack, because a write to the stack's variables would trigger a GitOps deploy. `down` and `rm` store
it with the variables, which outlast the stack. The copy with the higher generation is the current one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model import ContainerSpec, Service, ServiceSpec, Stack, StackVariables
from common.model.stack import DataWriter, DataWriters
from common.specs.bind_mounts import writable_host_paths
from common.specs.project_mounts import is_unpinned_project_file
from common.specs.volume_placement import has_volume_affinity
from common.text.image_reference import ImageReference, parse_reference
from manager.stacks.revisions import find_stack
from manager.stacks.services.renames import stack_services_by_id
from manager.stacks.variables.variable_scope import find_variables_record
from manager.store.base import StoreView

MAX_FORMER_WRITERS = 200  # per stack


def find_data_writers(view: StoreView, stack: str) -> DataWriters:
    """Return the record, including the changes to services since it was stored."""
    holders = (find_stack(view, stack), find_variables_record(view, stack))
    copies = (holder.data_writers for holder in holders if holder)
    record = max(copies, key=lambda each: each.generation, default=DataWriters())

    services = stack_services_by_id(view, stack)
    # `service rm` records nothing, and a direct update may have preceded it.
    unknown = [_without_digest(each) for each in record.writers if each.service_id and each.service_id not in services]
    return _with_running(record, [*_list_writers(services.values()), *unknown])


def list_latest_images(record: DataWriters, spec: ServiceSpec) -> list[str]:
    """Return the image of each tag that last started on the data of `spec`, if its digest is known."""
    sources = _list_unplaced_sources(spec)
    images = (parse_reference(each.image) for each in record.writers if each.source in sources)
    by_tag = {image._replace(digest=""): image for image in images}
    return [str(image) for image in by_tag.values() if image.digest]


def record_deployed_writers(view: StoreView, planned: StoreView, stack: Stack) -> Stack:
    services = stack_services_by_id(planned, stack.spec.name)
    record = _with_running(find_data_writers(view, stack.spec.name), _list_writers(services.values()))
    return replace(stack, data_writers=record)


def record_removed_writers(
    view: StoreView, variables: StackVariables, removed: Collection[str], *, forgets: bool
) -> StackVariables:
    """`removed` has full service names. With `forgets`, their images are not recorded, and none are if no service stays."""
    services = stack_services_by_id(view, variables.spec.name).values()
    staying = [service for service in services if service.spec.name not in removed]
    if forgets:
        return variables if staying else replace(variables, data_writers=DataWriters())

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
    """Append the writers that have started, and mark those that have stopped.

    A stopped writer is dropped once its image starts on its data again, or an image of its repository that is new to that data.
    """
    recorded = {*record.writers}
    started = [each for each in running if each not in recorded]
    known = {(each.source, each.image) for each in recorded}
    restarted = {(each.source, each.image) for each in started}
    replaced = {(source, parse_reference(image).name) for source, image in restarted - known}

    writers = []
    current = {*running}
    for each in record.writers:
        is_replaced = (each.source, parse_reference(each.image).name) in replaced
        if each in current:
            writers.append(each)
        elif not is_replaced and (each.source, each.image) not in restarted:
            writers.append(replace(each, service_id=""))

    writers = _without_oldest([*writers, *started])
    if writers == record.writers:
        return record
    return DataWriters(generation=record.generation + 1, writers=writers)


def _without_oldest(writers: Sequence[DataWriter]) -> list[DataWriter]:
    stopped = [index for index, each in enumerate(writers) if not each.service_id]
    dropped = {*stopped[:-MAX_FORMER_WRITERS]}
    return [each for index, each in enumerate(writers) if index not in dropped]


def _without_digest(writer: DataWriter) -> DataWriter:
    return DataWriter(source=writer.source, image=writer.image.partition("@")[0])


def _list_writers(services: Iterable[Service]) -> list[DataWriter]:
    ordered = sorted(services, key=lambda service: service.spec.name)
    return [writer for service in ordered for writer in _describe_writers(service)]


def _describe_writers(service: Service) -> Iterator[DataWriter]:
    sources = _list_unplaced_sources(service.spec)
    if sources and (image := read_image(service.spec)):
        for source in sorted(sources):
            yield DataWriter(source=source, image=str(image), service_id=service.id)


def _list_unplaced_sources(spec: ServiceSpec) -> set[str]:
    sources = {}
    for mount in (spec.task_template.container_spec or ContainerSpec()).mounts:
        if mount.type != "volume" or mount.anonymous or mount.read_only or is_unpinned_project_file(mount):
            continue
        if not has_volume_affinity(spec.mode, mount):
            sources[mount.target] = mount.source
    sources |= writable_host_paths(spec.task_template)
    return {*sources.values()}
