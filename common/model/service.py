"""Services: what a user asks for. Swarm's ServiceSpec; durations in nanoseconds, memory in bytes, CPUs in 1e-9 CPU."""

from __future__ import annotations

from datetime import datetime
from typing import Any

from msgspec import field

from common.model.base import Object, Spec, Unsigned, Unsigned32, Version
from common.model.container import DeviceMapping, DeviceRequest, ThrottleDevice, WeightDevice
from common.model.shared import Driver, GenericResource, HealthConfig, Mount, Platform, Ulimit
from common.model.web import WebRoute

SECOND = 1_000_000_000


class FileTarget(Spec, omit_defaults=False, frozen=True, kw_only=True):
    name: str = ""
    uid: str = "0"
    gid: str = "0"
    mode: Unsigned32 = 0o444


class SecretReference(Spec, frozen=True, kw_only=True):
    file: FileTarget | None = None
    secret_id: str = ""
    secret_name: str = ""


class ConfigReference(Spec, frozen=True, kw_only=True):
    file: FileTarget | None = None
    runtime: dict[str, Any] | None = None
    config_id: str = ""
    config_name: str = ""


class CredentialSpec(Spec, frozen=True, kw_only=True):
    config: str = ""
    file: str = ""
    registry: str = ""


class SELinuxContext(Spec, frozen=True, kw_only=True):
    disable: bool = False
    user: str = ""
    role: str = ""
    type: str = ""
    level: str = ""


class SeccompOptions(Spec, frozen=True, kw_only=True):
    mode: str = ""
    profile: str = ""  # base64


class AppArmorOptions(Spec, frozen=True, kw_only=True):
    mode: str = ""


class Privileges(Spec, frozen=True, kw_only=True):
    credential_spec: CredentialSpec | None = None
    selinux_context: SELinuxContext | None = field(default=None, name="SELinuxContext")
    seccomp: SeccompOptions | None = None
    app_armor: AppArmorOptions | None = None
    no_new_privileges: bool = False


class DNSConfig(Spec, frozen=True, kw_only=True):
    nameservers: list[str] = []
    search: list[str] = []
    options: list[str] = []


class Hook(Spec, frozen=True, kw_only=True):
    """A command that runs in the container, by default as its own process does."""

    command: list[str] = []
    user: str = ""
    privileged: bool = False
    working_dir: str = ""
    env: list[str] = []


REPLACE, CONTINUE = "replace", "continue"  # what becomes of an unhealthy task


class TaskDeviceRequest(DeviceRequest, frozen=True, kw_only=True):
    """Without nulls: nodes and stored services of earlier versions have none here."""

    device_ids: list[str] = field(default_factory=list, name="DeviceIDs")
    capabilities: list[list[str]] = []
    options: dict[str, str] = {}


class ContainerSpec(Spec, frozen=True, kw_only=True):
    """The container of a task. `command` replaces the entrypoint, `args` the command; templates in hostname, env and mounts.

    From `domainname` on they are Shoal's own, as common/model/beyond.py lists them, with the meaning of the same fields of ContainerConfig
    and HostConfig. `container_name` is of the newest task that was started on a node. `pull_policy`: always asks the registry for each
    task, never takes what the node has, and "" or missing asks where it has nothing. `on_change`: the signal that tasks get where
    nothing but the content of their secrets and configs has changed, instead of being replaced. `on_unhealthy`: replace, continue, or ""
    for what the service's kind does (common/compose/unhealthy.py).
    """

    image: str = ""
    labels: dict[str, str] = {}
    command: list[str] = []
    args: list[str] = []
    hostname: str = ""
    env: list[str] = []
    dir: str = ""
    user: str = ""
    groups: list[str] = []
    privileges: Privileges | None = None
    tty: bool = False
    open_stdin: bool = False
    read_only: bool = False
    mounts: list[Mount] = []
    stop_signal: str = ""
    stop_grace_period: int | None = None
    healthcheck: HealthConfig | None = None
    hosts: list[str] = []
    dns_config: DNSConfig | None = field(default=None, name="DNSConfig")
    secrets: list[SecretReference] = []
    oom_score_adj: int = 0
    configs: list[ConfigReference] = []
    isolation: str = ""
    init: bool | None = None
    sysctls: dict[str, str] = {}
    capability_add: list[str] = []
    capability_drop: list[str] = []
    ulimits: list[Ulimit] = []
    domainname: str = ""
    privileged: bool = False
    devices: list[DeviceMapping] = []
    security_opt: list[str] = []  # beside `privileges`, which knows less
    shm_size: int = 0
    ipc_mode: str = ""
    pid_mode: str = field(default="", name="PidMode")
    userns_mode: str = ""
    uts_mode: str = field(default="", name="UTSMode")
    cgroupns_mode: str = ""
    runtime: str = ""
    annotations: dict[str, str] = {}
    device_cgroup_rules: list[str] = []
    device_requests: list[TaskDeviceRequest] = []
    cpu_shares: int = 0
    cpu_period: int = 0
    cpu_quota: int = 0
    cpu_realtime_period: int = 0
    cpu_realtime_runtime: int = 0
    cpuset_cpus: str = field(default="", name="CpusetCpus")
    blkio_weight: int = 0
    blkio_weight_device: list[WeightDevice] = []
    blkio_device_read_bps: list[ThrottleDevice] = []
    blkio_device_write_bps: list[ThrottleDevice] = []
    blkio_device_read_iops: list[ThrottleDevice] = field(default_factory=list, name="BlkioDeviceReadIOps")
    blkio_device_write_iops: list[ThrottleDevice] = field(default_factory=list, name="BlkioDeviceWriteIOps")
    oom_kill_disable: bool | None = None
    links: list[str] = []  # "db:database": another name that the service db has for these tasks alone
    container_name: str = ""
    pull_policy: str = ""
    post_start: list[Hook] = []
    pre_stop: list[Hook] = []
    on_change: str = ""
    on_unhealthy: str = ""


