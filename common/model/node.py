"""Defines nodes and the cluster object."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated

from msgspec import field

from common.model.base import EPOCH, Object, Spec, Unsigned
from common.model.cluster_backups import BackupBranch, ClusterBackupPlan, ClusterBackupStatus
from common.model.compose_import import ComposeImport
from common.model.dashboard_domain import DashboardDomain
from common.model.disk_consumer import DiskConsumer
from common.model.duty import OverdueDuty
from common.model.image_updates import ImageCheckStatus
from common.model.overload import Overload
from common.model.policy import (
    Mask,
    Policy,
)
from common.model.registry import RegistryConfig
from common.model.service import SECOND
from common.model.shared import Driver, GenericResource, Platform
from common.model.slot_pin import AnonymousVolume
from common.model.task import NetworkAttachment
from common.model.volume_copy import VolumeCopy
from common.model.volume_restore import VolumeRestore
from common.model.web import ProxyListenConfig, WebConfig


class NodeSpec(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Holds a node's settings. `role` is worker or manager, and `availability` is active, pause or drain."""

    name: str = ""
    labels: dict[str, str] = {}
    role: str = "worker"
    availability: str = "active"


class NodeResources(Spec, frozen=True, kw_only=True):
    nano_cpus: int = 0
    memory_bytes: int = 0
    generic_resources: list[GenericResource] = []


class Plugin(Spec, omit_defaults=False, frozen=True, kw_only=True):
    type: str
    name: str


class EngineDescription(Spec, frozen=True, kw_only=True):
    engine_version: str = ""
    labels: dict[str, str] = {}
    plugins: list[Plugin] = []


class TLSInfo(Spec, frozen=True, kw_only=True):
    trust_root: str = ""
    cert_issuer_subject: str = ""
    cert_issuer_public_key: str = ""


class WireGuard(Spec, frozen=True, kw_only=True):
    """Holds a node's WireGuard UDP port on its data path address, and its base64 public keys.

    `next_key` is announced before it is used, so that peers already know it.
    """

    key: str
    next_key: str = ""
    port: int = 51820


class HostedRepository(Spec, frozen=True, kw_only=True):
    """Describes a node's copy of a backup repository. `snapshots_digest` is "" if it has no snapshots. `size` is in bytes."""

    snapshots_digest: str = ""
    size: int = 0


class NodeCheckFailure(Spec, frozen=True, kw_only=True):
    """Records an error or warning from a node's own doctor checks."""

    topic: str
    level: str
    text: str
    remedy: str = ""


