"""Defines services, following Swarm's ServiceSpec. Durations are in nanoseconds, memory in bytes and CPUs in billionths."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Any

from msgspec import field
from msgspec.structs import replace

from common.model.base import Object, Spec, Unsigned, Unsigned32, Version
from common.model.container import DeviceMapping, DeviceRequest, ThrottleDevice, WeightDevice
from common.model.image_updates import ImageUpdate
from common.model.overload import Overload
from common.model.policy import (
    AdminOnly,
    Connects,
    Derived,
    DriverOptions,
    Effect,
    Environment,
    Labels,
    Mask,
    Plain,
    Policy,
    Reference,
    Rule,
    RunsCode,
    Setter,
)
from common.model.recorded_reason import RecordedReason, record_reason
from common.model.salvage import SalvagePlan
from common.model.service_policy import ServicePolicy
from common.model.shared import Driver, GenericResource, HealthConfig, Mount, Platform, Ulimit
from common.model.web import HostnameListStatus, RequestFailure, UpdateSuspicion, WebRoute
from common.stored_messages import infer_failed_task, infer_reason

SECOND = 1_000_000_000
# The values of `Service.stop_cause`.
STOPPED_AS_CANCELED = "canceled"  # a `stop` or `kill` named it while it ran, or it was only created
STOPPED_AS_FINISHED = "finished"  # it had finished, and a deploy stored it as stopped instead of running it again
_NO_NEW_PRIVILEGES = ("no-new-privileges", "no-new-privileges:true", "no-new-privileges=true")


class FileTarget(Spec, omit_defaults=False, frozen=True, kw_only=True):
    name: Plain[str] = ""
    uid: Plain[str] = "0"
    gid: Plain[str] = "0"
    mode: Plain[Unsigned32] = 0o444


class SecretReference(Spec, frozen=True, kw_only=True):
    file: Plain[FileTarget | None] = None
    secret_id: Reference[str] = ""
    secret_name: Plain[str] = ""


class ConfigReference(Spec, frozen=True, kw_only=True):
    file: Plain[FileTarget | None] = None
    runtime: Plain[dict[str, Any] | None] = None
    config_id: Reference[str] = ""
    config_name: Plain[str] = ""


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
    mode: Annotated[str, Policy(setter=Setter.ADMIN, allowed=("default",), noun="seccomp mode")] = ""
    profile: Annotated[str, Policy(setter=Setter.ADMIN, noun="a seccomp profile")] = ""  # base64


class AppArmorOptions(Spec, frozen=True, kw_only=True):
    mode: Annotated[str, Policy(setter=Setter.ADMIN, allowed=("default",), noun="AppArmor mode")] = ""


class Privileges(Spec, frozen=True, kw_only=True):
    credential_spec: AdminOnly[CredentialSpec | None] = None
    selinux_context: AdminOnly[SELinuxContext | None] = field(default=None, name="SELinuxContext")
    seccomp: Plain[SeccompOptions | None] = None
    app_armor: Plain[AppArmorOptions | None] = None
    no_new_privileges: Plain[bool] = False


class DNSConfig(Spec, frozen=True, kw_only=True):
    nameservers: Connects[list[str]] = []
    search: Plain[list[str]] = []
    options: Plain[list[str]] = []


class Hook(Spec, frozen=True, kw_only=True):
    """Describes a command to run in the container. Unset fields default to those of the main process."""

    command: RunsCode[list[str]] = []
    user: Plain[str] = ""
    privileged: Annotated[bool, Policy(setter=Setter.ADMIN, noun="privileged in a hook")] = False
    working_dir: Plain[str] = ""
    env: Environment = []


REPLACE, CONTINUE = "replace", "continue"  # values of ContainerSpec.on_unhealthy


class TaskDeviceRequest(DeviceRequest, frozen=True, kw_only=True):
    """Requests devices. Fields are never null, for compatibility with 0.8.0 nodes and stored services."""

    device_ids: list[str] = field(default_factory=list, name="DeviceIDs")
    capabilities: list[list[str]] = []
    options: dict[str, str] = {}


class ContainerSpec(Spec, frozen=True, kw_only=True):
    """Describes a task's container.

    `command` overrides the entrypoint and `args` the command. Hostname, env and mounts can use templates.

    The fields from `domainname` on are Shoal extensions (common/model/extensions.py) and mean the same as in ContainerConfig and
    HostConfig, except for these:

    - `container_name`: given to the most recently started task on each node.
    - `pull_policy`: `always` checks the registry for every task, `never` uses only local images, and `missing` pulls if needed.
      So does "", with which a Swarm service also checks a tag that its node has pulled.
    - `on_change`: a signal to send instead of replacing tasks when only the data of their secrets and configs changes.
    - `on_unhealthy`: replace, continue, or "" for the service's default (common/compose/unhealthy.py).
    - `local_networks`: networks of the node to join, by name. Only a development node accepts them.
    - `network_mode`, `ipc_mode`, `pid_mode`: `service:NAME` joins that namespace, and there also `container:NAME`. NAME is the full name.
    - `volumes_from`: there, either form, optionally followed by `:ro` or `:rw`.
    """

    image: Annotated[str, Policy(rule=Rule.IMAGE, effect=Effect.RUNS_CODE)] = ""
    labels: Labels = {}
    command: RunsCode[list[str]] = []
    args: RunsCode[list[str]] = []
    hostname: Plain[str] = ""
    env: Environment = []
    dir: Plain[str] = ""
    user: Plain[str] = ""
    groups: Plain[list[str]] = []
    privileges: Plain[Privileges | None] = None
    tty: Plain[bool] = False
    open_stdin: Plain[bool] = False
    read_only: Plain[bool] = False
    mounts: Annotated[list[Mount], Policy(rule=Rule.MOUNT)] = []
    stop_signal: Plain[str] = ""
    stop_grace_period: Plain[int | None] = None
    healthcheck: Plain[HealthConfig | None] = None
    hosts: Plain[list[str]] = []
    dns_config: Plain[DNSConfig | None] = field(default=None, name="DNSConfig")
    secrets: Plain[list[SecretReference]] = []
    oom_score_adj: Annotated[int, Policy(rule=Rule.NOT_NEGATIVE, noun="OOM score adjustment")] = 0
    configs: Plain[list[ConfigReference]] = []
    isolation: Plain[str] = ""
    init: Plain[bool | None] = None
    sysctls: Plain[dict[str, str]] = {}
    capability_add: Annotated[list[str], Policy(rule=Rule.CAPABILITY)] = []
    capability_drop: Plain[list[str]] = []
    ulimits: Plain[list[Ulimit]] = []
    domainname: Plain[str] = ""
    privileged: AdminOnly[bool] = False
    devices: AdminOnly[list[DeviceMapping]] = []
    # options that `privileges` cannot express
    security_opt: Annotated[list[str], Policy(setter=Setter.ADMIN, allowed=_NO_NEW_PRIVILEGES)] = []
    shm_size: Plain[int] = 0
    ipc_mode: Annotated[
        str, Policy(setter=Setter.ADMIN, rule=Rule.NAMESPACE_OWNER, allowed=("private", "shareable", "none"))
    ] = ""
    pid_mode: Annotated[str, Policy(setter=Setter.ADMIN, rule=Rule.NAMESPACE_OWNER)] = field(default="", name="PidMode")
    userns_mode: AdminOnly[str] = ""
    uts_mode: AdminOnly[str] = field(default="", name="UTSMode")
    cgroupns_mode: Annotated[str, Policy(setter=Setter.ADMIN, allowed=("private",))] = ""
    runtime: AdminOnly[str] = ""
    # On a container, they also hold the hooks.
    annotations: Annotated[dict[str, str], Policy(setter=Setter.ADMIN, mask=Mask.VALUES)] = {}
    device_cgroup_rules: AdminOnly[list[str]] = []
    device_requests: AdminOnly[list[TaskDeviceRequest]] = []
    cpu_shares: Plain[int] = 0
    cpu_period: Plain[int] = 0
    cpu_quota: Plain[int] = 0
    cpu_realtime_period: AdminOnly[int] = 0
    cpu_realtime_runtime: AdminOnly[int] = 0
    cpuset_cpus: Plain[str] = field(default="", name="CpusetCpus")
    blkio_weight: Plain[int] = 0
    blkio_weight_device: Plain[list[WeightDevice]] = []
    blkio_device_read_bps: Plain[list[ThrottleDevice]] = []
    blkio_device_write_bps: Plain[list[ThrottleDevice]] = []
    blkio_device_read_iops: Plain[list[ThrottleDevice]] = field(default_factory=list, name="BlkioDeviceReadIOps")
    blkio_device_write_iops: Plain[list[ThrottleDevice]] = field(default_factory=list, name="BlkioDeviceWriteIOps")
    oom_kill_disable: Annotated[bool | None, Policy(setter=Setter.ADMIN, allowed=(False,))] = None
    links: Plain[list[str]] = []  # "db:database" is an alias for service db that only these tasks see
    container_name: Annotated[str, Policy(rule=Rule.CONTAINER_NAME)] = ""
    pull_policy: Plain[str] = ""
    post_start: Plain[list[Hook]] = []
    pre_stop: Plain[list[Hook]] = []
    on_change: Plain[str] = ""
    on_unhealthy: Plain[str] = ""
    local_networks: AdminOnly[list[NetworkAttachmentConfig]] = []
    network_mode: Annotated[str, Policy(setter=Setter.ADMIN, rule=Rule.NAMESPACE_OWNER)] = ""
    volumes_from: AdminOnly[list[str]] = []
    umask: Plain[Unsigned32 | None] = None


class NetworkAttachmentSpec(Spec, frozen=True, kw_only=True):
    container_id: str = ""


class Limit(Spec, frozen=True, kw_only=True):
    nano_cpus: Plain[int] = 0
    memory_bytes: Plain[int] = 0
    pids: Plain[int] = 0


class Reservation(Spec, frozen=True, kw_only=True):
    nano_cpus: Plain[int] = 0
    memory_bytes: Plain[int] = 0
    generic_resources: Plain[list[GenericResource]] = []


class ResourceRequirements(Spec, frozen=True, kw_only=True):
    limits: Plain[Limit | None] = None
    reservations: Plain[Reservation | None] = None
    swap_bytes: Plain[int | None] = None
    memory_swappiness: Plain[int | None] = None


class TaskRestartPolicy(Spec, frozen=True, kw_only=True):
    """Controls task restarts. `condition` is none, on-failure or any."""

    condition: Plain[str] = "any"
    delay: Plain[int | None] = None  # default 5 s
    max_attempts: Plain[Unsigned | None] = None  # 0 and None: unlimited
    window: Plain[int | None] = None


class SpreadOver(Spec, frozen=True, kw_only=True):
    spread_descriptor: Plain[str] = ""


class PlacementPreference(Spec, frozen=True, kw_only=True):
    spread: Plain[SpreadOver | None] = None


class NodePin(Spec, frozen=True, kw_only=True):
    """Pins a service to one node. `reason` is shown to users.

    `optional` means that the service has no files there yet, so it starts on another node if that one has its host paths.
    """

    node_id: Plain[str] = ""
    reason: Plain[str] = ""
    optional: Plain[bool] = False


class Placement(Spec, frozen=True, kw_only=True):
    """Constrains scheduling. `pinned` is a Shoal extension."""

    constraints: Plain[list[str]] = []
    preferences: Plain[list[PlacementPreference]] = []
    max_replicas: Plain[Unsigned] = 0
    platforms: Plain[list[Platform]] = []
    pinned: Plain[NodePin | None] = None


# The values of `NetworkAttachmentConfig.hostname_scope`.
PUBLISHED_SCOPE = "network"
PRIVATE_SCOPE = "stack"
UNLESS_TAKEN_SCOPE = "unless-taken"


class NetworkAttachmentConfig(Spec, frozen=True, kw_only=True):
    target: Reference[str] = ""  # name or ID; always an ID once stored
    aliases: Plain[list[str]] = []
    driver_opts: DriverOptions = {}
    ipv4_address: Plain[str] = field(default="", name="IPv4Address")  # extension, for single-task services
    ipv6_address: Plain[str] = field(default="", name="IPv6Address")
    gw_priority: Plain[int] = 0  # extension: the highest provides the default route
    mac_address: Plain[str] = ""  # extension, for single-task services
    stack_aliases: Plain[list[str]] = []  # extension: aliases that only the service's own stack resolves
    omits_service_name: Plain[bool] = False  # extension: the compose key is not an implied alias
    hostname_scope: Derived[str] = ""  # extension: see manager/state/services/network_names.py


class TaskSpec(Spec, frozen=True, kw_only=True):
    plugin_spec: AdminOnly[dict[str, Any] | None] = None
    container_spec: Plain[ContainerSpec | None] = None
    network_attachment_spec: AdminOnly[NetworkAttachmentSpec | None] = None
    resources: Plain[ResourceRequirements | None] = None
    restart_policy: Plain[TaskRestartPolicy | None] = None
    placement: Plain[Placement | None] = None
    force_update: Plain[Unsigned] = 0
    runtime: Plain[str] = ""
    networks: Annotated[list[NetworkAttachmentConfig], Policy(rule=Rule.ATTACHMENT, effect=Effect.CONNECTS)] = []
    log_driver: Annotated[Driver | None, Policy(rule=Rule.LOG_DRIVER, effect=Effect.CONNECTS)] = None


class Replicated(Spec, omit_defaults=False, frozen=True, kw_only=True):
    replicas: Plain[Unsigned | None] = 1


class Global(Spec, frozen=True, kw_only=True):
    pass


class ReplicatedJob(Spec, frozen=True, kw_only=True):
    max_concurrent: Plain[Unsigned | None] = None
    total_completions: Plain[Unsigned | None] = None


class GlobalJob(Spec, frozen=True, kw_only=True):
    pass


class ServiceMode(Spec, frozen=True, kw_only=True):
    replicated: Plain[Replicated | None] = None
    global_: Plain[Global | None] = field(default=None, name="Global")
    replicated_job: Plain[ReplicatedJob | None] = None
    global_job: Plain[GlobalJob | None] = None


class UpdateConfig(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Configures a rolling update or rollback.

    `failure_action` is pause, continue or rollback. `order` is stop-first or start-first. A `parallelism` of 0 is unlimited.
    An empty `failure_action`, `monitor` or `order` was omitted (common/compose/rollout_config.py).
    """

    parallelism: Plain[Unsigned] = 1
    delay: Plain[int] = 0
    failure_action: Plain[str] = ""
    monitor: Plain[int] = 0
    max_failure_ratio: Plain[float] = 0.0
    order: Plain[str] = ""


