"""Holds the feature strings that nodes send for the sake of 0.8.0 managers.

Such a manager refuses a node that lacks some of them, and withholds parts of the assignments for the others. Never add one:
a new feature depends on the cluster's version (manager/state/cluster_version.py).
"""

FEATURES_FOR_0_8_MANAGERS = (
    "domainname", "privileged", "devices", "security_opt", "shm_size", "ipc_mode", "pid_mode", "userns_mode",
    "uts_mode", "cgroupns_mode", "runtime", "annotations", "device_cgroup_rules", "device_requests", "cpu_shares",
    "cpu_period", "cpu_quota", "cpu_realtime_period", "cpu_realtime_runtime", "cpuset_cpus", "blkio_weight",
    "blkio_weight_device", "blkio_device_read_bps", "blkio_device_write_bps", "blkio_device_read_iops",
    "blkio_device_write_iops", "oom_kill_disable", "links", "container_name", "pull_policy", "post_start", "pre_stop",
    "on_change", "on_unhealthy", "local_networks", "network_mode", "volumes_from", "port.host_ip", "mount.image",
    "network.mac_address", "route ports", "data path probe", "users", "receivers", "tokens", "stopped", "web",
    "volume homes", "backup targets", "canary", "registry accounts", "autoscale", "schedules", "interval schedules",
    "rebalancing", "route options", "volume revert", "slot pins", "cluster backups", "backup IDs", "one-off commands",
    "log search", "image collection", "project paths", "prepared updates", "literal braces", "Docker's socket",
    "cluster API", "volume move reports", "data path encryption", "peer sources", "manual failover", "backend ports",
    "port holds", "connection drains", "managed operations", "deploy progress", "stack variables", "env files",
    "variable references", "empty env files", "stack builds", "build cancels", "Git logins", "stack webhooks",
    "repository reports", "file generations", "files subpaths", "planned shutdowns", "offered promises",
    "maintenance mode", "import fences", "peer liveness", "build records", "accepted images", "retained data",
    "standby images", "image waits", "image copies", "slot hostnames", "anonymous volume moves", "compose imports",
    "host path reports", "host item reports", "health URL", "endpoint dependencies", "stack aliases", "port claims",
    "sync journals", "former services", "deploy announcements", "heartbeat receivers", "previews", "strict stacks",
    "sidecar groups", "restore reserve", "cache eviction", "restore waits", "dashboard domain",
)  # fmt: skip
