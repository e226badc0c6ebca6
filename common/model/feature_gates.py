"""Lists Shoal's extensions to Docker services and the feature gates that nodes advertise.

A node from an earlier release would silently drop unknown fields, leaving a container without its devices or a port open on all
addresses. Each node therefore advertises its features and is assigned only tasks that it supports.
"""

from __future__ import annotations

from collections.abc import Iterable

from common.model.service import ContainerSpec, NetworkAttachmentConfig, Placement, PortConfig, ServiceSpec, TaskSpec
from common.model.shared import Mount
from common.one_off import ONE_OFF_LABEL
from common.project_paths import PATH_KIND_LABEL, is_files_image

CONTAINER_EXTENSIONS = (
    "domainname", "privileged", "devices", "security_opt", "shm_size", "ipc_mode", "pid_mode", "userns_mode", "uts_mode", "cgroupns_mode",
    "runtime", "annotations", "device_cgroup_rules", "device_requests", "cpu_shares", "cpu_period", "cpu_quota", "cpu_realtime_period",
    "cpu_realtime_runtime", "cpuset_cpus", "blkio_weight", "blkio_weight_device", "blkio_device_read_bps", "blkio_device_write_bps",
    "blkio_device_read_iops", "blkio_device_write_iops", "oom_kill_disable", "links", "container_name", "pull_policy", "post_start",
    "pre_stop", "on_change", "on_unhealthy",
)  # fmt: skip
# all fields that Docker's service specs lack
EXTENSION_FIELDS: dict[type[object], tuple[str, ...]] = {
    ServiceSpec: (
        "depends_on", "confined", "web", "one_by_one", "canary", "autoscale", "traefik", "schedule", "traefik_middlewares",
    ),
    ContainerSpec: CONTAINER_EXTENSIONS,
    Placement: ("pinned",),
    NetworkAttachmentConfig: ("ipv4_address", "ipv6_address", "gw_priority", "mac_address"),
    PortConfig: ("host_ip", "policy", "health_port", "proxy_protocol"),
}  # fmt: skip
HOST_IP, IMAGE_MOUNT, MAC_ADDRESS = "port.host_ip", "mount.image", "network.mac_address"
ON_CHANGE = "on_change"
ROUTE_PORTS = "route ports"  # an older node would drop `Task.route_ports`, and its assignment digest would differ
BACKEND_PORTS = "backend ports"  # likewise for `Task.backend_ports`
DATA_PATH_PROBE = "data path probe"  # an older node would not send or report test packets
MOVE_REPORTS = "volume move reports"  # an older primary would never report that a final sync can start
OPTIONAL_FEATURES = (ON_CHANGE, "on_unhealthy")  # nodes without these replace the task instead
USERS = "users"  # gates from here on apply to managers; an older manager cannot read users in the log
RECEIVERS = "receivers"  # an older manager cannot read receivers in the log
TOKENS = "tokens"  # an older manager would drop users' additional tokens
STOPPED = "stopped"  # an older manager would keep running the tasks of stopped services
OPERATIONS = "managed operations"  # an older leader would stop services in any order, and never finish a restore
WEB = "web"  # an older manager cannot read certificates in the log, and would drop routes
BACKUP_TARGETS = "backup targets"  # an older manager cannot read targets in the log
CANARY = "canary"  # an older manager would update the remaining tasks without waiting
REGISTRY_CREDENTIALS = "registry accounts"  # an older manager cannot read credentials in the log
SCHEDULES = "schedules"  # an older manager would run scheduled jobs immediately, and only once
INTERVAL_SCHEDULES = "interval schedules"  # an older manager cannot evaluate `@every`
REBALANCING = "rebalancing"  # an older manager would leave two tasks in a slot
VOLUME_PLACEMENTS = "volume homes"  # an older manager would schedule tasks away from their data
AUTOSCALE = "autoscale"  # an older manager would drop the rule, and an older node reports no usage
VOLUME_REVERT = "volume revert"  # an older manager or node would treat a revert as a move, and keep the current data
ROUTE_OPTIONS = (
    "route options"  # an older manager or node would drop `deny`, `client_ca` and others (common/web/route_support.py)
)
DEPLOY_PROGRESS = "deploy progress"  # an older leader would not record it, and would wait for skipped migrations
STACK_VARIABLES = "stack variables"  # an older manager cannot read them in the log
ENV_FILES = "env files"  # an older manager would mix the variables of all imported files
STACK_BUILDS = "stack builds"  # an older leader would ignore the user of a followed stack, and requests to poll
SLOT_PINS = "slot pins"  # an older manager cannot read pins in the log
CLUSTER_BACKUPS = "cluster backups"  # an older leader would not take the scheduled backups
ONE_OFF = "one-off commands"  # an older node would not wait for the client, and an older leader would not clean up
LOG_SEARCH = "log search"  # an older manager or node would drop the pattern, and has no archived logs
IMAGE_COLLECTION = "image collection"  # an older manager would not record that a user pushed a collectible manifest
# An older manager would start a prepared task next to its predecessor, and an older node would give it empty anonymous volumes.
PREPARED_UPDATES = "prepared updates"
PROJECT_PATHS = "project paths"  # an older node would not copy a project's files into its volumes
# An older node would drop `Task.project_files`, and its assignment digest would differ.
FILE_GENERATIONS = "file generations"
LITERAL_BRACES = "literal braces"  # an older node would parse an application's braces as a template
DOCKER_SOCKET = "Docker's socket"  # an older node would not mount its own socket instead
MANUAL_FAILOVER = (
    "manual failover"  # an older manager cannot parse `failover_after: never`, and would drop the replicas
)
REPOSITORY_REPORTS = "repository reports"  # an older node does not report which backups it hosts
BACKUP_IDS = "backup IDs"  # an older node of a recovered cluster would expire the original cluster's backups
# An older manager would create unencrypted networks, and an older node cannot switch a network that is in use.
DATA_PATH_ENCRYPTION = "data path encryption"
PEER_SOURCES = "peer sources"  # an older node would drop `Peer.sources`, and its assignment digest would differ
PEER_LIVENESS = "peer liveness"  # likewise for `Peer.is_down` and `Peer.is_abandoned`
PLANNED_SHUTDOWNS = "planned shutdowns"  # an older manager would neither act on `NodeStatus.shutdown` nor clear it
IMPORT_FENCES = "import fences"  # an older manager or node would let Compose start an imported project again
CLUSTER_API = "cluster API"  # an older manager would not listen on the cluster's TCP port
RETAINED_DATA = "retained data"  # an older node would ignore the label that retains a Swarm service's data
STANDBY_IMAGES = "standby images"  # an older node would drop `Assignments.standby`, and its digest would differ
IMAGE_COPIES = "image copies"  # likewise for `Task.image_copies`
SLOT_HOSTNAMES = "slot hostnames"  # an older node would drop `Task.inherited_hostname`, and its digest would differ
SLOT_VOLUME_MOVES = "anonymous volume moves"  # an older manager or node would drop `VolumePlacement.owner`
COMPOSE_IMPORTS = "compose imports"  # an older manager would publish the stack early, and never finish the import
# The features that this release advertises.
SUPPORTED_FEATURES = [
    *CONTAINER_EXTENSIONS,
    HOST_IP,
    IMAGE_MOUNT,
    MAC_ADDRESS,
    ROUTE_PORTS,
    BACKEND_PORTS,
    DATA_PATH_PROBE,
    USERS,
    RECEIVERS,
    TOKENS,
    STOPPED,
    OPERATIONS,
    WEB,
    VOLUME_PLACEMENTS,
    BACKUP_TARGETS,
    CANARY,
    REGISTRY_CREDENTIALS,
    AUTOSCALE,
    SCHEDULES,
    INTERVAL_SCHEDULES,
    REBALANCING,
    ROUTE_OPTIONS,
    VOLUME_REVERT,
    DEPLOY_PROGRESS,
    STACK_VARIABLES,
    ENV_FILES,
    STACK_BUILDS,
    SLOT_PINS,
    CLUSTER_BACKUPS,
    BACKUP_IDS,
    REPOSITORY_REPORTS,
    ONE_OFF,
    LOG_SEARCH,
    IMAGE_COLLECTION,
    PROJECT_PATHS,
    FILE_GENERATIONS,
    PREPARED_UPDATES,
    LITERAL_BRACES,
    DOCKER_SOCKET,
    PLANNED_SHUTDOWNS,
    IMPORT_FENCES,
    CLUSTER_API,
    MOVE_REPORTS,
    DATA_PATH_ENCRYPTION,
    PEER_SOURCES,
    PEER_LIVENESS,
    MANUAL_FAILOVER,
    RETAINED_DATA,
    STANDBY_IMAGES,
    IMAGE_COPIES,
    SLOT_HOSTNAMES,
    SLOT_VOLUME_MOVES,
    COMPOSE_IMPORTS,
]
# assumed for older nodes that join without a feature list
LEGACY_FEATURES = (
    CONTAINER_EXTENSIONS[0],
    USERS,
)
_DEFAULT_CONTAINER = ContainerSpec()


def required_features(spec: TaskSpec, ports: Iterable[PortConfig] = ()) -> set[str]:
    """Return the features that a node needs to run tasks of `spec` that publish `ports` on it."""
    container = spec.container_spec or _DEFAULT_CONTAINER
    features = {name for name in CONTAINER_EXTENSIONS if getattr(container, name) != getattr(_DEFAULT_CONTAINER, name)}
    features.difference_update(OPTIONAL_FEATURES)
    if any(port.host_ip for port in ports):
        features.add(HOST_IP)
    if any(mount.type == "image" for mount in container.mounts):
        features.add(IMAGE_MOUNT)
    if any(map(_is_project_path, container.mounts)):
        features.add(PROJECT_PATHS)
    if any(network.mac_address for network in spec.networks):
        features.add(MAC_ADDRESS)
    if ONE_OFF_LABEL in container.labels:
        features.add(ONE_OFF)
    return features


def _is_project_path(mount: Mount) -> bool:
    if mount.volume_options:
        return PATH_KIND_LABEL in mount.volume_options.labels
    return mount.type == "image" and is_files_image(mount.source)