class NetworkAttachmentSpec(Spec, frozen=True, kw_only=True):
    container_id: str = ""


class Limit(Spec, frozen=True, kw_only=True):
    nano_cpus: int = 0
    memory_bytes: int = 0
    pids: int = 0


class Reservation(Spec, frozen=True, kw_only=True):
    nano_cpus: int = 0
    memory_bytes: int = 0
    generic_resources: list[GenericResource] = []


class ResourceRequirements(Spec, frozen=True, kw_only=True):
    limits: Limit | None = None
    reservations: Reservation | None = None
    swap_bytes: int | None = None
    memory_swappiness: int | None = None


class TaskRestartPolicy(Spec, frozen=True, kw_only=True):
    """`condition`: none, on-failure, any (the default)."""

    condition: str = "any"
    delay: int | None = None  # default 5 s
    max_attempts: Unsigned | None = None  # 0 and None: unlimited
    window: int | None = None


class SpreadOver(Spec, frozen=True, kw_only=True):
    spread_descriptor: str = ""


class PlacementPreference(Spec, frozen=True, kw_only=True):
    spread: SpreadOver | None = None


class NodePin(Spec, frozen=True, kw_only=True):
    """The one node that will do, and why, as a user reads it: "./data is a folder of node laptop"."""

    node_id: str = ""
    reason: str = ""


class Placement(Spec, frozen=True, kw_only=True):
    """`pinned` is Shoal's own."""

    constraints: list[str] = []
    preferences: list[PlacementPreference] = []
    max_replicas: Unsigned = 0
    platforms: list[Platform] = []
    pinned: NodePin | None = None


class NetworkAttachmentConfig(Spec, frozen=True, kw_only=True):
    target: str = ""  # name or id; an id once the service is stored
    aliases: list[str] = []
    driver_opts: dict[str, str] = {}
    ipv4_address: str = field(default="", name="IPv4Address")  # Shoal's own, for services of one task
    ipv6_address: str = field(default="", name="IPv6Address")
    gw_priority: int = 0  # Shoal's own: the network with the highest has the default route
    mac_address: str = ""  # Shoal's own, for services of one task


class TaskSpec(Spec, frozen=True, kw_only=True):
    plugin_spec: dict[str, Any] | None = None
    container_spec: ContainerSpec | None = None
    network_attachment_spec: NetworkAttachmentSpec | None = None
    resources: ResourceRequirements | None = None
    restart_policy: TaskRestartPolicy | None = None
    placement: Placement | None = None
    force_update: Unsigned = 0
    runtime: str = ""
    networks: list[NetworkAttachmentConfig] = []
    log_driver: Driver | None = None


class Replicated(Spec, omit_defaults=False, frozen=True, kw_only=True):
    replicas: Unsigned | None = 1


class Global(Spec, frozen=True, kw_only=True):
    pass


