"""Defines the Engine API's container types: ContainerConfig, HostConfig and NetworkingConfig.

Fields and defaults match the Docker Engine API. Sizes are in bytes and durations in nanoseconds, unless the name indicates
otherwise. Validation beyond types is in worker/engine.
"""

from __future__ import annotations

from typing import Any

from msgspec import field

from common.model.base import EngineSpec, Unsigned, Unsigned32
from common.model.policy import (
    DriverOptions,
    Plain,
)
from common.model.shared import HealthConfig, Mount, Ulimit


class ContainerConfig(EngineSpec, frozen=True, kw_only=True):
    hostname: str = ""
    domainname: str = ""
    user: str = ""
    attach_stdin: bool = False
    attach_stdout: bool = True
    attach_stderr: bool = True
    exposed_ports: dict[str, dict[str, Any]] = {}
    tty: bool = False
    open_stdin: bool = False
    stdin_once: bool = False
    env: list[str] = []
    cmd: list[str] | str | None = None
    healthcheck: HealthConfig | None = None
    args_escaped: bool = False
    image: str = ""
    volumes: dict[str, dict[str, Any]] | None = None
    working_dir: str = ""
    entrypoint: list[str] | str | None = None
    network_disabled: bool = False
    mac_address: str = ""
    on_build: list[str] | None = None
    labels: dict[str, str] = {}
    stop_signal: str = ""
    stop_timeout: int | None = None
    shell: list[str] | None = None


class PortBinding(EngineSpec, frozen=True, kw_only=True):
    host_ip: str = field(default="", name="HostIp")
    host_port: str = ""


class RestartPolicy(EngineSpec, frozen=True, kw_only=True):
    """Controls restarts. `name` is "" or "no", "always", "unless-stopped" or "on-failure". A `maximum_retry_count` of 0 is unlimited."""

    name: str = "no"
    maximum_retry_count: int = 0


class LogConfig(EngineSpec, frozen=True, kw_only=True):
    type: str = ""
    config: dict[str, str] = {}


class WeightDevice(EngineSpec, frozen=True, kw_only=True):
    path: Plain[str]
    weight: Plain[int] = 0


class ThrottleDevice(EngineSpec, frozen=True, kw_only=True):
    path: Plain[str]
    rate: Plain[Unsigned] = 0


class DeviceMapping(EngineSpec, frozen=True, kw_only=True):
    path_on_host: str
    path_in_container: str = ""
    cgroup_permissions: str = "rwm"


class DeviceRequest(EngineSpec, frozen=True, kw_only=True):
    """Requests devices such as GPUs. Omitted fields stay null, as in Docker."""

    driver: str = ""
    count: int = 0
    device_ids: list[str] | None = field(default=None, name="DeviceIDs")
    capabilities: list[list[str]] | None = None
    options: dict[str, str] | None = None


class Resources(EngineSpec, frozen=True, kw_only=True):
    """Holds the limits that `docker update` can also change. As in Docker, 0 means unset or unlimited, and -1 means unlimited swap."""

    cpu_shares: int = 0
    memory: int = 0
    cgroup_parent: str = ""
    blkio_weight: int = 0
    blkio_weight_device: list[WeightDevice] = []
    blkio_device_read_bps: list[ThrottleDevice] = []
    blkio_device_write_bps: list[ThrottleDevice] = []
    blkio_device_read_iops: list[ThrottleDevice] = field(default_factory=list, name="BlkioDeviceReadIOps")
    blkio_device_write_iops: list[ThrottleDevice] = field(default_factory=list, name="BlkioDeviceWriteIOps")
    cpu_period: int = 0
    cpu_quota: int = 0
    cpu_realtime_period: int = 0
    cpu_realtime_runtime: int = 0
    cpuset_cpus: str = ""
    cpuset_mems: str = ""
    devices: list[DeviceMapping] = []
    device_cgroup_rules: list[str] = []
    device_requests: list[DeviceRequest] = []
    memory_reservation: int = 0
    memory_swap: int = 0
    memory_swappiness: int | None = None
    nano_cpus: int = 0
    kernel_memory: int = 0
    kernel_memory_tcp: int = field(default=0, name="KernelMemoryTCP")
    oom_kill_disable: bool | None = None
    pids_limit: int | None = None
    ulimits: list[Ulimit] = []
    cpu_count: int = 0
    cpu_percent: int = 0
    io_maximum_iops: Unsigned = field(default=0, name="IOMaximumIOps")
    io_maximum_bandwidth: Unsigned = field(default=0, name="IOMaximumBandwidth")


class HostConfig(Resources, frozen=True, kw_only=True):
    binds: list[str] | None = None
    container_id_file: str = field(default="", name="ContainerIDFile")
    log_config: LogConfig = LogConfig()
    network_mode: str = "default"
    port_bindings: dict[str, list[PortBinding] | None] = {}
    restart_policy: RestartPolicy = RestartPolicy()
    auto_remove: bool = False
    volume_driver: str = ""
    volumes_from: list[str] | None = None
    mounts: list[Mount] = []
    console_size: list[int] = field(default_factory=lambda: [0, 0])
    annotations: dict[str, str] = {}
    cap_add: list[str] | None = None
    cap_drop: list[str] | None = None
    cgroupns_mode: str = ""
    dns: list[str] = []
    dns_options: list[str] = []
    dns_search: list[str] = []
    extra_hosts: list[str] | None = None
    group_add: list[str] | None = None
    ipc_mode: str = ""
    cgroup: str = ""
    links: list[str] | None = None
    oom_score_adj: int = 0
    pid_mode: str = ""
    privileged: bool = False
    publish_all_ports: bool = False
    readonly_rootfs: bool = False
    security_opt: list[str] | None = None
    storage_opt: DriverOptions = {}
    tmpfs: dict[str, str] = {}
    uts_mode: str = field(default="", name="UTSMode")
    userns_mode: str = ""
    shm_size: int = 0
    sysctls: dict[str, str] = {}
    runtime: str = ""
    isolation: str = ""
    masked_paths: list[str] | None = None
    readonly_paths: list[str] | None = None
    init: bool | None = None
    umask: Unsigned32 | None = None


class EndpointIPAMConfig(EngineSpec, omit_defaults=True, frozen=True, kw_only=True):
    ipv4_address: str = field(default="", name="IPv4Address")
    ipv6_address: str = field(default="", name="IPv6Address")
    link_local_ips: list[str] = field(default_factory=list, name="LinkLocalIPs")


class EndpointSettings(EngineSpec, frozen=True, kw_only=True):
    """Describes a container's endpoint on one network. Requested settings come first, followed by the assigned ones."""

    ipam_config: EndpointIPAMConfig | None = field(default=None, name="IPAMConfig")
    links: list[str] | None = None
    aliases: list[str] | None = None
    mac_address: str = ""
    driver_opts: dict[str, str] | None = None
    gw_priority: int = 0
    network_id: str = ""
    endpoint_id: str = ""
    gateway: str = ""
    ip_address: str = field(default="", name="IPAddress")
    ip_prefix_len: int = field(default=0, name="IPPrefixLen")
    ipv6_gateway: str = field(default="", name="IPv6Gateway")
    global_ipv6_address: str = field(default="", name="GlobalIPv6Address")
    global_ipv6_prefix_len: int = field(default=0, name="GlobalIPv6PrefixLen")
    dns_names: list[str] | None = field(default=None, name="DNSNames")


class NetworkingConfig(EngineSpec, frozen=True, kw_only=True):
    endpoints_config: dict[str, EndpointSettings | None] = {}
