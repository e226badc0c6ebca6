"""Defines the session messages between a manager and a worker: MessagePack over one WebSocket (GET /shoal/v1/session).

The worker starts with Hello and the manager with Welcome. FromWorker and FromManager list the other messages. The manager replies
to each Heartbeat with a Heartbeat, so that the worker knows it is alive. A worker that sees a gap in `sequence` reconnects. If
`Hello.digest` shows that the worker is up to date, the manager sends an empty Incremental instead of a Complete.

A message's tag is its original class name, which a renamed class must keep for compatibility with other releases. Fields and
message types can be added: an older peer ignores unknown fields and decodes unknown types as Unknown. Any other change requires a
new PROTOCOL.
"""

from __future__ import annotations

import hashlib
from datetime import datetime
from typing import TypeVar, get_args

import msgspec

from common.model import (
    EPOCH,
    Certificate,
    Config,
    Network,
    NodeDescription,
    PortConfig,
    Secret,
    Target,
    Task,
    TaskStatus,
    Version,
    Volume,
    VolumePlacement,
    VolumeState,
    WebRoute,
    WireGuard,
)
from common.model.service import TargetPorts
from common.net.store_api import StoreLocation
from common.previews import parse_preview_name
from common.protocol.checkup import DoctorFinding
from common.protocol.data_path import DataPathProbe, DataPathReport
from common.protocol.doctor import NetworkDifference
from common.protocol.log_context import NO_CONTEXT, LogContext
from common.version import VERSION

PROTOCOL = 1
LOG_WINDOW = 8
M = TypeVar("M")


class Message(msgspec.Struct, frozen=True, tag=True, omit_defaults=True, kw_only=True):
    pass


