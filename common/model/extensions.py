"""Lists the fields of service specs that Docker lacks."""

from __future__ import annotations

from common.model.service import ContainerSpec, NetworkAttachmentConfig, Placement, PortConfig, ServiceSpec

CONTAINER_EXTENSIONS = (
    "domainname", "privileged", "devices", "security_opt", "shm_size", "ipc_mode", "pid_mode", "userns_mode", "uts_mode", "cgroupns_mode",
    "runtime", "annotations", "device_cgroup_rules", "device_requests", "cpu_shares", "cpu_period", "cpu_quota", "cpu_realtime_period",
    "cpu_realtime_runtime", "cpuset_cpus", "blkio_weight", "blkio_weight_device", "blkio_device_read_bps", "blkio_device_write_bps",
    "blkio_device_read_iops", "blkio_device_write_iops", "oom_kill_disable", "links", "container_name", "pull_policy", "post_start",
    "pre_stop", "on_change", "on_unhealthy", "local_networks", "network_mode", "volumes_from", "umask",
)  # fmt: skip
# all fields that Docker's service specs lack
EXTENSION_FIELDS: dict[type[object], tuple[str, ...]] = {
    ServiceSpec: (
        "depends_on", "confined", "web", "one_by_one", "canary", "autoscale", "traefik", "schedule", "traefik_middlewares",
        "middleware_sources", "middleware_roles", "from_commit",
    ),
    ContainerSpec: CONTAINER_EXTENSIONS,
    Placement: ("pinned",),
    NetworkAttachmentConfig: (
        "ipv4_address", "ipv6_address", "gw_priority", "mac_address", "stack_aliases", "hostname_scope", "omits_service_name",
    ),
    PortConfig: ("host_ip", "policy", "health_port", "proxy_protocol"),
}  # fmt: skip
