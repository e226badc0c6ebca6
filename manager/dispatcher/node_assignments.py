"""Tracks the assignments that one node has been sent, and computes the next incremental update.

Objects that may have changed are marked dirty, and `take_changes` compares them with what was sent. The work is proportional to
the number of dirty objects, not to the node's tasks.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

import msgspec

from common.compose.names import CONFINED_LABEL
from common.model import (
    EPOCH,
    BackupTarget,
    Config,
    ListedHostname,
    Network,
    Node,
    RegistryContent,
    Secret,
    Service,
    Task,
    TaskState,
    TaskStatus,
    Version,
    Volume,
    VolumePlacement,
)
from common.one_off import ONE_OFF_LABEL
from common.protocol.wire import Assignments, BlobAssignment, Peer, assignments_digest
from manager.dispatcher import backup_targets, endpoints, peers, proxy_config, registry_auth, volume_placements
from manager.dispatcher.standby_tasks import build_standby_tasks
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.state.images.foreign_images import find_foreign_images
from manager.state.images.standby import find_standby_groups
from manager.state.previews.previews import find_preview_id
from manager.state.services.dependencies import list_healthy_owners
from manager.state.services.holds import (
    backend_ports,
    drains_connections,
    is_restoring_version_without_ports,
    published_tcp_targets,
)
from manager.state.services.network_names import has_private_hostname
from manager.state.services.policy import must_reopen_ports
from manager.state.services.port_claims import port_claim
from manager.state.software import is_data_server
from manager.state.stacks.path_files import find_task_generations
from manager.state.tasks.slots import has_job_mode
from manager.state.tasks.specs import with_spec_and_networks
from manager.state.web.web_certificates import list_declared_certificates
from manager.store.base import StoreView
from manager.store.indices import base_slot_key, referenced_config_ids, referenced_secret_ids

replace = msgspec.structs.replace

# Kinds are in dependency order: tasks determine networks, secrets and configs, networks determine endpoints and peers, and
# placements ("homes") determine backup targets and standby tasks. Both kinds of tasks determine credentials ("accounts").
ASSIGNMENT_KINDS = (
    "tasks",
    "networks",
    "secrets",
    "configs",
    "endpoints",
    "peers",
    "holds",
    "volumes",
    "certificates",
    "web",
    "homes",
    "targets",
    "standby",
    "accounts",
    "host_paths",
    "hostnames",
)
SUBSCRIBED_KINDS = ("networks", "secrets", "configs", "standby")
_NO_STATUS, _NO_VERSION = TaskStatus(), Version()  # shared by all sent tasks
ObjectRef = tuple[str, str]  # (kind, id)


class NodeAssignments:
    """Holds one node's assignments.

    `on_dirty` is called when an object becomes dirty, and `on_close` with a reason when the session must end.
    """

    def __init__(
        self,
        node_id: str,
        subscriptions: SubscriptionIndex,
        on_dirty: Callable[[], None],
        on_close: Callable[[str], None],
        *,
        serves_automatic_routes: bool = True,
    ) -> None:
        self._serves_automatic_routes = serves_automatic_routes
        self.node_id = node_id
        self.close = on_close
        self._subscriptions = subscriptions
        self._on_dirty = on_dirty
        self._sent: dict[str, dict[str, Any]] = {kind: {} for kind in ASSIGNMENT_KINDS}
        self._dirty: dict[str, dict[str, None]] = {kind: {} for kind in ASSIGNMENT_KINDS}
        self._dependencies: dict[ObjectRef, frozenset[ObjectRef]] = {}  # what each sent object needs
        self._ref_counts: Counter[ObjectRef] = Counter()  # number of sent objects that need each object

    def mark_dirty(self, kind: str, id: str) -> None:
        self._dirty[kind][id] = None
        self._on_dirty()

    @property
    def has_dirty_endpoints(self) -> bool:
        return bool(self._dirty["endpoints"])

    def take_snapshot(self, view: StoreView) -> Assignments:
        """Return all assignments, for the start of a session."""
        for task in view.find(Task, "node", self.node_id):
            self._dirty["tasks"][task.id] = None
        for network in view.all(Network):
            if network.spec.ingress:
                self._dirty["networks"][network.id] = None
        for id in _attached_network_ids(view, self.node_id):
            self._dirty["networks"][id] = None
        for content in view.find(RegistryContent, "node", self.node_id):
            self._dirty["holds"][content.id] = None
        for volume in view.all(Volume):
            self._dirty["volumes"][volume.id] = None
        for placement in view.all(VolumePlacement):
            self._dirty["homes"][placement.id] = None
        for id in (*(cert.id for cert in list_declared_certificates(view)), *proxy_config.certificate_secret_ids(view)):
            self._dirty["certificates"][id] = None
        self._dirty["hostnames"].update(dict.fromkeys(view.sizes(ListedHostname, "hostname")))
        self._dirty["web"][proxy_config.SETTINGS_ID] = None
        self._dirty["targets"].update(dict.fromkeys(target.spec.name for target in view.all(BackupTarget)))
        self._dirty["standby"].update(dict.fromkeys(self._subscriptions.standby.find_groups(view, self.node_id)))
        self._dirty["host_paths"].update(dict.fromkeys(view.sizes(Service, "host_item")))
        changed, _ = self.take_changes(view)
        return changed

    def take_changes(self, view: StoreView) -> tuple[Assignments, dict[str, list[str]]]:
        """Return the objects changed and the IDs removed since the last call, and record both as sent."""
        changed: dict[str, dict[str, Any]] = {}
        removed: dict[str, list[str]] = {}
        for kind, dirty in self._dirty.items():
            if dirty:
                self._dirty[kind], changed[kind], removed[kind] = {}, {}, []
                for id in dirty:
                    self._diff_object(view, kind, id, changed[kind], removed[kind])
        return Assignments(**changed), {kind: ids for kind, ids in removed.items() if ids}

    def has_current_placements(self, view: StoreView) -> bool:
        """Return whether the volume placements sent to the node match `view`."""
        return all(
            volume_placements.volume_placement_for_node(view, id, self.node_id) == placement
            for id, placement in self._sent["homes"].items()
        )

    def digest(self) -> str:
        return assignments_digest(Assignments(**self._sent))

    def unsubscribe_all(self) -> None:
        for kind in SUBSCRIBED_KINDS:
            for id in self._sent[kind]:
                self._subscriptions.unsubscribe(kind, id, self)

    def _diff_object(self, view: StoreView, kind: str, id: str, changed: dict[str, Any], removed: list[str]) -> None:
        desired = self._desired_object(view, kind, id)
        if kind == "tasks":
            self._update_ref_counts((kind, id), _dependencies_of(desired))
            self._mark_draining_endpoints(id, desired)
        elif kind == "standby":
            self._update_ref_counts((kind, id), frozenset().union(*map(_dependencies_of, desired or ())))
        elif kind == "homes":
            self._mark_standby_groups(view, id, desired)
            self._dirty["targets"].update(
                dict.fromkeys(backup_targets.backup_targets_of_placements(self._sent[kind].get(id), desired))
            )
        comparable = _without_status(desired) if desired and kind == "tasks" else desired
        if comparable == self._sent[kind].get(id):
            return
        if desired is None:
            del self._sent[kind][id]
            removed.append(id)
        else:
            self._sent[kind][id] = comparable
            changed[id] = desired
        if kind in SUBSCRIBED_KINDS:
            self._update_subscription(view, kind, id, subscribe=desired is not None)

    def _desired_object(self, view: StoreView, kind: str, id: str) -> Any:
        match kind:
            case "tasks":
                return self._desired_task(view, id)
            case "networks":
                return self._desired_network(view, id)
            case "secrets":
                secret = view.get(Secret, id) if self._ref_counts[kind, id] else None
                return self._subscriptions.unseal_secret(secret) if secret else None
            case "homes":
                return volume_placements.volume_placement_for_node(view, id, self.node_id)
            case "targets":
                return backup_targets.backup_target_for_node(
                    view, id, self._sent["homes"].values(), self.node_id, self._subscriptions.unseal
                )
            case "standby":
                return self._desired_standby_tasks(view, id)
            case "configs":
                return view.get(Config, id) if self._ref_counts[kind, id] else None
            case "peers":
                return self._desired_peer(view, id)
            case "accounts":
                return self._desired_credentials(view, id)
            case "volumes":
                return view.get(Volume, id)
            case "certificates":
                return proxy_config.load_proxy_certificate(
                    view, id, self._subscriptions.unseal_secret, self._subscriptions.unseal
                )
            case "hostnames":
                return self._subscriptions.served_hostname(view, id)
            case "web":
                return self._subscriptions.proxy_settings(view)
            case "host_paths":
                return self._desired_host_path(view, id)
            case "holds":
                return _blob_assignment(view.get(RegistryContent, id), self.node_id)
        return self._desired_endpoint(view, id)

    def _desired_network(self, view: StoreView, id: str) -> Network | None:
        network = view.get(Network, id)
        return network if network and self._needs_network(view, network) else None

    def _desired_host_path(self, view: StoreView, key: str) -> bool | None:
        """Return True for a read-only path, because a task cannot move to a node that has not reported it."""
        if not view.size(Service, "host_item", key):
            return None
        return bool(view.size(Service, "read_only_path", key))

    def _desired_standby_tasks(self, view: StoreView, group: str) -> list[Task] | None:
        """Return the group's standby tasks. An empty list keeps a node with one of its volumes subscribed."""
        tasks = build_standby_tasks(view, group, self.node_id, self._subscriptions.standby)
        return tasks if tasks or self._ref_counts["standby", group] else None

    def _desired_credentials(self, view: StoreView, service_id: str) -> object:
        service = view.get(Service, service_id) if self._ref_counts["accounts", service_id] else None
        if service is None:
            return None
        return registry_auth.unseal_service_credentials(view, service, self._subscriptions.unseal)

    def _desired_endpoint(self, view: StoreView, id: str) -> object:
        on_network = id.partition("/")[2] in self._sent["networks"]
        endpoint = self._subscriptions.endpoint(view, id) if on_network else None
        if endpoint is None:
            return None
        if endpoint.web and not self._serves_automatic_routes:
            return endpoints.without_automatic_route(view, endpoint)
        return endpoint

    def _desired_peer(self, view: StoreView, id: str) -> Peer | None:
        """Return the peer, or None for the node's own containers, which it already knows. The node itself is still a peer."""
        if peers.peer_network_id(id) not in self._sent["networks"]:
            return None
        peer = self._subscriptions.peer(view, id)
        is_own_container = peer is not None and peer.node_id == self.node_id and not id.endswith(f"/{self.node_id}")
        return None if is_own_container else peer

    def _needs_network(self, view: StoreView, network: Network) -> bool:
        return (
            network.spec.ingress
            or bool(self._ref_counts["networks", network.id])
            or network.id in _attached_network_ids(view, self.node_id)
        )

    def _desired_task(self, view: StoreView, id: str) -> Task | None:
        task = view.get(Task, id)
        if task is None or task.node_id != self.node_id or task.status.state.order < TaskState.ASSIGNED.order:
            return None
        service = view.get(Service, task.service_id)
        labels = service.spec.labels if service else {}
        resolved = with_spec_and_networks(
            view,
            task,
            restarts=(),
            consecutive_restarts=0,
            early_completions=0,
            settled_at=None,
            replaces="",
            node_wait_reason="",
            node_wait_started_at=None,
            waited_for_node=False,
            awaits_successor=False,
            is_exclusive=False,
            image_wait=None,
            service_annotations=labels or None,
        )
        if service is not None:
            resolved = replace(
                self._with_backend_ports(view, service, resolved, is_successor=bool(task.replaces)),
                drains_connections=drains_connections(view, service, task),
                is_data_server=is_data_server(service),
                healthy_owners=list_healthy_owners(service.spec),
                project_files=find_task_generations(view, service, resolved.spec),
                endpoint_ports=() if service.unpublished else task.endpoint_ports,
                port_claim=port_claim(service) if task.endpoint_ports else "",
                route_ports=self._route_ports(service, task),
                has_credentials=registry_auth.has_registry_credentials(view, service),
                inherited_hostname=_inherited_hostname(service, task),
                image_copies=service.image_copies or None,
                former_services=service.former_services,
                salvage=service.salvage,
                confined=service.spec.confined,
                foreign_images=find_foreign_images(view, service, resolved.spec),
                fresh=service.spec.schedule is not None or ONE_OFF_LABEL in service.spec.labels,
                preview_id=find_preview_id(view, service),
            )
        resolved = _without_name_scopes(_with_hidden_hostname(resolved))
        sent = self._sent["tasks"].get(id)
        if resolved.spec is None and sent is not None:
            # The service was deleted, so keep the spec that was last sent.
            resolved = replace(resolved, spec=sent.spec)
        if service is None and sent is not None:
            resolved = replace(resolved, preview_id=sent.preview_id)
        return resolved

    def _with_backend_ports(self, view: StoreView, service: Service, task: Task, *, is_successor: bool) -> Task:
        ports = backend_ports(service)
        if not ports and is_successor and (published := published_tcp_targets(service)):
            # Its predecessor may have opened them too recently for a report.
            return replace(task, backend_ports=published, backend_ports_optional=True)
        if not ports:
            return task
        if must_reopen_ports(service.spec) and not is_restoring_version_without_ports(view, service):
            return replace(task, backend_ports=ports)
        return replace(task, backend_ports=ports, backend_ports_optional=True)

    def _route_ports(self, service: Service, task: Task) -> tuple[int, ...]:
        """Return the ports that the worker waits for when the task starts and stops. A stopped service does not wait."""
        waits = not (has_job_mode(service) or service.stopped)
        return self._subscriptions.route_ports(service, task) if waits else ()

    def _mark_standby_groups(self, view: StoreView, id: str, placement: VolumePlacement | None) -> None:
        groups = find_standby_groups(view, placement) if placement else set()
        self._update_ref_counts(("homes", id), frozenset(("standby", group) for group in groups))
        if placement != self._sent["homes"].get(id):
            self._dirty["standby"].update(dict.fromkeys(groups))

    def _update_ref_counts(self, owner: ObjectRef, new: frozenset[ObjectRef]) -> None:
        old = self._dependencies.pop(owner, frozenset())
        if not (old or new):
            return
        if new:
            self._dependencies[owner] = new
        self._ref_counts.update(new - old)
        self._ref_counts.subtract(old - new)
        for ref in old ^ new:
            self._dirty[ref[0]][ref[1]] = None
            if not self._ref_counts[ref]:
                del self._ref_counts[ref]

    def _mark_draining_endpoints(self, id: str, task: Task | None) -> None:
        """Remove a stopping task from its endpoints in the message that stops it, so that its node can drain connections first.

        The subscription index alone cannot guarantee this, because it may lag behind the view.
        """
        sent = self._sent["tasks"].get(id)
        if sent is not None and _should_serve(sent) and not _should_serve(task):
            self._subscriptions.mark_endpoints_dirty(endpoints.task_endpoint_ids(sent))

    def _update_subscription(self, view: StoreView, kind: str, id: str, *, subscribe: bool) -> None:
        if subscribe:
            self._subscriptions.subscribe(kind, id, self)
        else:
            self._subscriptions.unsubscribe(kind, id, self)
        if kind == "networks":
            self._mark_endpoints(view, id)
            self._mark_peers(view, id)

    def _mark_endpoints(self, view: StoreView, network_id: str) -> None:
        for service in view.find(Service, "network", network_id):
            self._dirty["endpoints"][endpoints.endpoint_id(service.id, network_id)] = None
        for id in self._sent["endpoints"]:
            if id.endswith(f"/{network_id}"):
                self._dirty["endpoints"][id] = None

    def _mark_peers(self, view: StoreView, network_id: str) -> None:
        self._dirty["peers"].update(dict.fromkeys(peers.peer_ids_on_network(view, network_id)))
        for id in self._sent["peers"]:
            if peers.peer_network_id(id) == network_id:
                self._dirty["peers"][id] = None