class NodeDescription(Spec, frozen=True, kw_only=True):
    """Holds what a worker reports about itself at the start of a session and on every change.

    - `data_path`: the address for overlay traffic; empty on a standalone node.
    - `data_path_sources`: other addresses from which that traffic may come; None if not reported.
    - `preserves_client_ip`: its tasks see the real client address on published ports, whichever node accepted the connection.
    - `peer_address`: the host:port at which it serves blobs to other nodes, if it does.
    - `subnets`, `local_network_subnets`: the subnets of the host, and those of its local networks.
    - `taken_ports`: service ports such as `22/tcp` that host processes use, so the node does not route them to the services.
    - `awaited_ports`: published ports that are free, but left to a process that used them in the last five minutes.
    - `blocking_firewall_chain`: a chain of the host's own firewall that drops container traffic, if there is one.
    - `forwarding_error`: why it cannot restore a sysctl that container traffic needs, if it cannot.
    - `interface_error`: a change of its address or MTU to which it cannot adapt, with the remedy.
    - `known_keys`: the digests of the cluster keys that it holds as a manager.
    - `wireguard`: None if it does not support encrypted networks.
    - `features`: a frozen list, without which a manager of 0.8.0 refuses the node. This release does not read it.
    - `removed_volumes`: the IDs of the Volumes that it has removed or never had.
    - `volumes`: its volume names; None if not reported or too many. `volume_stacks`: their stacks.
    - `preview_volumes`: the names of its volumes and replicas that belong to previews, by preview ID.
    - `volume_fingerprints`: of each volume's driver options, by name (common/ids.py); None if not reported.
    - `volume_copies`: the lineage and epoch of its volumes and replicas, by name; None if not reported or too many.
    - `backup_repositories`: the repositories that it hosts, by target name.
    - `anonymous_volumes`: those of `shoal up` tasks; None if not reported.
    - `current_anonymous_volumes`: those that their slot's next task would mount, by name. Global services have slot 0.
    - `host_paths`: the state (common/model/slot_pin.py) of the services' host items (common/specs/host_items.py), by key.
    - `unchecked_host_paths`: the keys whose check hangs or has failed; None if not reported.
    - `standby_pulls`: the IDs of the services whose images it is pulling for a failover or a move.
    - `standby_errors`: why it lacks such images, by service ID.
    - `standby_deferred`: those of `standby_errors` that it has only put off to save disk space, and would pull for a move.
    - `standby_versions`: the spec versions whose images it has pulled for a drain, by service ID; None if not reported.
    - `exposes_all_containers`: manager nodes can access all of its containers, not only those of tasks.
    - `has_docker`: Docker has a data directory on its host, so a first deploy must not skip it (worker/compose_import).
    - `docker_volumes`: the named volumes in that directory. They only cause warnings.
    - `proxy_error`: why its proxy cannot serve routes, if it cannot. `proxy_listen`: where that proxy listens.
    - `health_port_error`: why its proxy cannot listen on the health port, if it cannot.
    - `is_server`: no browser runs on it, so it serves no automatic `localhost` routes.
    - `is_development`: it runs with the `dev` setting. Such a node is never a server, and is its cluster's only node.
    - `haproxy_version`: the major and minor version; empty until its proxy has started.
    - `raw_config_errors`: HAProxy's error for each route whose raw lines it rejects.
    - `route_errors`: why its proxy has disabled a route or cannot use the route's certificate or error page, by route.
    - `suspected_routes`: the routes whose requests mostly fail on this node, and when it noticed that.
    - `routes_at_share`: the routes that hold as many of its proxy's connections as they are allowed to.
    - `free_space`: the approximate bytes available for volume replicas; None if not reported.
    - `devices`: the names of its CDI devices; None if not reported.
    - `runtimes`: the names of its OCI runtimes; None if not reported.
    - `disk_pressure`: its disk is nearly full (worker/disk/pressure.py), so new tasks prefer other nodes.
    - `disk_full`: the disk of its data or of its volumes has no free blocks or inodes.
    - `largest_disk_consumer`: what takes the most space, while the disk is under pressure or full.
    - `read_only_directory`: a data directory whose disk is read-only. The node disconnects after a minute of that.
    - `volume_pool_failed`: XFS has shut its volume pool down. The node disconnects after reporting this.
    - `confirmed_leases`: the `lease_id` of each task whose deadline its fencing watchdog enforces.
    - `is_leaving`: it is about to leave the cluster, so its silence is no stall.
    - `overdue_duties`: the daemon's duties that keep failing or make no progress.
    - `failed_checks`: of its disks and certificates; None until they have first run.
    - `certificate_expiry`: when the certificate that it holds expires, in Unix seconds; 0 if not reported.
    - `from_backup`: the description was restored from a cluster backup, and the node has not connected since.
    """

    hostname: str = ""
    platform: Platform = Platform()
    resources: NodeResources = NodeResources()
    engine: EngineDescription = EngineDescription()
    tls_info: TLSInfo | None = None
    data_path: str = ""
    data_path_sources: list[str] | None = None
    preserves_client_ip: bool = field(name="ShowsClients", default=False)
    peer_address: str = field(name="Peers", default="")
    subnets: list[str] = []
    local_network_subnets: list[str] = field(name="OwnSubnets", default_factory=list)
    taken_ports: list[str] = []
    awaited_ports: list[str] = []
    blocking_firewall_chain: str = ""
    forwarding_error: str = ""
    interface_error: str = ""
    known_keys: list[str] = []
    wireguard: WireGuard | None = field(default=None, name="WireGuard")
    features: list[str] = field(name="TaskFields", default_factory=list)
    removed_volumes: list[str] = []
    volumes: list[str] | None = None
    volume_stacks: list[str] = []
    preview_volumes: dict[str, list[str]] = {}
    volume_fingerprints: dict[str, str] | None = field(name="VolumeMarks", default=None)
    volume_copies: dict[str, list[VolumeCopy]] | None = None
    backup_repositories: dict[str, HostedRepository] = {}
    anonymous_volumes: list[AnonymousVolume] | None = None
    current_anonymous_volumes: dict[str, AnonymousVolume] = {}
    host_paths: dict[str, str] = {}
    unchecked_host_paths: list[str] | None = None
    standby_pulls: list[str] = []
    standby_errors: Annotated[dict[str, str], Policy(mask=Mask.VALUES)] = {}
    standby_deferred: list[str] = []
    standby_versions: dict[str, int] | None = None
    exposes_all_containers: bool = field(name="Open", default=False)
    has_docker: bool = False
    docker_volumes: list[str] = []
    proxy_error: str = field(name="Web", default="")
    raw_config_errors: Annotated[dict[str, str], Policy(mask=Mask.VALUES)] = field(
        name="RawRefusals", default_factory=dict
    )
    route_errors: Annotated[dict[str, str], Policy(mask=Mask.VALUES)] = {}
    suspected_routes: dict[str, datetime] = {}
    routes_at_share: list[str] = []
    proxy_listen: ProxyListenConfig = ProxyListenConfig()
    health_port_error: str = ""
    is_server: bool = False
    is_development: bool = False
    haproxy_version: tuple[int, ...] = ()
    free_space: int | None = field(name="Room", default=None)
    disk_pressure: bool = False
    disk_full: bool = False
    largest_disk_consumer: DiskConsumer | None = None
    read_only_directory: str = ""
    volume_pool_failed: bool = False
    confirmed_leases: list[str] = []
    is_leaving: bool = False
    overdue_duties: list[OverdueDuty] = []
    failed_checks: list[NodeCheckFailure] | None = None
    certificate_expiry: int = 0
    from_backup: bool = False
    devices: list[str] | None = None
    runtimes: list[str] | None = None

    @property
    def serves_automatic_routes(self) -> bool:
        """Whether its proxy takes ports 80 and 443 for `localhost` routes that no project declares."""
        return not (self.is_server or self.is_development)


