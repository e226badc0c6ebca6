"""Defines the secondary indices of each stored kind, as pure functions from an object to its keys.

`StoreView.find` documents the indices. Most changes affect only a few indices, so each declares the fields that it depends on.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from operator import attrgetter
from typing import Any

import msgspec

from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import cluster_service_name, compose_service_key
from common.compose.sidecars import list_group_owner_names
from common.model import (
    Config,
    ContainerSpec,
    ListedHostname,
    Network,
    Node,
    PortConfig,
    Preview,
    RegistryBlob,
    RegistryContent,
    RegistryManifest,
    RegistryTag,
    Secret,
    Service,
    ServiceSpec,
    SlotPin,
    Stack,
    Task,
    TaskSpec,
    TaskState,
    VolumePlacement,
    WebCertificate,
)
from common.model.registry import repository_object_id
from common.model.service import PRIVATE_SCOPE, UNLESS_TAKEN_SCOPE
from common.model.stop_reason import INTERRUPTIONS
from common.net.address_numbers import address_to_int
from common.project_paths import stack_of_project_volume
from common.reasons import Reason
from common.specs.bind_mounts import monitors_host
from common.specs.docker_socket import is_docker_socket_mount
from common.specs.ports import claimed_ports
from common.web.hostname_lists import find_listing_route
from common.web.service_routes import (
    covering_wildcard,
    defined_traefik_middlewares,
    explicit_web_routes,
    login_hostnames,
    referenced_traefik_middlewares,
    registered_domain,
    route_secret_and_config_ids,
)
from manager.store.host_path_keys import (
    host_path_keys,
    service_host_item_keys,
    service_host_path_keys,
    service_read_only_path_keys,
)
from manager.store.resource_keys import resource_key, revision_resource_keys, spec_resource_keys, template_resource_keys

KeyExtractor = Callable[[Any], Iterable[str]]


class StoreIndex(msgspec.Struct, frozen=True):
    """Defines one index. `keys` is recomputed only if the value that `source` returns has changed.

    Indices that depend on the same fields share their `source`, which is then evaluated once for all of them.
    """

    source: Callable[[Any], Any]
    keys: KeyExtractor
    ignores_case: bool = False  # the keys are lowercase, and lookups are converted to match


_shared_getter = cache(attrgetter)


def _index_on(*fields: str, ignores_case: bool = False) -> Callable[[KeyExtractor], StoreIndex]:
    return lambda keys: StoreIndex(_shared_getter(*fields), keys, ignores_case)


TEMPLATE_KEY = "{{"
_NUMBERED_NAME = re.compile(r"(.+)-\d+")
_UNNAMED_KINDS = (Task, ListedHostname, RegistryTag, RegistryManifest, RegistryBlob, RegistryContent)


def normalized_name(object: Any) -> str:
    """Return the name used for comparisons: unchanged for volumes, lowercase for everything else."""
    name = object_name(object)
    return name if isinstance(object, VolumePlacement) else name.lower()


def object_name(object: Any) -> str:
    """Return the object's name as the user wrote it, or "" for tasks, unnamed nodes, listed hostnames and registry objects."""
    return "" if isinstance(object, _UNNAMED_KINDS) else object.spec.name


def _name_keys(object: Any) -> Iterable[str]:
    name = normalized_name(object)
    return (name,) if name else ()


def _pending_delete_keys(object: Service | Network | Secret | Config | Preview) -> Iterable[str]:
    return ("true",) if object.pending_delete else ()


def base_slot_key(task: Task) -> str:
    """Return the key shared by tasks that use the same data: service and slot, or service and node for a global service."""
    return f"{task.service_id}.{task.slot or task.node_id}"


def slot_key(task: Task) -> str:
    """Return the key shared by tasks that replace one another: `base_slot_key` plus, for a job, the iteration."""
    return f"{base_slot_key(task)}.{task.job_iteration.index}" if task.job_iteration else base_slot_key(task)