class Canary(Spec, frozen=True, kw_only=True):
    """Updates `tasks` tasks first. The rest follow after `quiet_period` nanoseconds without a failure; 0 waits for approval."""

    tasks: Plain[Unsigned] = 0
    quiet_period: Plain[int] = field(name="Quiet", default=0)


class PortConfig(Spec, frozen=True, kw_only=True):
    """Publishes a port. `publish_mode` is ingress (load balanced on every node) or host (only on the task's node).

    The allocator assigns `published_port` and `health_port` if they are 0. These fields are Shoal extensions:

    - `host_ip` (host mode): the node address to listen on.
    - `policy` (ingress mode): `local` routes only to tasks on the receiving node, whose count load balancers can query at
      `health_port`.
    - `proxy_protocol`: v1 or v2, to pass the client address to the task in a PROXY protocol header.
    """

    name: Plain[str] = ""
    protocol: Connects[str] = "tcp"
    target_port: Connects[Unsigned32] = 0
    published_port: Connects[Unsigned32] = 0
    publish_mode: Connects[str] = "ingress"
    host_ip: Connects[str] = field(default="", name="HostIP")
    policy: Connects[str] = ""
    health_port: Connects[int] = 0
    proxy_protocol: Connects[str] = ""


class EndpointSpec(Spec, frozen=True, kw_only=True):
    mode: Plain[str] = "vip"
    ports: Plain[list[PortConfig]] = []