class NodeShutdown(Spec, frozen=True, kw_only=True):
    """Records a clean shutdown of a node's host, until its next daemon connects.

    - `evacuating`: the node waits for its tasks and volumes to move.
    - `loses_quorum`: the other managers have no quorum, so only tasks without volumes move.
    - `final_syncs`: by volume name, the time of a snapshot that was taken after all writers had stopped.
    """

    evacuating: bool = False
    loses_quorum: bool = False
    final_syncs: dict[str, datetime] = {}


MAX_CUT_OFF_WAIT = 300.0  # seconds; bounds the outage if all other hosts have really failed together
CUT_OFF_MESSAGE = "the manager reaches no other node"
ADDRESS_LOST_MESSAGE = "the manager has lost its own address"


class NodeStatus(Spec, frozen=True, kw_only=True):
    """Holds a node's status. `state` is unknown, down, ready or disconnected."""

    state: str = "unknown"
    message: str = ""
    addr: str = ""
    shutdown: NodeShutdown | None = None

    @property
    def is_in_service(self) -> bool:
        """Return whether the node is ready, and not shutting down."""
        return self.state == "ready" and self.shutdown is None

    @property
    def is_shutting_down(self) -> bool:
        return self.state == "ready" and self.shutdown is not None

    @property
    def is_cut_off(self) -> bool:
        """Return whether the node is silent, but stays ready because the manager's own network may have failed."""
        return self.state == "ready" and self.message in (CUT_OFF_MESSAGE, ADDRESS_LOST_MESSAGE)

    @property
    def is_silent(self) -> bool:
        """Return whether the managers receive no heartbeats from the node, whoever is at fault."""
        return self.state == "down" or self.is_cut_off

    @property
    def is_reachable(self) -> bool:
        return self.state == "ready" and not self.is_cut_off

    @property
    def may_have_failed(self) -> bool:
        """Return whether the node is silent, and the manager does not know that its own network is the cause."""
        return self.is_silent and self.message != ADDRESS_LOST_MESSAGE


class ManagerStatus(Spec, frozen=True, kw_only=True):
    leader: bool = False
    reachability: str = "unknown"
    addr: str = ""


class AttachedContainer(Spec, frozen=True, kw_only=True):
    """Describes a standalone container on a cluster network. `addresses` include the prefix length, and `names` are its DNS names."""

    container_id: str
    network_id: str
    addresses: list[str] = []
    names: list[str] = []