def _slot_keys(task: Task) -> Iterable[str]:
    if not task.service_id:
        return ()
    return (slot_key(task), base_slot_key(task)) if task.job_iteration else (base_slot_key(task),)


def _optional_key(key: str) -> Iterable[str]:
    return (key,) if key else ()


def is_stopped_by_user(task: Task) -> bool:
    """Return whether a user has stopped the container, which is neither a success nor a failure. A job's run keeps its result."""
    return task.status.reason == Reason.STOPPED_BY_USER and task.job_iteration is None


def task_phases(task: Task) -> Iterable[str]:
    """Return the phases that a task counts toward in its service's status.

    The main phase is "pending" (not started yet, or exited and awaiting a restart decision), "starting" (health not known yet),
    "running", "unhealthy", "complete", "failed" or "stopped" (by a user).
    A task that replaces a failed task is also "delayed" until it runs, and "restarted" from then on.
    A task that is blocked by an error is "delayed" too. One that waits for a down node is "pending" and "waiting".
    A task whose stop reason is one of INTERRUPTIONS is also "interrupted".
    """
    phases = _lifecycle_phases(task)
    return (*phases, "interrupted") if task.stop_reason in INTERRUPTIONS else phases


def _lifecycle_phases(task: Task) -> Iterable[str]:
    state, desired = task.status.state, task.desired_state
    should_run = desired.order <= TaskState.COMPLETE.order
    if state.terminal:
        finished = not should_run or (state is TaskState.COMPLETE and desired is TaskState.COMPLETE)
        if finished and desired is not TaskState.REMOVE:
            return ("stopped",) if is_stopped_by_user(task) else _TERMINAL_PHASES.get(state, ())
        return ("pending",) if should_run else ()
    if not should_run:
        return ()
    if task.node_wait_reason:
        return ("pending", "waiting")
    if state is TaskState.RUNNING:
        phase = "running" if task.status.healthy else "unhealthy"
        return (phase, "restarted") if task.consecutive_restarts else (phase,)
    phase = "starting" if state is TaskState.STARTING and not task.status.healthy else "pending"
    return (phase, "delayed") if task.status.err or task.consecutive_restarts else (phase,)


_TERMINAL_PHASES = {TaskState.COMPLETE: ("complete",), TaskState.FAILED: ("failed",), TaskState.REJECTED: ("failed",)}


def task_phase_index_keys(task: Task) -> list[str]:
    """Return the task's "phase" index keys: service ID, spec version (or job iteration) and phase."""
    generation = task.job_iteration or task.spec_version
    return [f"{task.service_id}.{generation.index}.{phase}" for phase in task_phases(task)] if task.service_id else []


def _exclusive_task_keys(task: Task) -> Iterable[str]:
    """Return "live" or "retired", "service:<id>" and possibly "leased" for an exclusive task that has not ended."""
    if not task.is_exclusive or task.status.state.terminal:
        return ()
    key = "live" if task.desired_state.order <= TaskState.COMPLETE.order else "retired"
    keys = (key, f"service:{task.service_id}")
    return (*keys, "leased") if task.lease_id else keys


def _limited_task_keys(task: Task) -> Iterable[str]:
    """Return the service's ID if the kernel has killed one of the task's processes for memory, or has denied it a new one."""
    return (task.service_id,) if task.status.memory_kills or task.status.failed_forks else ()


def qualify_service_name(spec: ServiceSpec, name: str) -> str:
    """Return the full name of the service `name`, which is in the same stack as `spec`."""
    stack = spec.labels.get(STACK_LABEL)
    return cluster_service_name(stack, name) if stack else name


def scale_key(spec: ServiceSpec) -> str:
    """Return the settings that determine a service's maximum number of tasks, as JSON: [mode, autoscaling maximum or null]."""
    return msgspec.json.encode((spec.mode, spec.autoscale.max if spec.autoscale else None)).decode()


