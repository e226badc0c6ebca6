"""Maps each store change to the nodes whose assignments it affects, in constant time per change and node.

Nodes subscribe to the networks, secrets and configs that they use. Endpoints and peers are shared by many nodes, so they are
cached until they change.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Protocol

from msgspec.structs import replace

from common.compose.unhealthy import keeps_running_unhealthy
from common.model import (
    Cluster,
    ClusterCredentials,
    Config,
    Network,
    Node,
    PreviewGroup,
    RegistryContent,
    Secret,
    Service,
    Stack,
    Task,
    TaskState,
    Volume,
    VolumePlacement,
)
from common.protocol.wire import Peer, ServedHostname, ServiceEndpoint, WebSettings
from manager.dispatcher import backup_targets, endpoints, peers, proxy_config, registry_auth, volume_placements
from manager.dispatcher.standby_selections import StandbySelections
from manager.state.images.standby import find_service_placements, find_standby_groups, standby_group
from manager.state.services.holds import backend_ports
from manager.state.services.port_claims import port_claim
from manager.state.tasks.specs import (
    host_mode_ports,
    is_rolling_back,
    only_secrets_or_configs_differ,
    route_ports,
    task_route_ports,
)
from manager.store.base import ObjectChange, StoreView
from manager.store.host_path_keys import service_host_item_keys, service_read_only_path_keys
from manager.store.indices import networks_of_service


class AssignmentSubscriber(Protocol):
    """Receives change notifications for one node's assignments."""

    node_id: str

    def mark_dirty(self, kind: str, id: str) -> None:
        """Record that the object may have changed for this node."""

    def close(self, reason: str) -> None: ...