class Dependency(Spec, frozen=True, kw_only=True):
    """Declares a dependency on another service, by its name in the same stack.

    `condition` is started, healthy or completed. With `restart`, tasks are replaced whenever the dependency is updated. A
    dependency that is not `required` is skipped if it is missing, is stopped or fails.
    """

    service: Plain[str] = ""
    condition: Plain[str] = "started"
    restart: Plain[bool] = False
    required: Plain[bool] = True


class Autoscale(Spec, frozen=True, kw_only=True):
    """Scales a service between `min` and `max` tasks according to its load (manager/controllers/autoscale).

    - `cpu`, `memory`: the target average usage in percent, or 0 to disable. The base is the task's reservation, falling back to its
      limit and then to one CPU.
    - `url`: an HTTP endpoint that returns a number, on the service's networks or on each task's localhost.
    - `metric`: the Prometheus metric to read from `url`.
    - `per_task`: how much of that number one task should handle.
    - `down_after`: how long the load must stay low before scaling down, in nanoseconds.

    If `min` is 0, a request to one of the service's routes also starts a task.
    """

    min: Plain[Unsigned] = 1
    max: Plain[Unsigned] = 1
    cpu: Plain[Unsigned] = field(default=0, name="CPU")
    memory: Plain[Unsigned] = 0
    url: Annotated[str, Policy(effect=Effect.CONNECTS, mask=Mask.URL_QUERY)] = ""
    metric: Connects[str] = ""
    per_task: Plain[float] = 0.0
    down_after: Plain[Unsigned] = 300 * SECOND


