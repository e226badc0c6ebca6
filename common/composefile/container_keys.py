"""Lists the keys that describe a container, which services, jobs and `pre_start` hooks have in common."""

CONTAINER_KEYS = (
    *("image", "platform", "pull_policy", "pull_refresh_after", "command", "entrypoint", "working_dir", "init", "umask"),
    *("environment", "env_file", "labels", "label_file", "annotations", "logging", "stop_grace_period", "stop_signal"),
    *("user", "group_add", "cap_add", "cap_drop", "privileged", "read_only", "security_opt", "sysctls", "ulimits"),
    *("volumes", "volumes_from", "tmpfs", "shm_size", "secrets", "configs", "devices", "device_cgroup_rules", "gpus"),
    *("networks", "network_mode", "hostname", "domainname", "mac_address", "extra_hosts", "dns", "dns_opt", "dns_search"),
    *("cgroup", "cgroup_parent", "ipc", "pid", "userns_mode", "uts", "isolation", "runtime"),
    *("cpus", "cpuset", "cpu_period", "cpu_quota", "cpu_rt_period", "cpu_rt_runtime", "cpu_shares", "blkio_config"),
    *("mem_limit", "mem_reservation", "mem_swappiness", "memswap_limit", "oom_kill_disable", "oom_score_adj", "pids_limit"),
    *("cpu_count", "cpu_percent", "credential_spec", "models", "storage_opt", "use_api_socket"),
)  # fmt: skip