class Node(Object, frozen=True, kw_only=True):
    """Stores a node.

    - `attached_containers`: its attached containers, written by the manager that allocates their addresses
      (manager/api/networks/attachments.py).
    - `attachments`: the node's own addresses, set by the allocator. Published ports use them to reach tasks on other nodes.
    - `was_manager`, `demoted_at`: let a lagging manager distinguish a demotion from a promotion that it has not seen yet
      (manager/loops/cluster/roles.py).
    - `certified_until`: the expiry of its newest certificate, or EPOCH if it was not recorded (manager/api/cluster/ca.py).
    - `instance`: identifies the daemon process of the last session. A change may mean that another machine has the same identity.
    - `respecified_at`: the object version on which the last user change to `spec` was based.
    - `failed_checks`: unused. Earlier releases stored the result of polling the node here.
    - `overdue_leader_duties`: written by its manager as the leader, and outdated once it no longer leads.
    - `overloads`: by resource, written by manager/controllers/load.
    """

    spec: NodeSpec = NodeSpec()
    description: NodeDescription = NodeDescription()
    status: NodeStatus = NodeStatus()
    manager_status: ManagerStatus | None = None
    attached_containers: list[AttachedContainer] = field(name="Guests", default_factory=list)
    attachments: list[NetworkAttachment] = []
    was_manager: bool = field(name="Manages", default=False)
    demoted_at: datetime = EPOCH
    certified_until: datetime = EPOCH
    instance: str = ""
    respecified_at: int = 0
    failed_checks: list[NodeCheckFailure] = []
    overdue_leader_duties: list[OverdueDuty] = []
    overloads: dict[str, Overload] = {}


class Orchestration(Spec, omit_defaults=False, frozen=True, kw_only=True):
    task_history_retention_limit: int | None = 5


class RaftConfig(Spec, omit_defaults=False, frozen=True, kw_only=True):
    snapshot_interval: Unsigned = 10_000
    keep_old_snapshots: Unsigned | None = 0
    log_entries_for_slow_followers: Unsigned = 500
    election_tick: int = 10
    heartbeat_tick: int = 1


class DispatcherConfig(Spec, omit_defaults=False, frozen=True, kw_only=True):
    heartbeat_period: int = 5 * SECOND


class ExternalCA(Spec, frozen=True, kw_only=True):
    protocol: str = "cfssl"
    url: str = ""
    options: dict[str, str] = {}
    ca_cert: str = field(default="", name="CACert")


class CAConfig(Spec, frozen=True, kw_only=True):
    node_cert_expiry: int = 7776000 * SECOND
    external_cas: list[ExternalCA] = field(default_factory=list, name="ExternalCAs")
    signing_ca_cert: str = field(default="", name="SigningCACert")
    signing_ca_key: str = field(default="", name="SigningCAKey")
    force_rotate: Unsigned = 0


class EncryptionConfig(Spec, omit_defaults=False, frozen=True, kw_only=True):
    auto_lock_managers: bool = False


class TaskDefaults(Spec, frozen=True, kw_only=True):
    log_driver: Driver | None = None


class ClusterSpec(Spec, frozen=True, kw_only=True):
    """Corresponds to Docker's SwarmSpec."""

    name: str = "default"
    labels: dict[str, str] = {}
    orchestration: Orchestration = Orchestration()
    raft: RaftConfig = RaftConfig()
    dispatcher: DispatcherConfig = DispatcherConfig()
    ca_config: CAConfig = field(default_factory=CAConfig, name="CAConfig")
    encryption_config: EncryptionConfig = EncryptionConfig()
    task_defaults: TaskDefaults = TaskDefaults()


class JoinSecrets(Spec, frozen=True, kw_only=True):
    """Holds the secret parts of the join tokens, encrypted by the Vault."""

    worker: bytes = b""
    manager: bytes = b""