class SubscriptionIndex:
    """Marks changed objects as dirty for the nodes that need them. `unseal` decrypts data stored in an object, given its ID."""

    def __init__(
        self,
        unseal_secret: Callable[[Secret], Secret] = lambda secret: secret,
        unseal: Callable[[str, bytes], bytes] = lambda id, sealed: sealed,
    ) -> None:
        self.unseal = unseal
        self.unseal_secret = unseal_secret
        self._nodes: dict[str, AssignmentSubscriber] = {}
        self._subscribers: defaultdict[tuple[str, str], dict[str, AssignmentSubscriber]] = defaultdict(dict)
        self._endpoints: dict[str, ServiceEndpoint | None] = {}
        self._peers: dict[str, Peer | None] = {}
        self._route_ports: dict[str, dict[tuple[int, int], tuple[int, ...]]] = {}  # by service ID, then by versions
        self._served_hostnames: dict[str, ServedHostname] = {}
        self._proxy_settings: list[WebSettings | None] = []  # cache; empty until first use
        self.standby = StandbySelections(self._mark_standby_group)

    # -- subscriptions

    def register(self, subscriber: AssignmentSubscriber) -> None:
        """Register `subscriber` for its node, and close the node's previous session."""
        if (previous := self._nodes.get(subscriber.node_id)) is not None:
            previous.close("the node opened a new session")
        self._nodes[subscriber.node_id] = subscriber

    def unregister(self, subscriber: AssignmentSubscriber) -> None:
        if self._nodes.get(subscriber.node_id) is subscriber:
            del self._nodes[subscriber.node_id]

    def get(self, node_id: str) -> AssignmentSubscriber | None:
        return self._nodes.get(node_id)

    def subscribe(self, kind: str, id: str, subscriber: AssignmentSubscriber) -> None:
        self._subscribers[kind, id][subscriber.node_id] = subscriber

    def unsubscribe(self, kind: str, id: str, subscriber: AssignmentSubscriber) -> None:
        subscribers = self._subscribers[kind, id]
        if subscribers.get(subscriber.node_id) is subscriber:
            del subscribers[subscriber.node_id]
        if not subscribers:
            del self._subscribers[kind, id]

    def endpoint(self, view: StoreView, id: str) -> ServiceEndpoint | None:
        if id not in self._endpoints:
            self._endpoints[id] = endpoints.build_service_endpoint(view, id)
        return self._endpoints[id]

    def peer(self, view: StoreView, id: str) -> Peer | None:
        if id not in self._peers:
            self._peers[id] = peers.build_network_peer(view, id)
        return self._peers[id]

    def route_ports(self, service: Service, task: Task) -> tuple[int, ...]:
        """Return `task_route_ports`, which parses the service's routes and is the same for all tasks of a spec version."""
        cached, key = self._route_ports.setdefault(service.id, {}), (service.version.index, task.spec_version.index)
        if key not in cached:
            cached[key] = task_route_ports(service, task)
        return cached[key]

    def proxy_settings(self, view: StoreView) -> WebSettings | None:
        if not self._proxy_settings:
            self._proxy_settings.append(proxy_config.build_proxy_settings(view, self.unseal_secret))
        return self._proxy_settings[0]

    def served_hostname(self, view: StoreView, name: str) -> ServedHostname | None:
        if name not in self._served_hostnames and (
            built := proxy_config.build_served_hostname(view, name, self.unseal)
        ):
            self._served_hostnames[name] = built
        return self._served_hostnames.get(name)

    # -- change propagation

    def apply_change(self, view: StoreView, change: ObjectChange) -> None:
        if isinstance(change.object, Task):  # by far the most common case
            self._mark_task(view, change)
            return
        self._mark_proxy_objects(change)
        self._mark_backup_targets(view, change)
        match change.object:
            case Service():
                self._mark_service(view, change)
                self._mark_host_paths(change)
            case Stack():
                self._mark_project_files(view, change)
            case Network(id=id):
                self._mark_network(view, id, change)
            case Secret(id=id):
                self._mark_subscribers("secrets", id, id)
            case Config(id=id):
                self._mark_subscribers("configs", id, id)
            case Node():
                self._mark_node(view, change)
            case Cluster():
                self._mark_cluster(change)
            case RegistryContent(id=id):
                self._mark_content(id, change)
            case Volume(id=id):
                self._mark_volume(id)
            case VolumePlacement():
                self._mark_placement(change)
            case PreviewGroup() as group:
                self.mark_endpoints_dirty(endpoints.endpoints_affected_by_preview_group(view, group))
            case ClusterCredentials():
                for id in registry_auth.services_using_credentials(view, change.object):
                    self._mark_credentials(view, id)

    def _mark_proxy_objects(self, change: ObjectChange) -> None:
        for id in proxy_config.affected_proxy_object_ids(change):
            if id == proxy_config.SETTINGS_ID:
                self._proxy_settings.clear()
            for subscriber in self._nodes.values():
                subscriber.mark_dirty("web" if id == proxy_config.SETTINGS_ID else "certificates", id)
        for name in proxy_config.affected_listed_hostnames(change):
            self._served_hostnames.pop(name, None)
            for subscriber in self._nodes.values():
                subscriber.mark_dirty("hostnames", name)

    def _mark_backup_targets(self, view: StoreView, change: ObjectChange) -> None:
        for name in backup_targets.affected_backup_targets(view, change):
            for subscriber in self._nodes.values():
                subscriber.mark_dirty("targets", name)

    def _mark_task(self, view: StoreView, change: ObjectChange) -> None:
        before, after = change.as_tasks()
        if not _only_status_changed(before, after):
            for task in (before, after):
                if task is not None and task.node_id in self._nodes:
                    self._nodes[task.node_id].mark_dirty("tasks", task.id)
        if (before and before.image_wait) or (after and after.image_wait):
            self.standby.refresh_image_wait(view, before, after)
        if (before and before.networks_attachments) or (after and after.networks_attachments):
            self.mark_endpoints_dirty(endpoints.endpoints_affected_by_task(before, after))
            self._mark_peers(peers.peers_affected_by_task(view, before, after))
        if (changed := after or before) and (service := view.get(Service, changed.service_id)):
            self.mark_endpoints_dirty(endpoints.endpoints_affected_by_hold(view, service))

    def _mark_service(self, view: StoreView, change: ObjectChange) -> None:
        self._route_ports.pop(change.object.id, None)
        services = [s for s in (change.before, change.after) if isinstance(s, Service)]
        networks = dict.fromkeys(id for service in services for id in networks_of_service(service))
        self.mark_endpoints_dirty(endpoints.endpoint_id(change.object.id, network_id) for network_id in networks)
        for service in services:
            self.mark_endpoints_dirty(endpoints.endpoints_affected_by_hold(view, service))
        self.mark_endpoints_dirty(endpoints.endpoints_affected_by_names(view, services))
        if _backend_ports_changed(services[0], services[-1]) or _host_port_claim_changed(services[0], services[-1]):
            self._mark_service_tasks(view, change.object.id)
        if len({service.credentials for service in services}) > 1:
            self._mark_credentials(view, change.object.id)
        if len(services) > 1 and (_spec_changed_in_place(*services) or _route_ports_changed(*services)):
            self._mark_service_tasks(view, change.object.id)
        if services[0].image_copies != services[-1].image_copies:
            self._mark_service_tasks(view, change.object.id)
        if len(services) == 1 or _affects_standby(*services):
            self.standby.refresh_service(view, change.object.id)
            for service in services:
                self._mark_standby_service(service)
                for placement in find_service_placements(view, service):
                    self._mark_placement(ObjectChange(placement, placement))

    def _mark_host_paths(self, change: ObjectChange) -> None:
        """Mark the host items that a service starts or stops using. Every node reports them."""
        before, after = change.before, change.after
        if isinstance(before, Service) and isinstance(after, Service) and before.spec is after.spec:
            return
        for key, _ in sorted(_requested_host_items(before) ^ _requested_host_items(after)):
            for subscriber in self._nodes.values():
                subscriber.mark_dirty("host_paths", key)

    def _mark_standby_service(self, service: Service) -> None:
        group = standby_group(service)
        self._mark_subscribers("standby", group, group)
        self._mark_subscribers("standby", group, service.id, as_kind="accounts")

    def _mark_standby_group(self, node_id: str, group: str) -> None:
        if node_id in self._nodes:
            self._nodes[node_id].mark_dirty("standby", group)

    def _mark_standby_node(self, view: StoreView, node_id: str) -> None:
        for placement in view.find(VolumePlacement, "node", node_id):
            for group in find_standby_groups(view, placement):
                self._nodes[node_id].mark_dirty("standby", group)

    def _mark_service_tasks(self, view: StoreView, service_id: str) -> None:
        for task in view.find(Task, "service", service_id):
            if task.node_id in self._nodes:
                self._nodes[task.node_id].mark_dirty("tasks", task.id)

    def _mark_volume(self, id: str) -> None:
        for subscriber in self._nodes.values():
            subscriber.mark_dirty("volumes", id)

    def _mark_project_files(self, view: StoreView, change: ObjectChange) -> None:
        before = change.before.files if isinstance(change.before, Stack) else {}
        after = change.after.files if isinstance(change.after, Stack) else {}
        changed = (volume for volume in before | after if before.get(volume) != after.get(volume))
        for volume in changed:
            for service in view.find(Service, "volume", volume):
                self._mark_service_tasks(view, service.id)

    def _mark_credentials(self, view: StoreView, service_id: str) -> None:
        if service := view.get(Service, service_id):
            self._mark_standby_service(service)
        for task in view.find(Task, "service", service_id):
            if task.node_id in self._nodes:
                self._nodes[task.node_id].mark_dirty("tasks", task.id)
                self._nodes[task.node_id].mark_dirty("accounts", service_id)

    def _mark_network(self, view: StoreView, id: str, change: ObjectChange) -> None:
        network = change.object
        assert isinstance(network, Network)
        everywhere = network.spec.ingress
        for subscriber in list(self._nodes.values() if everywhere else self._subscribers_of("networks", id)):
            subscriber.mark_dirty("networks", id)
        if isinstance(change.before, Network) and change.before.encrypted != network.encrypted:
            self._mark_peers(peers.peer_ids_on_network(view, id))
        # Tasks embed their networks. Networks change rarely, so scanning their tasks is acceptable.
        for task in view.find(Task, "network", id):
            if task.node_id in self._nodes:
                self._nodes[task.node_id].mark_dirty("tasks", task.id)
        self.mark_endpoints_dirty(
            endpoints.endpoint_id(service.id, id) for service in view.find(Service, "network", id)
        )

    def _mark_node(self, view: StoreView, change: ObjectChange) -> None:
        before, after = change.before, change.after
        assert isinstance(before, Node | None)
        assert isinstance(after, Node | None)
        self._mark_peers(peers.peers_affected_by_node(view, before, after))
        self.mark_endpoints_dirty(endpoints.endpoints_affected_by_node(view, before, after))
        for placement in volume_placements.placements_affected_by_node(view, change):
            self._mark_placement(ObjectChange(placement, placement))
        self.standby.refresh_node(view, change.object.id, before, after)
        subscriber = self._nodes.get(change.object.id)
        if subscriber is not None and after is None:
            subscriber.close("the node was removed from the cluster")
        elif subscriber is not None:
            self._mark_attached_networks(change)
            if before and after and before.spec != after.spec:  # constraints depend on its labels and role
                self._mark_standby_node(view, after.id)

    def _mark_placement(self, change: ObjectChange) -> None:
        for node_id in volume_placements.nodes_affected_by_placement(change):
            if node_id in self._nodes:
                self._nodes[node_id].mark_dirty("homes", change.object.id)

    def _mark_cluster(self, change: ObjectChange) -> None:
        """Invalidate all peers if the data path port changed. A cluster sets the port once, when it has few peers."""
        ports = [c.data_path_port for c in (change.before, change.after) if isinstance(c, Cluster)]
        if len(set(ports)) > 1:
            self._mark_peers(list(self._peers))

    def _mark_content(self, id: str, change: ObjectChange) -> None:
        node_lists = [c.assigned_nodes for c in (change.before, change.after) if isinstance(c, RegistryContent)]
        for node_id in dict.fromkeys(node_id for ids in node_lists for node_id in ids):
            if node_id in self._nodes:
                self._nodes[node_id].mark_dirty("holds", id)

    def _mark_peers(self, ids: Iterable[str]) -> None:
        for id in ids:
            self._peers.pop(id, None)
            self._mark_subscribers("networks", peers.peer_network_id(id), id, as_kind="peers")

    def _mark_attached_networks(self, change: ObjectChange) -> None:
        before, after = ([*n.attached_containers] if isinstance(n, Node) else [] for n in (change.before, change.after))
        for guest in [guest for guest in (*before, *after) if guest not in before or guest not in after]:
            self._nodes[change.object.id].mark_dirty("networks", guest.network_id)

    def mark_endpoints_dirty(self, ids: Iterable[str]) -> None:
        """Invalidate these endpoints and mark them dirty for the nodes on their networks."""
        for id in ids:
            self._endpoints.pop(id, None)
            self._mark_subscribers("networks", id.partition("/")[2], id, as_kind="endpoints")

    def _mark_subscribers(self, kind: str, id: str, dirty_id: str, *, as_kind: str = "") -> None:
        for subscriber in self._subscribers_of(kind, id):
            subscriber.mark_dirty(as_kind or kind, dirty_id)

    def _subscribers_of(self, kind: str, id: str) -> Iterable[AssignmentSubscriber]:
        return tuple(self._subscribers.get((kind, id), {}).values())