def _dependencies_of(task: Task | None) -> frozenset[ObjectRef]:
    """Return the objects that the worker needs to run the task, or none once it has exited."""
    if task is None or task.status.state.terminal:
        return frozenset()
    refs = [
        ("networks", attachment.network.id)
        for attachment in task.networks_attachments
        if attachment.network and attachment.network.spec.driver == "overlay"
    ]
    refs += [("secrets", id) for id in referenced_secret_ids(task.spec)]
    refs += [("configs", id) for id in referenced_config_ids(task.spec)]
    if task.has_credentials:
        refs.append(("accounts", task.service_id))
    return frozenset(refs)


def _inherited_hostname(service: Service, task: Task) -> str:
    return service.slot_hostnames.get(base_slot_key(task), "") if service.slot_hostnames else ""


def _blob_assignment(content: RegistryContent | None, node_id: str) -> BlobAssignment | None:
    if content is None or node_id not in content.assigned_nodes:
        return None
    return BlobAssignment(digest=content.id, size=content.size, held=node_id in content.holders)


def _attached_network_ids(view: StoreView, node_id: str) -> frozenset[str]:
    node = view.get(Node, node_id)
    return frozenset(guest.network_id for guest in node.attached_containers) if node else frozenset()


def _should_serve(task: Task | None) -> bool:
    return task is not None and task.desired_state.order <= TaskState.RUNNING.order


def _without_status(task: Task) -> Task:
    """Return the task without the fields that change with worker reports, which wire.digest also ignores."""
    return replace(task, status=_NO_STATUS, version=_NO_VERSION, updated_at=EPOCH)


def _with_hidden_hostname(task: Task) -> Task:
    """Keep the node from resolving a private hostname for all of its containers, even if an admin made the last change."""
    if task.confined or task.spec is None or task.spec.container_spec is None or not has_private_hostname(task.spec):
        return task
    container = replace(task.spec.container_spec, labels={**task.spec.container_spec.labels, CONFINED_LABEL: ""})
    return replace(task, spec=replace(task.spec, container_spec=container))


def _without_name_scopes(task: Task) -> Task:
    """Nodes get the scopes of names only with the endpoints."""
    if task.spec is None or not any(each.stack_aliases or each.hostname_scope for each in task.spec.networks):
        return task
    networks = [replace(each, stack_aliases=[], hostname_scope="") for each in task.spec.networks]
    return replace(task, spec=replace(task.spec, networks=networks))
