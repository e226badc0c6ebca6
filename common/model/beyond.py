"""What tasks have beyond Docker's services, and which of it a node has to know.

A node of an earlier release would leave out what it does not know: a container without its devices, or a port that is open to
everybody. So each node says what it knows, and gets no tasks that need more.
"""

from __future__ import annotations

from collections.abc import Iterable

from common.model.service import ContainerSpec, NetworkAttachmentConfig, Placement, PortConfig, ServiceSpec, TaskSpec

CONTAINER_EXTENSIONS = (
    "domainname", "privileged", "devices", "security_opt", "shm_size", "ipc_mode", "pid_mode", "userns_mode", "uts_mode", "cgroupns_mode",
    "runtime", "annotations", "device_cgroup_rules", "device_requests", "cpu_shares", "cpu_period", "cpu_quota", "cpu_realtime_period",
    "cpu_realtime_runtime", "cpuset_cpus", "blkio_weight", "blkio_weight_device", "blkio_device_read_bps", "blkio_device_write_bps",
    "blkio_device_read_iops", "blkio_device_write_iops", "oom_kill_disable", "links", "container_name", "pull_policy", "post_start",
    "pre_stop", "on_change", "on_unhealthy",
)  # fmt: skip
EXTENSION_FIELDS: dict[type[object], tuple[str, ...]] = {
    ServiceSpec: ("depends_on", "confined", "web", "one_by_one", "canary", "autoscale", "traefik", "schedule"),
    ContainerSpec: CONTAINER_EXTENSIONS,
    Placement: ("pinned",),
    NetworkAttachmentConfig: ("ipv4_address", "ipv6_address", "gw_priority", "mac_address"),
    PortConfig: ("host_ip", "policy", "health_port", "proxy_protocol"),
}  # all fields that Docker's specs of services do not have
HOST_IP, IMAGE_MOUNT, MAC_ADDRESS = "port.host_ip", "mount.image", "network.mac_address"
ON_CHANGE = "on_change"
OPTIONAL_FEATURES = (ON_CHANGE, "on_unhealthy")  # tasks of nodes that do not know these are replaced instead
USERS = "users"  # no field of a task: a manager without it could not go on with a log that has users
RECEIVERS = "receivers"  # nor is this
TOKENS = "tokens"  # nor this: it would lose users' further tokens
STOPPED = "stopped"  # nor this: it would go on with the tasks of services that were stopped
WEB = "web"  # nor this: certificates are in the log, and it would forget services' addresses
BACKUP_TARGETS = "backup targets"  # nor this: they are in the log
CANARY = "canary"  # nor this: it would not wait before it updates the other tasks
REGISTRY_CREDENTIALS = "registry accounts"  # nor this: they are in the log
SCHEDULES = "schedules"  # nor this: it would run such jobs at once, and then never again
REBALANCING = "rebalancing"  # nor this: it would leave two tasks in a slot
VOLUME_PLACEMENTS = "volume homes"  # nor this: it would send tasks away from their data
AUTOSCALE = "autoscale"  # nor this: it would lose the rule, and a node without it does not tell what tasks use
SUPPORTED_FEATURES = [
    *CONTAINER_EXTENSIONS,
    HOST_IP,
    IMAGE_MOUNT,
    MAC_ADDRESS,
    USERS,
    RECEIVERS,
    TOKENS,
    STOPPED,
    WEB,
    VOLUME_PLACEMENTS,
    BACKUP_TARGETS,
    CANARY,
    REGISTRY_CREDENTIALS,
    AUTOSCALE,
    SCHEDULES,
    REBALANCING,
]  # by this version
LEGACY_FEATURES = (
    CONTAINER_EXTENSIONS[0],
    USERS,
)  # what nodes know that join without a word about it: they are of an earlier release
_DEFAULT_CONTAINER = ContainerSpec()


def required_features(spec: TaskSpec, ports: Iterable[PortConfig] = ()) -> set[str]:
    """What a node has to know for tasks of `spec` that publish `ports` there."""
    container = spec.container_spec or _DEFAULT_CONTAINER
    found = {name for name in CONTAINER_EXTENSIONS if getattr(container, name) != getattr(_DEFAULT_CONTAINER, name)}
    found.difference_update(OPTIONAL_FEATURES)
    if any(port.host_ip for port in ports):
        found.add(HOST_IP)
    if any(mount.type == "image" for mount in container.mounts):
        found.add(IMAGE_MOUNT)
    if any(network.mac_address for network in spec.networks):
        found.add(MAC_ADDRESS)
    return found
