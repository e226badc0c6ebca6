"""Lists Shoal's extensions to Docker services and the feature gates that nodes advertise.

A node from an earlier release would silently drop unknown fields. Each node therefore advertises its features, and
managers use a feature only with the nodes that have it.
"""

from __future__ import annotations

from common.model.service import ContainerSpec, NetworkAttachmentConfig, Placement, PortConfig, ServiceSpec

CONTAINER_EXTENSIONS = (
    "domainname", "privileged", "devices", "security_opt", "shm_size", "ipc_mode", "pid_mode", "userns_mode", "uts_mode", "cgroupns_mode",
    "runtime", "annotations", "device_cgroup_rules", "device_requests", "cpu_shares", "cpu_period", "cpu_quota", "cpu_realtime_period",
    "cpu_realtime_runtime", "cpuset_cpus", "blkio_weight", "blkio_weight_device", "blkio_device_read_bps", "blkio_device_write_bps",
    "blkio_device_read_iops", "blkio_device_write_iops", "oom_kill_disable", "links", "container_name", "pull_policy", "post_start",
    "pre_stop", "on_change", "on_unhealthy", "local_networks", "network_mode", "volumes_from",
)  # fmt: skip
# all fields that Docker's service specs lack
EXTENSION_FIELDS: dict[type[object], tuple[str, ...]] = {
    ServiceSpec: (
        "depends_on", "confined", "web", "one_by_one", "canary", "autoscale", "traefik", "schedule", "traefik_middlewares",
        "middleware_sources", "middleware_roles",
    ),
    ContainerSpec: CONTAINER_EXTENSIONS,
    Placement: ("pinned",),
    NetworkAttachmentConfig: (
        "ipv4_address", "ipv6_address", "gw_priority", "mac_address", "stack_aliases", "hostname_scope",
    ),
    PortConfig: ("host_ip", "policy", "health_port", "proxy_protocol"),
}  # fmt: skip

# Every supported release has these features. Nodes still advertise them, because the managers of earlier releases check them.
BASELINE_FEATURES = (
    "port.host_ip", "mount.image", "network.mac_address", "route ports", "data path probe", "users", "receivers",
    "tokens", "stopped", "web", "volume homes", "backup targets", "canary", "registry accounts", "autoscale",
    "schedules", "interval schedules", "rebalancing", "route options", "volume revert", "slot pins", "cluster backups",
    "backup IDs", "one-off commands", "log search", "image collection", "project paths", "prepared updates",
    "literal braces", "Docker's socket", "cluster API", "volume move reports", "data path encryption", "peer sources",
    "manual failover",
)  # fmt: skip