class JoinTokens(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Holds the join tokens as shown to clients. They are empty if the cluster does not accept joins."""

    worker: str = ""
    manager: str = ""


class RootCA(Spec, frozen=True, kw_only=True):
    """Holds a root CA that issues node certificates. It never leaves the managers.

    `sealed_key` is its private key, encrypted by the Vault, or empty with an external CA. `cross_signed` is this root's certificate
    signed by the previous root, for nodes that do not trust the new root yet.
    """

    certificate: str
    sealed_key: bytes = b""
    cross_signed: str = ""


class RootRotation(Spec, frozen=True, kw_only=True):
    """Holds the next root CA. It is first distributed, and starts `issuing` once all nodes trust it."""

    root: RootCA
    issuing: bool = False


class Cluster(Object, frozen=True, kw_only=True):
    """Stores cluster-wide settings and state.

    - `implicit`: the cluster was created on first start, not by `swarm init`, which therefore still succeeds once.
    - `key`, `next_key`: the digests of the current cluster key (empty for the initial one) and of its successor
      (manager/loops/cluster/key_rotation.py). Only managers hold the keys themselves.
    - `data_path_encryption`, `default_ipv6`: overlay networks inherit these (manager/state/network_defaults.py).
    - `ingress_fallback_subnets`: used if the nodes route all of `default_addr_pool`. Empty if the user has chosen that pool.
    - `places_all_volumes`: volumes of all services get placements, not only those deployed by `shoal up`.
    - `places_only_declared_volumes`: a user has turned off the pins of manager/state/volumes/default_pins.py.
    - `shared_paths`: the host directories that have the same content on all nodes, and therefore pin no task.
    - `auto_rebalance`: tasks are rebalanced when a node becomes available.
    - `auto_rebalance_stateless`: the same, but only for tasks that move unnoticed. `cluster create` enables this.
    - `rebalancing_stateless_only`: the running rebalance has that limit.
    - `rebalancing_since`: the start of the running rebalance, or None once it has finished.
    - `network_keys`: the number of requested key rotations for encrypted networks.
    - `opens_api_port`: version 0.8.0 or later has enabled the TCP API, which is the consent to open its port in firewalls.
    - `root_changes`: how often a root CA rotation has started or finished. Each change ends the sessions of the dashboard's domain.
    - `removed_nodes`: the certificate expiry of each node that was removed with a valid certificate (manager/auth/ca/removal.py).
    - `removed_at`: the removal time of recently removed nodes.
    - `grant_salt`: keeps former managers from deriving current grant keys (common/auth/grants.py).
    - `volume_restores`: the active in-place restores, and the most recent finished ones.
    - `compose_imports`: the same for imports from Docker Compose.
    - `recoveries`: how often the cluster was recovered from a backup target.
    - `backup_branches`: the restores and recoveries that led to this cluster, oldest first.
    - `backup_id`: replaces the cluster ID in the snapshots of a recovered cluster. Nodes receive it with their certificates.
    - `is_rehearsal`: the cluster was recovered as a drill, and must not act on anything that the real cluster uses.
    - `blocks_outbound`: the containers of that rehearsal reach only each other.
    - `skips_image_checks`: a user has turned off the daily check for outdated images. `image_check` describes the last one.
    - `tls_info.trust_root`: the root certificate that nodes must trust, or both roots during a rotation.
    """

    spec: ClusterSpec = ClusterSpec()
    tls_info: TLSInfo = TLSInfo()
    data_path_port: int = 4789
    data_path_encryption: bool = False
    default_ipv6: bool = field(name="DefaultIPv6", default=False)
    default_addr_pool: list[str] = field(default_factory=lambda: ["10.0.0.0/8"])
    ingress_fallback_subnets: list[str] = []
    subnet_size: int = 24
    join_secrets: JoinSecrets = JoinSecrets()
    unlock_key: bytes = b""  # encrypts managers' keys on disk, itself encrypted by the Vault; empty without autolock
    root_ca: RootCA | None = None
    root_rotation: RootRotation | None = None
    root_changes: int = 0
    removed_nodes: dict[str, datetime] = {}
    removed_at: dict[str, datetime] = {}
    grant_salt: bytes = b""
    key: str = ""
    next_key: str = ""
    registry: RegistryConfig = RegistryConfig()
    implicit: bool = False
    network_keys: int = 0
    opens_api_port: bool = False
    places_all_volumes: bool = field(name="Homes", default=False)
    places_only_declared_volumes: bool = False
    shared_paths: list[str] = []
    auto_rebalance: bool = field(name="Rebalances", default=False)
    auto_rebalance_stateless: bool = False
    rebalancing_stateless_only: bool = False
    rebalancing_since: datetime | None = field(name="Rebalancing", default=None)
    web: WebConfig = WebConfig()
    dashboard_domain: DashboardDomain | None = None
    backup_plan: ClusterBackupPlan | None = None
    declines_backups: bool = False  # a user has removed a backup plan, so adding a target creates none
    backup_status: ClusterBackupStatus = ClusterBackupStatus()
    volume_restores: list[VolumeRestore] = []
    compose_imports: list[ComposeImport] = []
    recoveries: int = 0
    backup_branches: list[BackupBranch] = []
    backup_id: str = ""
    is_rehearsal: bool = False
    blocks_outbound: bool = False
    skips_image_checks: bool = False
    image_check: ImageCheckStatus = ImageCheckStatus()