def _dependency_keys(service: Service) -> Iterable[str]:
    spec = service.spec
    return [qualify_service_name(spec, dependency.service).lower() for dependency in spec.depends_on]


def _yielding_hostname_keys(service: Service) -> Iterable[str]:
    """Return the hostname that another stack's name can override, and the IDs of the networks on which it can."""
    template = service.spec.task_template
    hostname = template.container_spec.hostname if template.container_spec else ""
    if not hostname:
        return ()
    scopes = ("", UNLESS_TAKEN_SCOPE) if service.spec.confined else (UNLESS_TAKEN_SCOPE,)
    networks = [each.target for each in template.networks if each.hostname_scope in scopes]
    return dict.fromkeys((hostname.lower(), *networks)) if networks else ()


def _container_name_keys(service: Service) -> Iterable[str]:
    """Return the service's `container_name`, or else Docker Compose's name for its containers with "*" for the number."""
    spec = service.spec
    container = spec.task_template.container_spec
    if container and container.container_name:
        return (container.container_name,)
    prefix = generated_name_prefix(spec)
    return (f"{prefix}-*",) if prefix else ()


def generated_name_prefix(spec: ServiceSpec) -> str:
    """Return Docker Compose's name for the service's containers without "-NUMBER", or "" if they have no such name."""
    if not runtime_policy(spec.labels).has_project_names:
        return ""
    return f"{spec.labels.get(STACK_LABEL, '')}-{compose_service_key(spec.name, spec.labels)}"


def numbered_name_key(network_id: str, prefix: str) -> str:
    return f"{network_id}/{prefix.lower()}"


def numbered_name_keys(spec: ServiceSpec) -> Iterable[str]:
    """Return a key for each name of the form PREFIX-NUMBER that the service can publish on each of its networks."""
    container = spec.task_template.container_spec or ContainerSpec()
    common_names = (spec.name, container.container_name, f"{generated_name_prefix(spec)}-1")
    keys = set()
    for attachment in spec.task_template.networks:
        hostname = "" if attachment.hostname_scope == PRIVATE_SCOPE else container.hostname
        for name in (*common_names, hostname, *attachment.aliases):
            if match := _NUMBERED_NAME.fullmatch(name):
                keys.add(numbered_name_key(attachment.target, match[1]))
    return keys


def static_address_key(network_id: str, address: int) -> str:
    return f"{network_id}/{address}"


def _static_address_keys(service: Service) -> Iterable[str]:
    return {
        static_address_key(attachment.target, address_to_int(address))
        for attachment in service.spec.task_template.networks
        for address in (attachment.ipv4_address, attachment.ipv6_address)
        if address
    }


def networks_of_service(service: Service) -> Iterable[str]:
    """Return the IDs of the networks that the service uses, through its spec or a virtual IP."""
    attachments = (*service.spec.task_template.networks, *service.spec.networks)
    return dict.fromkeys((*(n.target for n in attachments), *(vip.network_id for vip in service.endpoint.virtual_ips)))


def ports_of_service(service: Service) -> Iterable[PortConfig]:
    """Return the ports that the service claims: those of its endpoint, or of its spec before allocation."""
    return claimed_ports(
        service.endpoint.ports or (service.spec.endpoint_spec.ports if service.spec.endpoint_spec else ())
    )


def port_key(port: PortConfig) -> str:
    return f"{port.published_port}/{port.protocol}"


def referenced_secret_ids(spec: TaskSpec | None) -> Iterable[str]:
    if spec is None or spec.container_spec is None or not spec.container_spec.secrets:
        return ()
    return dict.fromkeys(reference.secret_id for reference in spec.container_spec.secrets)


def referenced_config_ids(spec: TaskSpec | None) -> Iterable[str]:
    if spec is None or spec.container_spec is None or not spec.container_spec.configs:
        return ()
    return dict.fromkeys(reference.config_id for reference in spec.container_spec.configs)


