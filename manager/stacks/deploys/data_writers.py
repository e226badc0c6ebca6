"""Records the images that have run on a stack's volumes and host paths, in the order in which they started.

A service that returns to its data keeps its own image, unless another one has replaced it there. A service that is new to the data
keeps the latest writer's (manager/stacks/deploys/moved_tags.py).

A deploy stores the record in the stack, because a write to the stack's variables would trigger a GitOps deploy. `down` and `rm` store
it with the variables, which outlast the stack. The copy with the higher generation is the current one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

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
from manager.store.base import StoreView

MAX_FORMER_WRITERS = 200  # per stack


def find_data_writers(view: StoreView, stack: str) -> DataWriters:
    """Return the record, including the changes to services since it was stored."""
    holders = (find_stack(view, stack), find_variables_record(view, stack))
    copies = (holder.data_writers for holder in holders if holder)
    record = max(copies, key=lambda each: each.generation, default=DataWriters())

    services = stack_services_by_id(view, stack)
    running = _list_writers(services.values())
    removed = (each for each in record.writers if each.service_id and each.service_id not in services)

    # `service rm` records nothing, and a direct update may have preceded it. Only a running writer still tells the digest.
    in_use = {(each.source, _tag_of(each)) for each in running}
    unknown = [
        replace(each, image=_tag_of(each), service_id="")
        for each in removed
        if (each.source, _tag_of(each)) not in in_use
    ]
    return _with_running(record, [*running, *unknown])


def list_latest_images(view: StoreView, record: DataWriters, spec: ServiceSpec) -> list[str]:
    """Return the image of each tag with which the absent service `spec` would return to its data, if its digest is known."""
    placed = {mount.source for mount in _list_volume_mounts(spec) if has_volume_affinity(spec.mode, mount)}
    sources = _list_sources(spec) - {source for source in placed if not _is_record_current(view, record, source)}
    writers = [each for each in record.writers if each.source in sources]
    own = [each for each in writers if each.service_name == spec.name]

    by_tag = {_tag_of(each): each.image for each in (*writers, *own)}
    return [image for tag, image in by_tag.items() if image != tag]


def _is_record_current(view: StoreView, record: DataWriters, source: str) -> bool:
    """The volume's placement also reflects its deletion, a restore and other stacks, but has neither an order nor service names."""
    images = {str(parse_reference(image).with_default_tag()) for image in list_placement_images(view, source)}
    return bool(images) and images <= {each.image for each in record.writers if each.source == source}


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


def _tag_of(writer: DataWriter) -> str:
    return writer.image.partition("@")[0]


def _list_writers(services: Iterable[Service]) -> list[DataWriter]:
    ordered = sorted(services, key=lambda service: service.spec.name)
    return [writer for service in ordered for writer in _describe_writers(service)]


def _describe_writers(service: Service) -> Iterator[DataWriter]:
    sources = _list_sources(service.spec)
    if sources and (image := read_image(service.spec)):
        for source in sorted(sources):
            yield DataWriter(source=source, image=str(image), service_name=service.spec.name, service_id=service.id)


def _list_sources(spec: ServiceSpec) -> set[str]:
    return {*(mount.source for mount in _list_volume_mounts(spec)), *writable_host_paths(spec.task_template).values()}


def _list_volume_mounts(spec: ServiceSpec) -> Iterator[Mount]:
    for mount in (spec.task_template.container_spec or ContainerSpec()).mounts:
        if mount.type == "volume" and not (mount.anonymous or mount.read_only or is_unpinned_project_file(mount)):
            yield mount