BACKEND_PORTS = "backend ports"  # an older node would drop `Task.backend_ports`
PORT_HOLDS = "port holds"  # an older node would hold all ports of a VIP, and require all of `Task.backend_ports`
OPERATIONS = "managed operations"  # an older leader would stop services in any order, and never finish a restore
DEPLOY_PROGRESS = "deploy progress"  # an older leader would not record it, and would wait for skipped migrations
STACK_VARIABLES = "stack variables"  # an older manager cannot read them in the log
ENV_FILES = "env files"  # an older manager would mix the variables of all imported files
VARIABLE_REFERENCES = "variable references"  # an older manager would not update the values that refer to a variable
EMPTY_ENV_FILES = "empty env files"  # an older manager would ignore their import
STACK_BUILDS = "stack builds"  # an older leader would ignore the user of a followed stack, and requests to poll
FILE_GENERATIONS = "file generations"  # an older node would drop `Task.project_files`
FILES_SUBPATHS = "files subpaths"  # an older node would deliver the whole project to the volume of one path
REPOSITORY_REPORTS = "repository reports"  # an older node does not report which backups it hosts
PEER_LIVENESS = "peer liveness"  # an older node would drop `Peer.is_down`
PLANNED_SHUTDOWNS = "planned shutdowns"  # an older manager would neither act on `NodeStatus.shutdown` nor clear it
MAINTENANCE = "maintenance mode"  # an older leader would reopen the routes
IMPORT_FENCES = "import fences"  # an older manager or node would let Compose start an imported project again
BUILD_RECORDS = "build records"  # an older manager would drop `RegistryManifest.builds`
ACCEPTED_IMAGES = "accepted images"  # an older manager would drop `Service.accepted_images`
RETAINED_DATA = "retained data"  # an older node would ignore the label that retains a Swarm service's data
STANDBY_IMAGES = "standby images"  # an older node would drop `Assignments.standby`
IMAGE_COPIES = "image copies"  # likewise for `Task.image_copies`
SLOT_HOSTNAMES = "slot hostnames"  # an older node would drop `Task.inherited_hostname`
SLOT_VOLUME_MOVES = "anonymous volume moves"  # an older manager or node would drop `VolumePlacement.owner`
COMPOSE_IMPORTS = "compose imports"  # an older manager would publish the stack early, and never finish the import
HOST_PATH_REPORTS = "host path reports"  # an older node would drop `Assignments.host_paths`
HOST_ITEM_REPORTS = "host item reports"  # an older node would take an image in `Assignments.host_paths` for a path
HEALTH_URL = "health URL"  # an older manager or node would drop `WebSettings.health_port`
SYNC_JOURNALS = "sync journals"  # an older node would not save the files that `watch` replaces in mounts
FORMER_SERVICES = "former services"  # an older node would drop `Task.former_services`
ENDPOINT_DEPENDENCIES = "endpoint dependencies"  # an older node would drop `ServiceEndpoint.requires` and `is_dormant`
CONNECTION_DRAINS = "connection drains"  # an older node would drop `Task.drains_connections`
PREVIEWS = "previews"  # an older manager cannot read them in the log, and an older node would not delete their data
STACK_ALIASES = "stack aliases"  # an older node would drop `ServiceEndpoint.stack_aliases`
PORT_CLAIMS = "port claims"  # an older node would drop `port_claim` of tasks and endpoints
IMAGE_WAITS = "image waits"  # an older manager would not ask its nodes to pull an image for a drain
DEPLOY_ANNOUNCEMENTS = "deploy announcements"  # an older leader would send nothing for the topic `deployed`
OFFERED_PROMISES = "offered promises"  # an older primary fences its tasks while the only manager reboots
STRICT_STACKS = (
    "strict stacks"  # an older manager would drop `StackVariables.is_strict` and `StackBuild.confirmed_commit`
)
BUILD_CANCELS = "build cancels"  # an older leader would build a canceled commit again after its next poll
GIT_LOGINS = "Git logins"  # an older manager would drop `Stack.sealed_login`
STACK_WEBHOOKS = "stack webhooks"  # an older manager would drop `Stack.webhook_secret`
SIDECARS = "sidecar groups"  # an older manager would separate them, and an older node would not order their stops
HEARTBEAT_RECEIVERS = "heartbeat receivers"  # an older leader would post alerts to the URL, and send no heartbeats
RESTORE_RESERVE = "restore reserve"  # an older manager would drop `VolumeRestore.use_reserve`
CACHE_EVICTION = "cache eviction"  # an older node would not report its pulls from the pull-through cache
RESTORE_WAITS = "restore waits"  # an older leader would start a scheduled volume empty after its node's removal
DASHBOARD_DOMAIN = "dashboard domain"  # an older manager would not reserve it, and an older proxy would route it
# The features that this release advertises.
SUPPORTED_FEATURES = [
    *CONTAINER_EXTENSIONS,
    *BASELINE_FEATURES,
    BACKEND_PORTS,
    PORT_HOLDS,
    CONNECTION_DRAINS,
    OPERATIONS,
    DEPLOY_PROGRESS,
    STACK_VARIABLES,
    ENV_FILES,
    VARIABLE_REFERENCES,
    EMPTY_ENV_FILES,
    STACK_BUILDS,
    BUILD_CANCELS,
    GIT_LOGINS,
    STACK_WEBHOOKS,
    REPOSITORY_REPORTS,
    FILE_GENERATIONS,
    FILES_SUBPATHS,
    PLANNED_SHUTDOWNS,
    OFFERED_PROMISES,
    MAINTENANCE,
    IMPORT_FENCES,
    PEER_LIVENESS,
    BUILD_RECORDS,
    ACCEPTED_IMAGES,
    RETAINED_DATA,
    STANDBY_IMAGES,
    IMAGE_WAITS,
    IMAGE_COPIES,
    SLOT_HOSTNAMES,
    SLOT_VOLUME_MOVES,
    COMPOSE_IMPORTS,
    HOST_PATH_REPORTS,
    HOST_ITEM_REPORTS,
    HEALTH_URL,
    ENDPOINT_DEPENDENCIES,
    STACK_ALIASES,
    PORT_CLAIMS,
    SYNC_JOURNALS,
    FORMER_SERVICES,
    DEPLOY_ANNOUNCEMENTS,
    HEARTBEAT_RECEIVERS,
    PREVIEWS,
    STRICT_STACKS,
    SIDECARS,
    RESTORE_RESERVE,
    CACHE_EVICTION,
    RESTORE_WAITS,
    DASHBOARD_DOMAIN,
]