FORBID, REPLACE_RUN = "forbid", "replace"
OVERLAPS = ("allow", FORBID, REPLACE_RUN)


class Schedule(Spec, frozen=True, kw_only=True):
    """Schedules a job with a `cron` expression. `timezone` is a name such as Europe/Berlin, and defaults to UTC.

    `overlap` is the policy for a run that is due while another is active, and defaults to allow. `start_deadline` is how late a
    missed run may start; 0 is unlimited.
    """

    cron: Plain[str] = ""
    timezone: Plain[str] = ""
    overlap: Plain[str] = ""
    start_deadline: Plain[int] = 0


class ServiceSpec(Spec, frozen=True, kw_only=True):
    """Describes a service. These fields are Shoal extensions:

    - `depends_on`: what new tasks wait for on the first start and on updates (manager/state/services/dependencies.py).
    - `confined`: fields that Docker's clients do not show may have been set by a user with the deploy role.
    - `from_commit`: a followed repository has confined it, not a user, so it can use the cluster's registry credentials.
    - `web`: its routes. common/web/service_routes.py combines them with those from labels.
    - `one_by_one`: replicas start in order and stop in reverse order (manager/loops/updates/ordered.py).
    - `canary`: the first phase of an update.
    - `autoscale`: scales replicas with the load (manager/controllers/autoscale).
    - `traefik`: Traefik labels also define routes. Only managers set it, from the cluster setting (manager/validation/normalization.py).
    - `traefik_middlewares`: the labels of other services' middlewares that its routers use (manager/validation/traefik.py).
    - `middleware_sources`: the stacks that define them, by middleware name, except for those of its own stack.
    - `middleware_roles`: the role that last deployed each middleware that it defines (manager/validation/shared_middlewares.py).
    - `schedule`: the job runs at these times instead of on creation and update.
    """

    name: Plain[str] = ""
    labels: Labels = {}
    task_template: Plain[TaskSpec] = TaskSpec()
    mode: Plain[ServiceMode] = ServiceMode()
    update_config: Plain[UpdateConfig | None] = None
    rollback_config: Plain[UpdateConfig | None] = None
    networks: Derived[list[NetworkAttachmentConfig]] = []  # deprecated; empty or equal to task_template.networks
    endpoint_spec: Annotated[EndpointSpec | None, Policy(noun="published ports")] = None
    depends_on: Plain[list[Dependency]] = []
    confined: Derived[bool] = False
    from_commit: Derived[bool] = False
    web: Annotated[list[WebRoute], Policy(noun="routes")] = []
    one_by_one: Plain[bool] = False
    canary: Plain[Canary | None] = None
    autoscale: Annotated[Autoscale | None, Policy(noun="autoscale url or metric")] = None
    traefik: Derived[bool] = False
    schedule: Plain[Schedule | None] = None
    traefik_middlewares: Annotated[dict[str, str], Policy(setter=Setter.MANAGER, mask=Mask.LABELS)] = {}
    middleware_sources: Derived[dict[str, list[str]]] = {}
    middleware_roles: Derived[dict[str, str]] = {}


