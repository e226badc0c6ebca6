"""Lists the programs that each benchmark runs.

They are checked up front because most start through nsenter, where a missing one shows up only as a server that never responds.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterable

_NODE_PROGRAMS = ("ip", "nsenter", "conmon", "crun", "busybox", "docker")
_LAB_PROGRAMS = (*_NODE_PROGRAMS, "nft", "tc")
# all other benchmarks need _NODE_PROGRAMS
_PROGRAMS_BY_BENCHMARK = {
    **dict.fromkeys(("consensus", "scheduler", "hollow", "scale", "stall", "mesh", "routed_services"), ()),
    **dict.fromkeys(("managers", "etcd_log", "hollow_etcd"), ("etcd",)),
    **dict.fromkeys(("reach", "changes", "project_files", "changed_file"), _LAB_PROGRAMS),
    "remote_up": (*_LAB_PROGRAMS, "ssh", "curl", "mkfs.ext4"),
    "follow": (*_LAB_PROGRAMS, "git", "curl", "ss"),
    "compose_import": (*_LAB_PROGRAMS, "ssh", "curl", "pgbench", "mkfs.ext4", "mkfs.xfs"),
    "server_move": (*_LAB_PROGRAMS, "ssh", "curl", "pgbench", "mkfs.ext4", "mkfs.xfs", "haproxy"),
    "failover": (*_LAB_PROGRAMS, "etcd", "haproxy"),
    "backend_release": (*_LAB_PROGRAMS, "nginx", "caddy"),
    "php_release": (*_LAB_PROGRAMS, "nginx", "php-fpm", "curl"),
    "server_maintenance": (*_LAB_PROGRAMS, "haproxy", "curl"),
    "app_failover": (*_LAB_PROGRAMS, "curl", "pgbench"),
    "outage": (*_LAB_PROGRAMS, "redis-cli"),
    "reboot": (*_LAB_PROGRAMS, "curl", "pgbench", "docker-registry", "skopeo", "mkfs.xfs"),
    "pull": (*_NODE_PROGRAMS, "docker-registry", "skopeo", "curl", "mkfs.ext4"),
    "serve": (*_NODE_PROGRAMS, "docker-registry", "curl", "ss"),
    "fanout": (*_LAB_PROGRAMS, "docker-registry", "skopeo", "mkfs.ext4"),
    "manifest_gets": (*_LAB_PROGRAMS, "docker-registry", "skopeo", "htpasswd"),
    "overlay": (*_LAB_PROGRAMS, "wg", "wireguard-go"),
    "overlay_vms": (*_LAB_PROGRAMS, "wg", "qemu-system-x86_64"),
    "anonymous": (*_NODE_PROGRAMS, "haproxy", "curl", "pebble"),
    "failing_site": (*_NODE_PROGRAMS, "haproxy", "curl"),
    "many_routes": (*_NODE_PROGRAMS, "haproxy", "curl"),
    "listed_hostnames": (*_LAB_PROGRAMS, "haproxy", "curl", "pebble", "ss"),
    "web": (*_NODE_PROGRAMS, "haproxy", "ab", "curl"),
    "web_posts": (*_NODE_PROGRAMS, "haproxy", "ab", "curl"),
    "recover": (*_LAB_PROGRAMS, "restic", "rsync", "mkfs.ext4"),
    "backup_download": (*_NODE_PROGRAMS, "restic", "mkfs.ext4"),
    "replication_cost": (*_LAB_PROGRAMS, "pgbench", "mkfs.xfs"),
    "replication_lag": (*_LAB_PROGRAMS, "pgbench", "mkfs.ext4", "mkfs.xfs", "mkfs.btrfs"),
    "routine_operations": (*_LAB_PROGRAMS, "pgbench", "mkfs.xfs", "restic"),
    "idle": (*_NODE_PROGRAMS, "haproxy", "git", "tar"),
    "footprint": (*_LAB_PROGRAMS, "pgbench", "haproxy", "restic", "mkfs.ext4"),
    "volume_pool": ("pgbench", "mkfs.ext4", "mkfs.xfs"),
    "cp": (*_NODE_PROGRAMS, "mkfs.ext4"),
    "everyday": (*_NODE_PROGRAMS, "dockerd", "docker-registry", "curl", "git", "haproxy", "openssl", "restic"),
    "hollow_release": ("git", "tar"),
}


def missing_programs(names: Iterable[str]) -> list[str]:
    needed = {program for name in names for program in _PROGRAMS_BY_BENCHMARK.get(name, _NODE_PROGRAMS)}
    return sorted(program for program in needed if shutil.which(program) is None)