def _only_status_changed(before: Task | None, after: Task | None) -> bool:
    """Return whether only the worker-reported status changed. Most changes are of this kind and need not be sent back to the worker."""
    if before is None or after is None or before.status.state.order < TaskState.ASSIGNED.order:
        return False
    if before.status.state.terminal != after.status.state.terminal:
        return False
    return replace(before, status=after.status, version=after.version, updated_at=after.updated_at) == after


def _affects_standby(before: Service, after: Service) -> bool:
    return (
        before.spec != after.spec
        or before.image_copies != after.image_copies
        or before.pending_delete != after.pending_delete
    )


def _backend_ports_changed(before: Service, after: Service) -> bool:
    if backend_ports(before) != backend_ports(after):
        return True
    has_policy_changed = before.policy != after.policy or is_rolling_back(before) != is_rolling_back(after)
    return bool(backend_ports(after)) and has_policy_changed


def _host_port_claim_changed(before: Service, after: Service) -> bool:
    has_host_ports = bool(host_mode_ports(before.spec) or host_mode_ports(after.spec))
    return has_host_ports and port_claim(before) != port_claim(after)


def _route_ports_changed(before: Service, after: Service) -> bool:
    """Return whether `Task.route_ports` may have changed for the service's existing tasks."""
    if before.spec is after.spec and before.stopped == after.stopped and before.past_ports is after.past_ports:
        return False
    return bool(route_ports(before.spec) or route_ports(after.spec))


def _spec_changed_in_place(before: Service, after: Service) -> bool:
    """Return whether running tasks must be sent again because their spec changed in place.

    Three things can change in place: secrets and configs (manager/state/tasks/specs.py), volume labels, and whether unhealthy tasks keep
    running.
    """
    old, new = before.spec, after.spec
    if old is new or before.spec_version != after.spec_version:
        return False
    old_container, new_container = old.task_template.container_spec, new.task_template.container_spec
    if old_container and new_container and old_container.mounts != new_container.mounts:
        return True
    policies = {keeps_running_unhealthy(spec.labels, spec.task_template) for spec in (old, new)}
    return len(policies) > 1 or (
        old.task_template is not new.task_template
        and only_secrets_or_configs_differ(old.task_template, new.task_template)
    )


def _requested_host_items(service: object) -> set[tuple[str, bool]]:
    """Return each key, and whether it is a read-only path."""
    if not isinstance(service, Service):
        return set()
    read_only = service_read_only_path_keys(service)
    return {(key, key in read_only) for key in service_host_item_keys(service)}