def _volume_keys(service: Service) -> Iterable[str]:
    """Return the names of the volumes that the service mounts, with `TEMPLATE_KEY` standing in for templated names."""
    container = service.spec.task_template.container_spec
    sources = [mount.source for mount in (container.mounts if container else ()) if mount.type == "volume"]
    return dict.fromkeys(TEMPLATE_KEY if TEMPLATE_KEY in source else source for source in sources if source)


def _loopback_keys(service: Service) -> Iterable[str]:
    """Return the service's stack if it publishes a port on a loopback address."""
    ports = service.spec.endpoint_spec.ports if service.spec.endpoint_spec else ()
    is_loopback = any(port.host_ip.startswith("127.") or port.host_ip == "::1" for port in ports)
    return _optional_key(service.spec.labels.get(STACK_LABEL, "")) if is_loopback else ()


def _namespace_owner_keys(service: Service) -> Iterable[str]:
    return dict.fromkeys(name.lower() for name in list_group_owner_names(service.spec))


def _sidecar_stack_keys(service: Service) -> Iterable[str]:
    return _optional_key(service.spec.labels.get(STACK_LABEL, "")) if list_group_owner_names(service.spec) else ()


def _docker_socket_keys(service: Service) -> Iterable[str]:
    """Return the service's stack if it mounts Docker's socket."""
    container = service.spec.task_template.container_spec
    has_socket = container is not None and any(map(is_docker_socket_mount, container.mounts))
    return _optional_key(service.spec.labels.get(STACK_LABEL, "")) if has_socket else ()


def _host_monitor_keys(service: Service) -> Iterable[str]:
    is_monitor = monitors_host(service.spec.task_template)
    return _optional_key(service.spec.labels.get(STACK_LABEL, "")) if is_monitor else ()


def _ingress_error_keys(node: Node) -> Iterable[str]:
    """Return "true" if the node reports an error of its firewall, its proxy or a route."""
    report = node.description
    has_route_error = report.route_errors or report.raw_config_errors or report.routes_at_share
    has_node_error = report.blocking_firewall_chain or report.proxy_error or report.health_port_error
    return ("true",) if has_route_error or has_node_error or report.forwarding_error else ()


def placement_node_ids(placement: VolumePlacement) -> Iterable[str]:
    """Return the IDs of the nodes that have, had or will have the volume's data."""
    return dict.fromkeys(
        filter(None, (placement.primary, *placement.replicas, placement.move_target, *placement.states))
    )


def _route_keys(service: Service) -> Iterator[str]:
    if explicit_web_routes(service.spec):
        yield "any"
        if any(route_secret_and_config_ids(service.spec)):
            yield "with files"
        if find_listing_route(service.spec):
            yield "listing"


def _issued_domain_keys(certificate: WebCertificate) -> Iterable[str]:
    return (registered_domain(certificate.spec.name),) if certificate.chain else ()


def _listed_problem_keys(certificate: WebCertificate) -> Iterable[str]:
    listing = certificate.listing
    return ("true",) if listing and not listing.unused_since and (listing.dns_problem or certificate.error) else ()


def _used_resource_keys(service: Service) -> Iterable[str]:
    copies = (resource_key("image", copy) for copy in service.image_copies.values())
    return dict.fromkeys((*spec_resource_keys(service.spec), *copies))


def _previous_spec_keys(service: Service) -> Iterable[str]:
    return dict.fromkeys(spec_resource_keys(service.previous_spec)) if service.previous_spec else ()


def _past_template_keys(service: Service) -> Iterable[str]:
    return dict.fromkeys(key for past in service.past_templates.values() for key in template_resource_keys(past))


def _git_secret_keys(stack: Stack) -> Iterable[str]:
    return _optional_key(stack.follow.secret.lower() if stack.follow else "")


def _revision_keys(stack: Stack) -> Iterable[str]:
    return dict.fromkeys(key for each in stack.revisions for key in revision_resource_keys(stack.spec.name, each))