class ReplicatedJob(Spec, frozen=True, kw_only=True):
    max_concurrent: Unsigned | None = None
    total_completions: Unsigned | None = None


class GlobalJob(Spec, frozen=True, kw_only=True):
    pass


class ServiceMode(Spec, frozen=True, kw_only=True):
    replicated: Replicated | None = None
    global_: Global | None = field(default=None, name="Global")
    replicated_job: ReplicatedJob | None = None
    global_job: GlobalJob | None = None


class UpdateConfig(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """`failure_action`: pause, continue, rollback; `order`: stop-first, start-first; `parallelism` 0: all at once."""

    parallelism: Unsigned = 1
    delay: int = 0
    failure_action: str = "pause"
    monitor: int = 5 * SECOND
    max_failure_ratio: float = 0.0
    order: str = "stop-first"


class Canary(Spec, frozen=True, kw_only=True):
    """So many `tasks` get an update first. The others follow after `quiet` nanoseconds in which none of these fails; 0: once somebody has
    approved it."""

    tasks: Unsigned = 0
    quiet: int = 0


class PortConfig(Spec, frozen=True, kw_only=True):
    """`publish_mode`: ingress (every node, balanced) or host (the task's node). `published_port` 0: chosen by the allocator.

    Beyond Docker, in host mode: `host_ip`, the one address of the node at which the port is open. In ingress mode: `policy` local leads
    to tasks of the node that was asked only, whose number a load balancer may ask at `health_port` (0: chosen by the allocator).
    `proxy_protocol`, v1 or v2: each connection begins by telling the task who the client is.
    """

    name: str = ""
    protocol: str = "tcp"
    target_port: Unsigned32 = 0
    published_port: Unsigned32 = 0
    publish_mode: str = "ingress"
    host_ip: str = field(default="", name="HostIP")
    policy: str = ""
    health_port: int = 0
    proxy_protocol: str = ""


class EndpointSpec(Spec, frozen=True, kw_only=True):
    mode: str = "vip"
    ports: list[PortConfig] = []


class Dependency(Spec, frozen=True, kw_only=True):
    """Another service of the same stack, by its name there. `condition`: started, healthy or completed. `restart`: new tasks follow
    whenever the other one was updated. One that is not `required` may be missing."""

    service: str = ""
    condition: str = "started"
    restart: bool = False
    required: bool = True


class Autoscale(Spec, frozen=True, kw_only=True):
    """From `min` to `max` tasks, as many as the load needs (manager/autoscale). `cpu` and `memory`: percent of what each task reserves, or
    else of its limit, or else of one processor, that they should use on average; 0 says nothing. `url`: says a number, for each
    `per_task` of which there should be a task; it is an HTTP address on the service's own networks, or of each task itself (localhost).
    `metric`: which one for Prometheus it is. `down_after`: for so long must fewer tasks be enough before some end, in nanoseconds.
    With `min` 0, a request to one of the service's web addresses brings a task, too."""

    min: Unsigned = 1
    max: Unsigned = 1
    cpu: Unsigned = field(default=0, name="CPU")
    memory: Unsigned = 0
    url: str = ""
    metric: str = ""
    per_task: float = 0.0
    down_after: Unsigned = 300 * SECOND


FORBID, REPLACE_RUN = "forbid", "replace"
OVERLAPS = ("allow", FORBID, REPLACE_RUN)


class Schedule(Spec, frozen=True, kw_only=True):
    """When a job runs. `cron` is in the notation of cron, `timezone` a name such as Europe/Berlin ("": UTC). `overlap`: what becomes of a
    run whose time comes while another one goes on; "" is allow. `start_deadline`: how late a missed run may start; 0: however late."""

    cron: str = ""
    timezone: str = ""
    overlap: str = ""
    start_deadline: int = 0


class ServiceSpec(Spec, frozen=True, kw_only=True):
    """Shoal's own are `depends_on`, what new tasks wait for at the first start and at updates (manager/state/dependencies.py),
    `confined`: fields that Docker's clients do not show may come from a user with the role deploy, and `web`, its web addresses:
    with those of its labels they are in common/webaddresses.py. `one_by_one`: replicas come one after another, and go in reverse
    (manager/loops/turns.py). `canary`: how an update begins. `autoscale`: the number of replicas follows the load (manager/autoscale).
    `traefik`: labels of Traefik count among the web addresses. Managers alone set it, as the cluster's setting is
    (manager/state/labels.py). `schedule`: a job runs at these times, and not because it was created or updated."""

    name: str = ""
    labels: dict[str, str] = {}
    task_template: TaskSpec = TaskSpec()
    mode: ServiceMode = ServiceMode()
    update_config: UpdateConfig | None = None
    rollback_config: UpdateConfig | None = None
    networks: list[NetworkAttachmentConfig] = []  # deprecated by Docker: empty or the same as in task_template
    endpoint_spec: EndpointSpec | None = None
    depends_on: list[Dependency] = []
    confined: bool = False
    web: list[WebRoute] = []
    one_by_one: bool = False
    canary: Canary | None = None
    autoscale: Autoscale | None = None
    traefik: bool = False
    schedule: Schedule | None = None


class VirtualIP(Spec, frozen=True, kw_only=True):
    network_id: str
    addr: str = ""  # with prefix length: 10.0.1.2/24


class Endpoint(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """What the allocator gave: `ports` with their published numbers, one VIP per network."""

    spec: EndpointSpec = EndpointSpec()
    ports: list[PortConfig] = []
    virtual_ips: list[VirtualIP] = []


class UpdateStatus(Spec, frozen=True, kw_only=True):
    """`state`: updating, paused, completed, rollback_started, rollback_paused, rollback_completed."""

    state: str
    started_at: datetime | None = None
    completed_at: datetime | None = None
    message: str = ""


class CanaryState(Spec, frozen=True, kw_only=True):
    """An update that its canary alone has so far. `before`: the number of the version that the other tasks keep. `asked_at`: since when it
    waits for somebody's approval."""

    before: int
    since: datetime
    asked_at: datetime | None = None


class JobRun(Spec, frozen=True, kw_only=True):
    """One run of a job, of which `number` is the iteration; 0 where none began: `state` is skipped then, and `err` says why.

    `state`: running, complete, failed, stopped or skipped. `due`: the time in the schedule, None where somebody asked for the run.
    `args`: instead of the service's own. `spec_version`: of the tasks."""

    number: int = 0
    state: str = ""
    due: datetime | None = None
    started_at: datetime | None = None
    ended_at: datetime | None = None
    exit_code: int = 0
    err: str = ""
    args: list[str] | None = None
    spec_version: int = 0


class JobStatus(Spec, frozen=True, kw_only=True):
    """Shoal's own are `runs`, oldest first, of jobs with a schedule or that somebody ran again (manager/state/runs.py), and `next_run`."""

    job_iteration: Version = Version()
    last_execution: datetime | None = None
    runs: list[JobRun] = []
    next_run: datetime | None = None


class ScalingStatus(Spec, frozen=True, kw_only=True):
    """The last change of the number of tasks by load: when, from which number, and why. `trouble`: why there is none at present."""

    at: datetime | None = None
    before: int = 0
    why: str = ""
    trouble: str = ""


class Service(Object, frozen=True, kw_only=True):
    """`spec_version` numbers the task template (with the host-mode ports): it changes when a new one needs new tasks, and
    an old number returns with its template (rollback). Tasks name it instead of copying the spec; templates that tasks
    may still run are kept in `past_templates` by their number. manager/state/specs.py is the only reader and writer of both.
    `respecified_at`: the object's version that the last change of `spec` saw; a client that has seen a later one knows it.
    `scaled_at`: the same of the last change by load, of which `scaling` tells.
    `cleared`: the turn (manager/state/slots.py) whose dependencies were met; `followed`: the turns of those with `restart` at that time.
    `stopped`: somebody wants no tasks for now, whatever the spec says; a new spec ends that.
    `trial`: manager/state/trials.py is its only writer.
    `account`: for the image's registry, sealed by the Vault, with `previous_account` for `previous_spec`; neither is ever shown."""

    spec: ServiceSpec
    previous_spec: ServiceSpec | None = None
    endpoint: Endpoint = Endpoint()
    update_status: UpdateStatus | None = None
    job_status: JobStatus | None = None
    spec_version: Version = Version()
    past_templates: dict[int, TaskSpec] = field(default_factory=dict)
    respecified_at: int = 0
    scaled_at: int = 0
    scaling: ScalingStatus | None = None
    cleared: tuple[int, int] = (0, 0)
    followed: dict[str, tuple[int, int]] = {}
    account: bytes = b""
    previous_account: bytes = b""
    stopped: bool = False
    trial: CanaryState | None = None
    pending_delete: bool = False