class Backend(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Describes one task of a service on one network.

    `ready` means running, healthy and not stopping, so it receives new connections. `started` means that its container runs,
    regardless of health. `web_port` is from its TaskStatus. `target_ports` overrides the
    endpoint's ports for a task of an earlier spec version. Routes send all requests to a `preferred` task, and use the other ready
    ones only for retries. Only one stack resolves an alias of the form STACK/NAME, as NAME. The proxies close the task's WebSockets
    and event streams from `closes_streams_at` on.
    """

    task_id: str
    slot: int = 0
    node_id: str = ""
    container_name: str = ""
    address: str = ""  # without prefix length
    address6: str = ""  # on dual-stack networks
    aliases: list[str] = []
    ready: bool = True
    started: bool = False
    web_port: int = 0
    target_ports: TargetPorts | None = None
    preferred: bool = False
    closes_streams_at: datetime | None = None


class ServiceEndpoint(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Describes a service on one network: its names, VIP (empty for dnsrr) and backends.

    On the ingress network, `ports` are its published ports and `web` its routes. On other networks, `exposed` lists the known ports of
    its tasks. With `scales_from_zero`, a request to a route starts a task and waits for it. `awaits_replacement` means that the
    last task of the service, or of its only dependency, is being replaced, so requests and connections to the VIP wait as well.
    Containers of the same `stack` prefer this service if others have the same alias. Only they resolve its `stack_aliases`.

    `requires` has the lowercase names of its required dependencies, except for those that have to complete. A service `is_dormant`
    if it is not meant to keep running: it is a job, or it has been stopped or has completed.
    """

    service_id: str
    service_name: str
    network_id: str
    vip: str = ""
    aliases: list[str] = []
    ports: list[PortConfig] = []
    exposed: list[PortConfig] = []
    web: list[WebRoute] = []
    scales_from_zero: bool = msgspec.field(name="wakes", default=False)
    awaits_replacement: bool = False
    holds_ports: bool = False  # new TCP connections to `ports` wait for the service's only dependency
    port_claim: str = ""  # a new value takes free `ports` that a host process has just used
    held_vip_ports: tuple[int, ...] = ()  # the TCP ports on which the VIP waits
    backends: list[Backend] = []
    requires: tuple[str, ...] = ()
    is_dormant: bool = False
    stack: str = ""
    stack_aliases: tuple[str, ...] = ()

    @property
    def id(self) -> str:
        return f"{self.service_id}/{self.network_id}"


class Peer(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Describes an endpoint on a cluster network: a task, an attached container, or a node on the ingress network.

    `host` and `port` are the data path of its node. On an encrypted network, traffic uses the node's `wireguard`, and none is sent if
    that is None. `preserves_client_ip` is copied from a node's description. `sources` are the addresses other than
    `host` from which the node's VXLAN packets may come, or None if it has not reported them.

    `is_down` marks a task whose node is down. It `is_being_replaced` while a successor starts, and `is_abandoned` if it will be stopped
    when the node returns.
    """

    network_id: str
    node_id: str
    host: str
    port: int = 4789
    addresses: list[str] = []  # without prefix length
    names: list[str] = []  # of an attached container
    preserves_client_ip: bool = msgspec.field(name="shows_clients", default=False)
    wireguard: WireGuard | None = None
    sources: list[str] | None = None
    is_down: bool = False
    is_abandoned: bool = False
    is_being_replaced: bool = False


class BlobAssignment(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Assigns registry content to the node. `held` means that managers know the node has it."""

    digest: str
    size: int
    held: bool = False


class ServiceCredentials(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Holds the registry credentials for a service's images, as X-Registry-Auth values.

    `header` holds the service's credentials, falling back to the cluster's credentials for the container's image.
    `registries` holds all of the cluster's credentials. `withheld` names the registries whose
    credentials a deploy user's service does not get, because they are not shared.
    """

    id: str  # service ID
    header: str
    registries: dict[str, str] = {}
    withheld: tuple[str, ...] = ()


class WebSettings(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Holds the settings that every proxy needs (see WebConfig), and the secrets and configs (`pages`) of routes by ID.

    `probe_token` identifies this cluster, and proxies serve it at CLUSTER_PROBE_PATH (common/web/service_routes.py).
    `trusted_headers` is None while a manager runs 0.8.0, because nobody can name them yet.
    """

    probe_token: str = msgspec.field(name="mark", default="")
    thumbprint: str = ""
    trusted: list[str] = []
    trusted_headers: list[str] | None = None
    proxy_protocol: bool = False
    accounts: dict[str, bytes] = {}
    pages: dict[str, bytes] = {}
    client_cas: dict[str, bytes] = {}
    health_port: int = 0
    opens_health_port: bool = False
    dashboard_hostname: str = ""
    dashboard_managers: list[str] = []  # the peer addresses to which nodes relay its connections


class ServedHostname(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Routes a listed hostname like the service's route that has `hostnames_from`. `pem` is its chain and key, once issued."""

    service_id: str
    has_tls: bool = False
    pem: bytes = b""


class Assignments(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Holds the objects that a node needs, by kind and ID. Tasks include their resolved spec, and secrets and configs their data.

    - `peers`: all endpoints on the node's networks except its own containers, by network and owner.
    - `volumes`: the volumes to remove.
    - `homes`: the placements of volumes whose data is, was or will be on this node. Their `states` show which nodes have
      replicas.
    - `certificates`: the certificates and keys for routes.
    - `hostnames`: the listed hostnames to serve, by name.
    - `web`: a single object, present once any route, a health port or the dashboard's domain exists.
    - `targets`: by name, the targets of scheduled backups of this node's volumes, and those that this node hosts.
    - `standby`: by stack, the tasks that this node would run after a failover. It only pulls their images.
    - `host_paths`: the keys of the host items whose state the node reports. Those with True come first if not all fit.

    Secrets, registry credentials (`accounts`), certificates, hostnames and targets are never written to a worker's disk.
    """

    tasks: dict[str, Task] = {}
    networks: dict[str, Network] = {}
    secrets: dict[str, Secret] = {}
    configs: dict[str, Config] = {}
    endpoints: dict[str, ServiceEndpoint] = {}
    peers: dict[str, Peer] = {}
    holds: dict[str, BlobAssignment] = {}
    accounts: dict[str, ServiceCredentials] = {}
    volumes: dict[str, Volume] = {}
    certificates: dict[str, Certificate] = {}
    web: dict[str, WebSettings] = {}
    homes: dict[str, VolumePlacement] = {}
    targets: dict[str, Target] = {}
    standby: dict[str, list[Task]] = {}
    host_paths: dict[str, bool] = {}
    hostnames: dict[str, ServedHostname] = {}


class Hello(Message, frozen=True, kw_only=True):
    node_id: str
    description: NodeDescription
    protocol: int = PROTOCOL
    digest: str = ""  # of the assignments that the worker holds
    sequence: int = 0
    # IDs of containers that are, or are about to be, attached to cluster networks
    attached_containers: list[str] = msgspec.field(name="guests", default_factory=list)
    instance: str = ""  # random ID of this daemon run


class TaskUpdate(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    task_id: str
    status: TaskStatus


class StatusBatch(Message, frozen=True, kw_only=True):
    updates: list[TaskUpdate]


class DescriptionUpdate(Message, frozen=True, kw_only=True, tag="Report"):
    """Reports a change in the node's description."""

    description: NodeDescription


class Heartbeat(Message, frozen=True, kw_only=True, tag="Beat"):
    """Carries a heartbeat. A manager's heartbeat can change the `heartbeat` and `silence_timeout` set by Welcome.

    `at` is the worker's send time in CLOCK_BOOTTIME seconds. A manager echoes the `at` of the last heartbeat known to the leader, or 0
    if there is none.
    """

    heartbeat: float = 0.0
    silence_timeout: float = msgspec.field(name="silence", default=0.0)
    at: float = 0.0


class VolumeStates(Message, frozen=True, kw_only=True):
    """Reports the node's state for volumes with a placement, by name.

    A session's first message has all of them, and later ones only changes.
    """

    states: dict[str, VolumeState]


class ArchiveSelector(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Selects logs by stack and service name, or all logs if both lists are empty.

    `allowed_stacks` confines a deploy user, who can also read the previews of `allowed_preview_groups`.
    """

    node_id: str = ""
    stacks: list[str] = []
    services: list[str] = []
    allowed_stacks: list[str] | None = None
    allowed_preview_groups: list[str] = []

    def includes(self, stack: str, service: str) -> bool:
        is_named = stack in self.stacks or service in self.services or not (self.stacks or self.services)
        return is_named and self._is_allowed(stack)

    def _is_allowed(self, stack: str) -> bool:
        if self.allowed_stacks is None or stack in self.allowed_stacks:
            return True
        preview = parse_preview_name(stack)
        return preview is not None and preview.group in self.allowed_preview_groups


class LogRequest(Message, frozen=True, kw_only=True):
    """Requests the log of a task's container between `since` and `until`. A `tail` of -1 means all lines.

    `pattern` is a regular expression that the lines must match. With `archive`, the request is for the merged logs of removed tasks
    instead, and each line starts with the details of its task.
    """

    id: str
    task_id: str
    follow: bool = False
    stdout: bool = True
    stderr: bool = True
    since: datetime | None = None
    until: datetime | None = None
    tail: int = -1
    details: bool = False
    pattern: str = ""
    archive: ArchiveSelector | None = None
    context: LogContext = NO_CONTEXT  # of each match


class LogCancel(Message, frozen=True, kw_only=True):
    id: str


class LogMore(Message, frozen=True, kw_only=True):
    """Acknowledges a chunk, allowing one more to be sent. At most LOG_WINDOW chunks per request are in flight."""

    id: str


class LogChunk(Message, frozen=True, kw_only=True):
    """Carries log lines as (time, stream, line with newline), where stream 1 is stdout and 2 is stderr.

    `end` closes the request. `lost` means that the connection failed, not the log itself. Any other chunk without lines reports
    that a followed log has no backlog left.
    """

    id: str
    lines: list[tuple[datetime, int, bytes]] = []
    end: bool = False
    error: str = ""
    lost: bool = False


class NetworkRequest(Message, frozen=True, kw_only=True):
    """Requests a comparison of the node's kernel with the desired state of `networks` (names or IDs; empty for all).

    With `repair`, differences are fixed. With `all_checks`, all other node checks run too. `digest` covers the assignments sent before
    this request. With `data_path`, the node only runs that round of a data path test. With `store`, it only checks that it
    can read that store. With `dns_provider`, all checks include that provider's Python packages.
    """

    id: str
    networks: list[str] = []
    repair: bool = False
    digest: str = ""
    all_checks: bool = msgspec.field(name="whole", default=False)
    data_path: DataPathProbe | None = None
    store: StoreLocation | None = None
    dns_provider: str = ""


class NetworkReport(Message, frozen=True, kw_only=True):
    """Responds to a NetworkRequest. `networks` are the requested ones that the node knows.

    For an `all_checks` request, `findings` holds the other checks' results. Times are Unix seconds on the node's clock.
    """

    id: str
    networks: list[str] = []
    differences: list[NetworkDifference] = []
    error: str = ""
    findings: list[DoctorFinding] = []
    started_at: float = msgspec.field(name="began", default=0.0)
    finished_at: float = msgspec.field(name="ended", default=0.0)
    data_path: DataPathReport | None = None
    store_error: str = ""


class EndpointsApplied(Message, frozen=True, kw_only=True, tag="Told"):
    """Confirms that service endpoints are programmed up to the message with this `sequence`."""

    sequence: int


class Drain(Message, frozen=True, kw_only=True):
    """Requests a Drained reply once no node routes new connections to the tasks that this node is about to stop."""

    id: int


class Drained(Message, frozen=True, kw_only=True):
    """Confirms that no responsive node still routes new connections to the tasks."""

    id: int


class ShutdownReport(Message, frozen=True, kw_only=True):
    """Reports that the host is shutting down. With `can_wait`, it asks the managers to move the node's tasks and volumes."""

    id: int = 0
    can_wait: bool = False
    final_syncs: dict[str, datetime] = {}  # see NodeShutdown


class ShutdownProgress(Message, frozen=True, kw_only=True):
    """Confirms a ShutdownReport, and names the tasks and volumes that are still moving."""

    id: int
    pending: list[str] = []


USAGE_INTERVAL = 300  # seconds
LOAD_BALANCER_NOTICE_TIME = 30.0  # seconds for which a node serves after its health URL starts to fail
UsageSample = tuple[float, int, int]


class RouteSample(msgspec.Struct, frozen=True, array_like=True):
    """Counts a route's responses, of which the `failed` ones have a 5xx status.

    `failures_by_minute` counts those by the minute of the interval, except maintenance pages and requests that found no task.
    """

    total: int = 0
    failed: int = 0
    latencies: dict[int, int] = {}  # counts by their bucket's upper bound, in milliseconds
    failures_by_minute: dict[int, int] = {}


RouteHistory = dict[int, dict[str, RouteSample]]  # by the start of the interval, and by route


class NotableRequest(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Describes a slow or failed request. Its client chose `method` and `path`. The manager sets `node_id`.

    It is the latest of `count` equal ones since `first_at`. If `path` is empty, their methods and paths differ.
    """

    at: float
    route: str
    method: str
    path: str
    status: int
    seconds: float
    cause: str
    service_id: str
    task_id: str = ""
    node_id: str = ""
    count: int = 1
    first_at: float = 0.0  # omitted for a single request

    @property
    def has_failed(self) -> bool:
        return self.status >= 500

    @property
    def earliest_at(self) -> float:
        return self.first_at or self.at


class RequestFilter(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Selects requests by time, by the prefix of their path, and by statuses such as "502" or "5xx"."""

    since: float = 0.0
    until: float = 0.0
    path: str = ""
    statuses: tuple[str, ...] = ()


class ResourceLoad(msgspec.Struct, frozen=True, array_like=True):
    """Holds the average share of a resource that was in use, and a phrase that names its largest consumer."""

    share: float
    consumer: str = ""


class NodeLoad(msgspec.Struct, frozen=True, array_like=True):
    """Describes a node's load during `seconds`, without page cache, previews and builds.

    `resources` has the keys of `Node.overloads`. `memory_limits` has, by service ID, the average share of its limit that the
    service's fullest task used, unless that was below RECOVERED_USAGE (common/model/overload.py).
    """

    seconds: float
    resources: dict[str, ResourceLoad] = {}
    memory_limits: dict[str, float] = {}


class Usage(Message, frozen=True, kw_only=True):
    """Reports usage for the five minutes starting at `at`, in Unix seconds.

    `services` has the CPUs, memory bytes and network bytes per second of this node's tasks, by service ID. In `node`, the third
    value is the bytes used on the disk of `--root`.
    """

    at: int
    node: UsageSample
    services: dict[str, UsageSample] = {}
    history: RouteHistory = {}  # the requests since the previous report
    load: NodeLoad | None = None  # since the previous report; a daemon's first one has neither this nor `history`


class MetricRequest(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Requests a number from an HTTP URL, fetched from this task's network: either the response body or a Prometheus `metric` in it.

    The URL's host is a name on one of `networks` (IDs), or localhost if there are none.
    """

    task: str
    url: str
    metric: str = ""
    networks: list[str] = []


class HostnameListRequest(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Requests the list at a URL of this task. `known_digest` identifies the entries that the manager has."""

    task: str
    url: str
    known_digest: str = ""


class HostnameListReport(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Holds an `error`, or the differences from the known entries. If the node lacks those, `added` `is_complete` instead."""

    error: str = ""
    digest: str = ""
    added: list[str] = []
    removed: list[str] = []
    is_complete: bool = False


# Orders a stack's releases by the revision's timestamp. The second item is unused, but nodes of 0.8.0 require it.
ReleaseMark = tuple[float, int]


class LoadRequest(Message, frozen=True, kw_only=True):
    """Requests the resource usage of `tasks` (IDs), custom `metrics` (under any keys), the idle time of `idle_services`,
    the recent requests of `routes`, the totals of each route in `releases`, and the responses of `updating_services` (IDs).
    """

    id: str = ""
    tasks: list[str] = []
    metrics: dict[str, MetricRequest] = msgspec.field(name="numbers", default_factory=dict)
    idle_services: list[str] = msgspec.field(name="visits", default_factory=list)
    routes: list[str] = []
    releases: dict[str, ReleaseMark] = {}
    updating_services: list[str] = []
    history_route: str = ""  # requests what no usage report has included yet
    notable_routes: list[str] = []  # requests their latest slow and failed requests
    notable_filter: RequestFilter = RequestFilter()
    announces_removal: bool = False  # makes the node fail its health URL
    hostname_list: HostnameListRequest | None = None


class RequestTotals(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Counts all responses of a route on one node during the last `seconds`. The `failed` ones have a 5xx status."""

    total: int = 0
    failed: int = 0
    seconds: float = 0.0


class RequestCounts(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Counts one node's requests to a route during the last `seconds`. Durations do not depend on the node's clock being right.

    - `ignored`: the failures of one client on one path, which `failed` excludes.
    - `failing_for`: the seconds for which most requests have failed, or 0.
    - `last_failure_age`, `cause`: the seconds since the last failure, and its description.
    """

    failed: int = 0
    ignored: int = 0
    succeeded: int = 0
    seconds: float = 1.0
    failing_for: float = 0.0
    last_failure_age: float = 0.0
    cause: str = ""


class ResponseCounts(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Counts the responses that tasks gave or caused. The `failed` ones have a 5xx status."""

    succeeded: int = 0
    failed: int = 0

    @property
    def total(self) -> int:
        return self.succeeded + self.failed

    def __add__(self, other: ResponseCounts) -> ResponseCounts:
        return ResponseCounts(succeeded=self.succeeded + other.succeeded, failed=self.failed + other.failed)


class ServiceResponses(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Counts a service's responses on one node since the previous request for them.

    `earlier` is a sample of how its routes have responded so far, for a leader that has only just started to poll.
    """

    tasks: dict[str, ResponseCounts] = {}  # by task ID
    failed_routes: dict[str, int] = {}  # the same failures, by route
    earlier: ResponseCounts = ResponseCounts()


class LoadReport(Message, frozen=True, kw_only=True):
    """Responds to a LoadRequest. `at` is in seconds on the node's monotonic clock.

    - `tasks`: CPU nanoseconds since the container started and memory bytes, for each running task.
    - `metrics`: each custom metric's value or error message.
    - `idle`: seconds since the last request to each service's routes; infinite if there was none, and omitted if unknown.
    """

    id: str
    at: float
    tasks: dict[str, tuple[int, int]] = {}
    metrics: dict[str, float | str] = msgspec.field(name="numbers", default_factory=dict)
    idle: dict[str, float] = {}
    requests: dict[str, RequestCounts] = {}  # by route
    totals: dict[str, RequestTotals] = {}  # by route
    responses: dict[str, ServiceResponses] = {}  # by service ID
    history: RouteHistory = {}
    notable: list[NotableRequest] | None = None  # None unless requested
    fails_health_url: bool = False  # confirms `announces_removal`
    hostname_list: HostnameListReport | None = None


class Welcome(Message, frozen=True, kw_only=True):
    node_id: str
    heartbeat: float  # seconds between heartbeats
    # seconds without a message after which the worker tries another manager
    silence_timeout: float = msgspec.field(name="silence", default=2.0)


class MembershipUpdate(Message, frozen=True, kw_only=True, tag="Membership"):
    """Carries the node's desired membership, after Welcome and on every change.

    - `role`: the role that its certificate should have. `renew`: it should renew its certificate now.
    - `leaving`: it remains a manager only until it is removed from the Raft group, which it may not notice otherwise.
    - `unlock_key`: encrypts a manager's keys on disk; None without autolock.
    - `grant_key`: verifies grants (common/auth/grants.py). Grants from the recently `removed` nodes are rejected.
    - `network_keys`: an increase requests new keys for encrypted networks.
    - `cluster_key`: the digest of a cluster key. A manager that lacks the key must fetch it with a new certificate.
    - `is_only_node`: the cluster has no other node.
    """

    role: str
    managers: list[str] = []  # host:port, best first
    roots: str = ""  # PEM
    renew: bool = False
    leaving: bool = False
    unlock_key: str | None = None
    grant_key: bytes = b""
    removed: list[str] = []
    network_keys: int = 0
    cluster_key: str = ""
    is_only_node: bool | None = None


class Complete(Message, frozen=True, kw_only=True):
    sequence: int
    assignments: Assignments


class Incremental(Message, frozen=True, kw_only=True):
    """Carries the changes since `sequence - 1`: changed objects in full, and removed IDs by kind (tasks, networks, …)."""

    sequence: int
    changed: Assignments = Assignments()
    removed: dict[str, list[str]] = {}


class IncomingBlob(msgspec.Struct, frozen=True, array_like=True):
    """Describes a blob being downloaded from its `upstream` registry or from another node. A `public` blob needs no authorization."""

    digest: bytes
    public: bool = False
    upstream: bool = False


class BlobInventory(Message, frozen=True, kw_only=True, tag="Holds"):
    """Reports by raw digest the blobs that the worker has gained or lost since its last report.

    Any node may fetch `public` blobs, while `private` ones require proof of access.
    """

    public: list[bytes] = []
    private: list[bytes] = []
    lost: list[bytes] = []
    receiving: list[IncomingBlob] = []


class BlobSourceRequest(Message, frozen=True, kw_only=True, tag="Ask"):
    """Requests a source from which to fetch a blob. See manager/dispatcher/p2p/index.py."""

    id: str
    digest: bytes
    authorized: bool = msgspec.field(name="proved", default=False)
    public: bool = False
    avoid: list[str] = []
    upstream: bool = True
    joins: bool = True


class BlobSourceReply(Message, frozen=True, kw_only=True, tag="Source"):
    """Answers the BlobSourceRequest with this ID. The source is a node (`address`, `grant`), the `upstream` registry, or none."""

    id: str
    node_id: str = ""
    address: str = ""
    grant: str = ""
    upstream: bool = False


class BlobInventoryRequest(Message, frozen=True, kw_only=True, tag="Recount"):
    """Requests a full report of the worker's blobs, because the managers have lost their index."""


class Unknown(Message, frozen=True, kw_only=True):
    """Stands in for a message type from a newer release."""


FromWorker = (
    Hello
    | StatusBatch
    | DescriptionUpdate
    | Heartbeat
    | LogChunk
    | NetworkReport
    | BlobInventory
    | BlobSourceRequest
    | EndpointsApplied
    | Drain
    | ShutdownReport
    | Usage
    | LoadReport
    | VolumeStates
    | Unknown
)
FromManager = (
    Welcome
    | MembershipUpdate
    | Heartbeat
    | Complete
    | Incremental
    | LogRequest
    | LogMore
    | LogCancel
    | NetworkRequest
    | LoadRequest
    | BlobSourceReply
    | BlobInventoryRequest
    | Drained
    | ShutdownProgress
    | Unknown
)

encode = msgspec.msgpack.Encoder().encode
_from_worker: msgspec.msgpack.Decoder[FromWorker] = msgspec.msgpack.Decoder(FromWorker)
_from_manager: msgspec.msgpack.Decoder[FromManager] = msgspec.msgpack.Decoder(FromManager)

_DIGEST_PREFIX = f"{VERSION}:"
_encode_canonical = msgspec.msgpack.Encoder(order="deterministic").encode


class _MessageTag(msgspec.Struct, frozen=True):
    type: str


_decode_tag = msgspec.msgpack.Decoder(_MessageTag).decode


def decode_from_worker(data: bytes) -> FromWorker:
    """Decode a worker's message. Raises msgspec.DecodeError if it is malformed."""
    return _decode_or_unknown(data, _from_worker)


def decode_from_manager(data: bytes) -> FromManager:
    """Decode a manager's message. Raises msgspec.DecodeError if it is malformed."""
    return _decode_or_unknown(data, _from_manager)


def _decode_or_unknown(data: bytes, decoder: msgspec.msgpack.Decoder[M]) -> M | Unknown:
    try:
        return decoder.decode(data)
    except msgspec.ValidationError:
        if _decode_tag(data).type in {kind.__struct_config__.tag for kind in get_args(decoder.type)}:
            raise
        return Unknown()


def assignments_digest(assignments: Assignments) -> str:
    """Compute the value of `Hello.digest`, which is equal on both sides if the worker is up to date.

    A task's status, version and update time are excluded, because they result from the worker's own reports and are not sent
    back. The digest starts with the release, because adding a field to a struct can change its encoding even if the field is omitted.
    """
    tasks = {
        id: msgspec.structs.replace(task, status=TaskStatus(), version=Version(), updated_at=EPOCH)
        for id, task in assignments.tasks.items()
    }
    encoded = _encode_canonical(msgspec.structs.replace(assignments, tasks=tasks))
    return _DIGEST_PREFIX + hashlib.sha256(encoded).hexdigest()


def is_digest_mismatch(managers_digest: str, own_digest: str) -> bool:
    """Return whether a manager's digest shows that the assignments differ. That of another release cannot be compared."""
    return managers_digest.startswith(_DIGEST_PREFIX) and managers_digest != own_digest
