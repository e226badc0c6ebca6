"""Rejects a deploy that needs the port, the route or the data files of a service that its files do not declare, and that stays."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from functools import partial

from common.compose.errors import ComposeError
from common.model import Node, Service, ServiceSpec, Task
from common.specs.ports import claimed_ports
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.stacks.plans.plan import DeployRejected
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.selection.coverage import find_services_by_key
from manager.state.services.released_ports import has_released_ports
from manager.state.software import is_data_store, run_same_program, run_server_commands
from manager.state.tasks.slots import should_task_run
from manager.state.volumes.data_directories import find_data_directories, find_data_mounts
from manager.store.base import StoreView
from manager.store.indices import port_key
from manager.validation.web import have_conflicting_routes


def check_no_clashes(view: StoreView, prepared: PreparedDeployment, staying: Collection[str]) -> None:
    """Raise DeployRejected. A clash that is already deployed passes, because this deploy does not cause it."""
    if not staying:
        return
    deployed = find_services_by_key(view, prepared.name)
    jobs = _list_declared_jobs({**{key: service.spec for key, service in deployed.items()}, **prepared.services})
    errors = []
    for key, spec in prepared.services.items():
        for other_key in sorted(staying):
            other = deployed[other_key]
            describe = partial(_describe_clash, view, other, involves_job=key in jobs or other_key in jobs)
            clash = describe(spec)
            if clash and not (key in deployed and clash == describe(deployed[key].spec)):
                message = (
                    f"{key} {clash} of {other_key}, which stays. If {key} replaces it, "
                    f"first run `shoal service rm {other.spec.name}`"
                )
                errors.append(ComposeError(f"services.{key}", message))
    if errors:
        raise DeployRejected(errors)


def _describe_clash(view: StoreView, other: Service, spec: ServiceSpec, *, involves_job: bool) -> str:
    if have_conflicting_routes(spec, other.spec):
        return "needs a route"
    if has_released_ports(view, other):
        return ""  # on a development node, stopped services of several branches take turns
    if ports := _list_contested_ports(view, spec, other):
        return f"needs port {', '.join(ports)}"
    if not involves_job and _is_second_server(spec, other):
        return "would start a second server on the files"
    return ""


def _list_contested_ports(view: StoreView, spec: ServiceSpec, other: Service) -> list[str]:
    """Services on different nodes can publish the same port in host mode."""
    ours = _find_publish_modes(spec)
    theirs = _find_publish_modes(other.spec)
    ports = sorted(ours.keys() & theirs.keys())
    is_host_mode = all(ours[port] == theirs[port] == "host" for port in ports)
    return [] if not ports or (is_host_mode and _has_free_node(view, spec, other)) else ports


def _has_free_node(view: StoreView, spec: ServiceSpec, other: Service) -> bool:
    taken = {task.node_id for task in view.find(Task, "service", other.id) if should_task_run(task)}
    eligible = {node.id for node in view.all(Node) if node_satisfies_placement(node, spec.task_template)}
    return eligible.isdisjoint(taken) or (spec.mode.global_ is None and bool(eligible - taken))


def _find_publish_modes(spec: ServiceSpec) -> dict[str, str]:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else ()
    return {port_key(port): port.publish_mode for port in claimed_ports(ports)}


def _is_second_server(new: ServiceSpec, staying: Service) -> bool:
    """Return whether `new` is certainly a second server on the files of `staying`.

    A backup tool can have the same image and mounts, and a standby server can share an archive.
    """
    old = staying.spec
    is_same_server = bool(staying.listening_ports) and run_same_program(new, old)
    are_known_servers = is_data_store(new) and is_data_store(old) and run_server_commands(new, old)
    sources = find_data_directories(old).keys()
    return (is_same_server or are_known_servers) and bool(sources) and sources <= find_data_mounts(new).keys()


def describe_shared_data(view: StoreView, prepared: PreparedDeployment, staying: Collection[str]) -> Iterator[str]:
    """Warn about each service that may be either a tool or a second server."""
    deployed = find_services_by_key(view, prepared.name) if staying else {}
    for store_key in sorted(staying):
        store = deployed[store_key].spec
        directories = find_data_directories(store) if is_data_store(store) else {}
        for key, spec in prepared.services.items():
            if directories.items() & find_data_mounts(spec).items():
                yield (
                    f"{key} can write to the files of {store_key}, which stays: "
                    f"if both are servers, stop one with `shoal stop {store.name}`, or they can corrupt the data"
                )


def _list_declared_jobs(specs: Mapping[str, ServiceSpec]) -> set[str]:
    """A missing restart policy proves nothing here, because many databases have none."""
    dependencies = (dependency for spec in specs.values() for dependency in spec.depends_on)
    awaited = {dependency.service for dependency in dependencies if dependency.condition == "completed"}
    return awaited.union(
        key for key, spec in specs.items() if spec.schedule or spec.mode.replicated_job or spec.mode.global_job
    )