def _manifest_reference_keys(manifest: RegistryManifest) -> Iterable[str]:
    names = dict.fromkeys((*manifest.blobs, *manifest.children))
    return [repository_object_id(manifest.repository, digest) for digest in names]


_REPOSITORY_INDEX = _index_on("repository")(lambda object: (object.repository,))
_DIGEST_INDEX = _index_on("digest")(lambda object: (object.digest,))
_CONTENT_INDEX = _index_on("content")(lambda object: (object.content,))
_PENDING_DELETE_INDEX = _index_on("pending_delete")(_pending_delete_keys)
# A task's status changes several times, while these fields change once at most.
_index_on_task_definition = _index_on("service_id", "spec", "networks_attachments")
_INDICES_BY_KIND: Mapping[type, Mapping[str, StoreIndex]] = {
    Node: {
        "hostname": _index_on("description", ignores_case=True)(
            lambda node: _optional_key(node.description.hostname.lower())
        ),
        "state": _index_on("status.state")(lambda node: (node.status.state,)),
        "silent": _index_on("status")(lambda node: ("true",) if node.status.is_silent else ()),
        "role": _index_on("spec.role")(lambda node: (node.spec.role,)),
        "manager": _index_on("manager_status")(lambda node: ("true",) if node.manager_status else ()),
        "availability": _index_on("spec.availability")(lambda node: (node.spec.availability,)),
        "suspects_routes": _index_on("description.suspected_routes")(
            lambda node: ("true",) if node.description.suspected_routes else ()
        ),
        "ingress_error": _index_on("description")(_ingress_error_keys),
        "overdue": _index_on("description.overdue_duties", "overdue_leader_duties")(
            lambda node: ("true",) if node.description.overdue_duties or node.overdue_leader_duties else ()
        ),
        "overloaded": _index_on("overloads")(lambda node: ("true",) if node.overloads else ()),
        "http_port": _index_on("description.proxy_listen")(
            lambda node: (str(node.description.proxy_listen.http_port),)
        ),
        "https_port": _index_on("description.proxy_listen")(
            lambda node: (str(node.description.proxy_listen.https_port),)
        ),
        "standby_error": _index_on("description.standby_errors")(lambda node: node.description.standby_errors),
        "declared routes only": _index_on("description.is_server", "description.is_development")(
            lambda node: () if node.description.serves_automatic_routes else ("true",)
        ),
        "taken": _index_on("description.taken_ports")(lambda node: node.description.taken_ports),
        "volume": _index_on("description.volumes")(lambda node: node.description.volumes or ()),
        "docker_volume": _index_on("description.docker_volumes")(lambda node: node.description.docker_volumes),
        "anonymous_volume": _index_on("description.anonymous_volumes")(
            lambda node: dict.fromkeys(volume.service_name for volume in node.description.anonymous_volumes or ())
        ),
        "volume_copy": _index_on("description.volume_copies")(lambda node: node.description.volume_copies or ()),
        "network": _index_on("attached_containers", "attachments")(
            lambda node: dict.fromkeys(entry.network_id for entry in (*node.attached_containers, *node.attachments))
        ),
        "address": _index_on("attached_containers", "attachments")(
            lambda node: [
                address for entry in (*node.attached_containers, *node.attachments) for address in entry.addresses
            ]
        ),
    },
    Service: {
        "address": _index_on("endpoint")(lambda service: [vip.addr for vip in service.endpoint.virtual_ips]),
        "static_address": _index_on("spec")(_static_address_keys),
        "network": _index_on("spec", "endpoint")(networks_of_service),
        "uses": _index_on("spec", "image_copies")(_used_resource_keys),
        "former": _index_on("former_services")(lambda service: dict(service.former_services)),
        "past_uses": _index_on("past_templates")(_past_template_keys),
        "rollback": _index_on("previous_spec")(_previous_spec_keys),
        "port": _index_on("spec", "endpoint")(lambda service: dict.fromkeys(map(port_key, ports_of_service(service)))),
        "stack": _index_on("spec")(lambda service: _optional_key(service.spec.labels.get(STACK_LABEL, ""))),
        "pending_delete": _PENDING_DELETE_INDEX,
        "scale": _index_on("spec")(lambda service: (scale_key(service.spec),)),
        "container_name": _index_on("spec")(_container_name_keys),
        "numbered_name": _index_on("spec")(lambda service: numbered_name_keys(service.spec)),
        "yields_to": _index_on("spec")(_yielding_hostname_keys),
        "stops_after": _index_on("stop")(lambda service: service.stop.after if service.stop else ()),
        "depends_on": _index_on("spec")(_dependency_keys),
        "volume": _index_on("spec")(_volume_keys),
        "host_path": _index_on("spec")(service_host_path_keys),
        "host_item": _index_on("spec")(service_host_item_keys),
        "read_only_path": _index_on("spec")(service_read_only_path_keys),
        "loopback": _index_on("spec")(_loopback_keys),
        "namespace_owner": _index_on("spec")(_namespace_owner_keys),
        "sidecar_stack": _index_on("spec")(_sidecar_stack_keys),
        "docker_socket": _index_on("spec")(_docker_socket_keys),
        "host_monitor": _index_on("spec")(_host_monitor_keys),
        "overloaded": _index_on("overloads")(lambda service: ("true",) if service.overloads else ()),
        "failing_requests": _index_on("request_failures")(
            lambda service: ("true",) if service.request_failures else ()
        ),
        "web": _index_on("spec")(
            lambda service: dict.fromkeys(address.host_path for address in explicit_web_routes(service.spec))
        ),
        "routes": _index_on("spec")(_route_keys),
        "host": _index_on("spec")(
            lambda service: dict.fromkeys(route.host for route in explicit_web_routes(service.spec))
        ),
        "login_host": _index_on("spec")(
            lambda service: dict.fromkeys(login_hostnames(explicit_web_routes(service.spec)))
        ),
        "defines_middleware": _index_on("spec")(lambda service: tuple(defined_traefik_middlewares(service.spec))),
        "uses_middleware": _index_on("spec")(lambda service: sorted(referenced_traefik_middlewares(service.spec))),
        "redirect": _index_on("spec")(
            lambda service: dict.fromkeys(
                name for route in explicit_web_routes(service.spec) for name in route.redirect_from
            )
        ),
    },
    VolumePlacement: {
        "node": _index_on("primary", "replicas", "move_target", "states")(placement_node_ids),
        "project": _index_on("spec.name")(
            lambda placement: _optional_key(stack_of_project_volume(placement.spec.name))
        ),
        "primary": _index_on("primary")(lambda placement: _optional_key(placement.primary)),
        "owner": _index_on("owner")(lambda placement: (placement.owner.service_id,) if placement.owner else ()),
        "lost": _index_on("losses")(lambda placement: ("true",) if placement.losses else ()),
        "short": _index_on("spec.copies", "replicas")(
            lambda placement: ("true",) if len(placement.replicas) < placement.spec.copies else ()
        ),
    },
    ListedHostname: {
        "service": _index_on("service_id")(lambda entry: (entry.service_id,)),
        "hostname": _index_on("hostname")(lambda entry: (entry.hostname,)),
        "wildcard": _index_on("hostname")(lambda entry: (covering_wildcard(entry.hostname),)),
        "ignored": _index_on("ignored_reason")(lambda entry: (entry.service_id,) if entry.ignored_reason else ()),
    },
    WebCertificate: {
        "hostname": _index_on("spec")(lambda certificate: certificate.spec.names),
        "origin": _index_on("listing")(lambda certificate: ("listed" if certificate.listing else "declared",)),
        "issued_domain": _index_on("spec", "chain")(_issued_domain_keys),
        "listed_problem": _index_on("listing", "error")(_listed_problem_keys),
    },
    Preview: {
        "group": _index_on("spec")(lambda preview: (preview.spec.group,)),
        "pending_delete": _PENDING_DELETE_INDEX,
    },
    SlotPin: {
        "service": _index_on("service_name")(lambda pin: _optional_key(pin.service_name)),
        "stack": _index_on("stack")(lambda pin: _optional_key(pin.stack)),
        "node": _index_on("node_id")(lambda pin: (pin.node_id,)),
        "imported": _index_on("imported_paths", "stack")(lambda pin: (pin.stack,) if pin.imported_paths else ()),
        "host_path": _index_on("host_paths")(lambda pin: host_path_keys(pin.host_paths)),
    },
    Stack: {
        "rollback": _index_on("revisions")(_revision_keys),
        "git_secret": _index_on("follow", ignores_case=True)(_git_secret_keys),
    },
    Secret: {"pending_delete": _PENDING_DELETE_INDEX},
    Config: {"pending_delete": _PENDING_DELETE_INDEX},
    Task: {
        "address": _index_on_task_definition(
            lambda task: [address for attachment in task.networks_attachments for address in attachment.addresses]
        ),
        "service": _index_on_task_definition(lambda task: _optional_key(task.service_id)),
        "node": _index_on("node_id")(lambda task: _optional_key(task.node_id)),
        "image_wait": _index_on("image_wait")(lambda task: task.image_wait.node_ids if task.image_wait else ()),
        "slot": _index_on("service_id", "slot", "node_id", "job_iteration")(_slot_keys),
        "state": _index_on("status.state")(lambda task: (task.status.state,)),
        "exclusive": StoreIndex(_exclusive_task_keys, _exclusive_task_keys),
        "limited": StoreIndex(_limited_task_keys, _limited_task_keys),
        "phase": StoreIndex(lambda task: (task.spec_version, task_phases(task)), task_phase_index_keys),
        "network": _index_on_task_definition(
            lambda task: [attachment.network_id for attachment in task.networks_attachments]
        ),
        "secret": _index_on_task_definition(lambda task: referenced_secret_ids(task.spec)),
        "config": _index_on_task_definition(lambda task: referenced_config_ids(task.spec)),
    },
    Network: {
        "pending_delete": _PENDING_DELETE_INDEX,
        "ingress": _index_on("spec.ingress")(lambda network: ("true",) if network.spec.ingress else ()),
    },
    RegistryTag: {
        "repository": _REPOSITORY_INDEX,
        "manifest": _index_on("repository", "digest")(lambda tag: (repository_object_id(tag.repository, tag.digest),)),
    },
    RegistryManifest: {
        "repository": _REPOSITORY_INDEX,
        "digest": _DIGEST_INDEX,
        "content": _CONTENT_INDEX,
        "names": _index_on("repository", "blobs", "children")(_manifest_reference_keys),
        "subject": _index_on("repository", "subject")(
            lambda m: _optional_key(m.subject and repository_object_id(m.repository, m.subject))
        ),
    },
    RegistryBlob: {"repository": _REPOSITORY_INDEX, "digest": _DIGEST_INDEX, "content": _CONTENT_INDEX},
    RegistryContent: {
        "node": _index_on("assigned_nodes", "holders")(
            lambda content: dict.fromkeys((*content.assigned_nodes, *content.holders))
        ),
        "count": _index_on("assigned_nodes")(lambda content: (str(len(content.assigned_nodes)),)),
        "pending": _index_on("assigned_nodes", "holders")(
            lambda content: () if set(content.assigned_nodes) <= set(content.holders) else ("true",)
        ),
    },
}


def indices_of(kind: type) -> Mapping[str, StoreIndex]:
    name_index = _index_on("spec", ignores_case=kind is not VolumePlacement)(_name_keys)
    named = {} if kind in _UNNAMED_KINDS else {"name": name_index}
    return {**named, **_INDICES_BY_KIND.get(kind, {})}