class VirtualIP(Spec, frozen=True, kw_only=True):
    network_id: str
    addr: str = ""  # with prefix length: 10.0.1.2/24


class Endpoint(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Holds the allocator's results: the assigned published ports and one VIP per network."""

    spec: EndpointSpec = EndpointSpec()
    ports: list[PortConfig] = []
    virtual_ips: list[VirtualIP] = []


class UpdateStatus(Spec, frozen=True, kw_only=True):
    """Tracks an update. `state` is updating, paused, completed, rollback_started, rollback_paused or rollback_completed."""

    state: str
    started_at: datetime | None = None
    completed_at: datetime | None = None
    message: str = ""
    recorded_reason: RecordedReason | None = None

    @property
    def reason(self) -> RecordedReason:
        if self.recorded_reason and self.recorded_reason.belongs_to(self.message):
            return self.recorded_reason
        return RecordedReason(code=infer_reason(self.message), task_id=infer_failed_task(self.message))

    def with_message(self, message: str, reason: str = "", task_id: str = "") -> UpdateStatus:
        return replace(self, message=message, recorded_reason=record_reason(reason, message, task_id))


class CanaryState(Spec, frozen=True, kw_only=True):
    """Tracks an update in its canary phase. The other tasks still run `previous_spec_version`.

    `superseded_versions` are those of earlier canaries that were never approved and still have tasks.
    `records_scaling` means that scaling changes the service's `previous_spec` too. Versions before 0.9.0 did not do that.
    """

    previous_spec_version: int = field(name="Before")
    since: datetime
    approval_requested_at: datetime | None = field(name="AskedAt", default=None)
    superseded_versions: list[int] = []
    records_scaling: bool = False


class UpdateFallback(Spec, frozen=True, kw_only=True):
    """Describes the stable version that an unfinished update replaces. `healthy` is false if its tasks fail their health check.

    `open_ports` are the ingress ports on which it accepts connections, such as "8080/tcp". New tasks must open them too.
    `renamed` means that the version belonged to a removed service, so none of its tasks is running (manager/stacks/services/renames.py).
    `since` is when the update was deployed.
    """

    spec_version: int
    healthy: bool = True
    open_ports: list[str] = []
    renamed: bool = False
    since: datetime | None = None


class UpdateGap(Spec, frozen=True, kw_only=True):
    """Records that a replacement has left a service without a running task. Requests wait for it until it `is_overdue`."""

    since: datetime
    is_overdue: bool = False


class JobRun(Spec, frozen=True, kw_only=True):
    """Records one run of a job.

    `iteration` is 0 for a skipped run, whose reason is in `err`. `state` is running, complete, failed, stopped or skipped. `due` is
    the scheduled time, or None for a manual run. `args` override the service's, and `spec_version` is that of the run's tasks.
    """

    iteration: int = field(name="Number", default=0)
    state: str = ""
    due: datetime | None = None
    started_at: datetime | None = None
    ended_at: datetime | None = None
    exit_code: int = 0
    err: str = ""
    args: list[str] | None = None
    spec_version: int = 0


class JobStatus(Spec, frozen=True, kw_only=True):
    """Tracks a job.

    `next_run` and `runs` are extensions; `runs` lists scheduled and manual runs, oldest first (manager/state/tasks/runs.py).
    """

    job_iteration: Version = Version()
    last_execution: datetime | None = None
    runs: list[JobRun] = []
    next_run: datetime | None = None


class ScalingStatus(Spec, frozen=True, kw_only=True):
    """Records the last autoscaling change. `error` is why scaling is blocked."""

    at: datetime | None = None
    previous_replicas: int = field(name="Before", default=0)
    reason: str = field(name="Why", default="")
    error: str = field(name="Trouble", default="")


class TargetPorts(Spec, frozen=True, kw_only=True):
    """Records the ports on which the tasks of one spec version receive traffic."""

    routes: dict[str, int] = {}  # by host and path; 0 stands for the image's only exposed port
    published: dict[str, int] = {}  # by ingress port, such as "8080/tcp"


class TaskEndpoint(Spec, frozen=True, kw_only=True):
    """Records the parts of a service's endpoint that a task gets only when it is created."""

    host_ports: list[PortConfig] = []
    uses_ingress: bool = False


class StopProgress(Spec, frozen=True, kw_only=True):
    """Tracks a stop until the service's tasks have exited (manager/state/services/stop_order.py).

    - `after`: the IDs of the dependent services that have yet to stop. The tasks keep running until then.
    - `timeout`: the seconds from then on after which tasks are killed. `kill_at` is the resulting time.
    """

    after: list[str] = []
    timeout: int | None = None
    kill_at: datetime | None = None


class Service(Object, frozen=True, kw_only=True):
    """Stores a service.

    `spec_version` identifies the task template, including host-mode ports. It changes when a new template requires new tasks, and
    a rollback restores the old number. Tasks reference it instead of copying the spec, and `past_templates` keeps the templates
    that tasks may still run. `past_ports` keeps their target ports, and `past_endpoints` their host-mode ports and ingress
    attachment. `forced_out_versions` lists those whose tasks must be replaced whatever their template.
    `highest_version` outlasts the templates, so that a new one never gets the number of an abandoned one, which the stack's
    history still has. Only manager/state/tasks/specs.py writes these six fields.

    - `respecified_at`: the object version on which the last change to `spec` was based. A client with a later version has seen
      that change.
    - `scaled_at`: the same for the last autoscaling change, which `scaling` describes.
    - `unblocked_generation`: the (spec version, job iteration) whose dependencies have been met (manager/state/tasks/slots.py).
    - `dependency_generations`: the same pair for each dependency with `restart`, as of that time.
    - `stopped`: a user has stopped all tasks, regardless of the spec. A new spec clears it.
    - `stop_cause`: set only while it is stopped, and only if that decides whether it starts (manager/state/services/rerun_decision.py).
    - `maintenance`: a user has closed all routes (manager/state/web/maintenance.py). A new spec keeps it.
    - `stop`: set while an ordered stop is in progress. With `pending_delete`, the service is deleted afterward.
    - `resumes_after_restore`: an in-place restore stopped the service, and starts it again. A user's stop clears it.
    - `canary_state`: the canary state, written only by manager/state/tasks/canary.py.
    - `fallback`: set while `previous_spec` is the last version that worked (manager/state/services/stable_version.py).
    - `policy`: read it through `service_policy` (manager/state/services/policy.py).
    - `restored_ports`: the fallback's `open_ports`, which the tasks of a rollback must open again.
    - `listening_ports`: the ports on which its last working task listened.
    - `listening_version`: the last spec version that listened, if that decides its restarts (manager/state/tasks/default_restart.py).
    - `update_gap`: like those two, written only by manager/loops/updates/update_gaps.py.
    - `port_retries`: how often a deploy or restart has renewed its claim to its ports (manager/state/services/port_claims.py).
    - `slot_hostnames`: the default hostnames that new tasks inherit, by slot key (manager/loops/tasks/slot_hostnames.py).
    - `request_failures`: the routes whose requests mostly fail, by host and path (manager/controllers/requests).
    - `hostname_list`: set once its `hostnames_from` has been polled (manager/hostname_polls.py).
    - `overloads`: of its tasks' memory limit, and by route of its share of 5xx responses (manager/controllers/load).
    - `update_suspicion`: set while the new tasks of an update mostly respond with 5xx (manager/controllers/requests/updates.py).
    - `accepted_images`: by image, the digest for which its registry accepted the credentials (manager/api/images/accepted_images.py).
    - `uncopied_volumes`: those that only Docker had at `service create`. They only cause warnings.
    - `image_copies`: the built-in registry's copy, with its digest, of an imported image that no other registry has, by name.
    - `image_updates`: the tags of its image or its bases that have moved (manager/state/images/outdated_images.py).
    - `former_services`: the removed services of this name whose anonymous volumes it inherits, oldest first. Each is an ID and
      the version of its last `up -V` (manager/stacks/services/removed_services.py).
    - `import_node`: the node on which its tasks must run while its stack is being imported (manager/stacks/compose_import).
    - `unpublished`: nodes get none of its ports and routes, because the import can still be reverted.
    - `synced_versions`: the spec versions whose tasks received files from a remote `watch` (manager/api/stacks/synced_files.py).
    - `pins_first_slot`: a Swarm service that was created with one replica, since 0.9.0 (manager/state/volumes/default_pins.py).
    - `platform`: the compose key, if the image has other platforms too. It restricts only new tasks, so it is no part of the spec.
    - `salvage`: set for the job of `shoal volume salvage`.
    - `servers_before_zero`: by shared data directory, the count before it was scaled to zero (manager/validation/data_store_scale.py).
    - `updated_by`: the deploy user who made the last update, or "" for an admin. An automatic rollback has that user's permissions.
      For a confined commit, it is REPOSITORY_AUTHOR (manager/state/grants.py).
    - `credentials`, `previous_credentials`: registry credentials for `spec` and `previous_spec`, encrypted by the Vault and never shown.
    """

    spec: ServiceSpec
    previous_spec: ServiceSpec | None = None
    endpoint: Endpoint = Endpoint()
    update_status: UpdateStatus | None = None
    job_status: JobStatus | None = None
    spec_version: Version = Version()
    highest_version: int = 0
    past_templates: dict[int, TaskSpec] = field(default_factory=dict)
    past_ports: dict[int, TargetPorts] = field(default_factory=dict)
    past_endpoints: dict[int, TaskEndpoint] = field(default_factory=dict)
    forced_out_versions: list[int] = []
    respecified_at: int = 0
    scaled_at: int = 0
    scaling: ScalingStatus | None = None
    unblocked_generation: tuple[int, int] = field(name="Cleared", default=(0, 0))
    dependency_generations: dict[str, tuple[int, int]] = field(name="Followed", default_factory=dict)
    credentials: bytes = field(name="Account", default=b"")
    previous_credentials: bytes = field(name="PreviousAccount", default=b"")
    stopped: bool = False
    stop: StopProgress | None = None
    stop_cause: str = ""
    maintenance: bool = False
    policy: ServicePolicy | None = None
    restored_ports: list[str] = []
    listening_ports: tuple[int, ...] = ()
    listening_version: int = 0
    update_gap: UpdateGap | None = None
    port_retries: int = 0
    resumes_after_restore: bool = False
    canary_state: CanaryState | None = field(name="Trial", default=None)
    fallback: UpdateFallback | None = None
    slot_hostnames: dict[str, str] = {}
    request_failures: dict[str, RequestFailure] = {}
    hostname_list: HostnameListStatus | None = None
    overloads: dict[str, Overload] = {}
    update_suspicion: UpdateSuspicion | None = None
    former_services: tuple[tuple[str, int], ...] = ()
    import_node: str = ""
    accepted_images: dict[str, str] = {}
    image_copies: dict[str, str] = {}
    image_updates: list[ImageUpdate] = []
    uncopied_volumes: tuple[str, ...] = ()
    unpublished: bool = False
    synced_versions: list[int] = []
    pins_first_slot: bool = False
    platform: Platform | None = None
    salvage: SalvagePlan | None = None
    servers_before_zero: dict[str, int] = {}
    updated_by: str = ""
    pending_delete: bool = False
