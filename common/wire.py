"""Manager ↔ worker: the messages of a session, MessagePack over one WebSocket (GET /shoal/v1/session).

Worker → manager: Hello once, then StatusBatch, Report, Beat, LogChunk, NetworkReport, Holds, BlobSourceRequest,
EndpointsApplied, Drain, Usage, LoadReport, VolumeStates. Manager → worker: Welcome once, then MembershipUpdate, Complete,
Incremental, LogRequest, LogMore, LogCancel, NetworkRequest, LoadRequest, BlobSourceReply, Recount, Drained, and a Beat for each
Beat, by which the worker knows that the manager lives. A worker that sees a gap in `sequence` reconnects; `Hello.digest` lets the
manager answer with an empty Incremental where the worker has everything already.

Messages carry their class's first name as their tag: a renamed class keeps it, because nodes of another release know no other.

Fields and kinds of messages may be added: an older side ignores the fields, and takes a kind that it does not know as Unknown.
Anything else needs a new PROTOCOL.
"""

from __future__ import annotations

import hashlib
from datetime import datetime
from typing import TypeVar, get_args

import msgspec

from common.checkup import Finding
from common.doctor import Difference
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
    VolumeHome,
    VolumeState,
    WebRoute,
    WireGuard,
)

PROTOCOL = 1
LOG_WINDOW = 8
M = TypeVar("M")


class Message(msgspec.Struct, frozen=True, tag=True, omit_defaults=True, kw_only=True):
    pass


class Backend(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """One task behind a service on one network. `ready`: running, healthy and not stopping, so it gets new connections. `started`: its
    container runs, whatever its health check says; managers of earlier releases do not tell. `web_port`: as of its TaskStatus."""

    task_id: str
    slot: int = 0
    node_id: str = ""
    container_name: str = ""
    address: str = ""  # without prefix length
    address6: str = ""  # where the network has both IP versions
    aliases: list[str] = []
    ready: bool = True
    started: bool = False
    web_port: int = 0


class ServiceEndpoint(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """A service on one network: its names, VIP (empty for dnsrr) and backends. On the ingress network `ports` are published, and `web`
    are its web addresses; on all others, `exposed` are those that its tasks are known to have. `wakes`: a request to a web
    address brings a task where there is none, and waits for it."""

    service_id: str
    service_name: str
    network_id: str
    vip: str = ""
    aliases: list[str] = []
    ports: list[PortConfig] = []
    exposed: list[PortConfig] = []
    web: list[WebRoute] = []
    wakes: bool = False
    backends: list[Backend] = []

    @property
    def id(self) -> str:
        return f"{self.service_id}/{self.network_id}"


class Peer(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Something with addresses on a network of the cluster: a task, a user's container, or a node itself on the ingress network.

    `host` and `port` are where its node takes in what is sent to it: the node's data path. On an encrypted network that goes by
    the node's `wireguard`; where that is None, not at all. `shows_clients`: of a node, as it describes itself.
    """

    network_id: str
    node_id: str
    host: str
    port: int = 4789
    addresses: list[str] = []  # without prefix length
    names: list[str] = []  # of a user's container
    shows_clients: bool = False
    wireguard: WireGuard | None = None


class BlobAssignment(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Bytes of the registry that the node is to keep; `held`: the managers know that it has them."""

    digest: str
    size: int
    held: bool = False


class ServiceCredentials(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Accounts for the registries of a service's images, each as clients send it (X-Registry-Auth). `header`: the one that came with the
    service, else the cluster's for the container's image, which nodes of earlier releases use. `registries`: all of the cluster's."""

    id: str  # the service's
    header: str
    registries: dict[str, str] = {}


class WebSettings(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """What all proxies of the cluster have to know, as of WebConfig. `accounts` are secrets and `pages` configs that addresses name.
    `mark`: what they say at MARKED (common/webaddresses.py), and no other cluster's."""

    mark: str = ""
    thumbprint: str = ""
    trusted: list[str] = []
    proxy_protocol: bool = False
    accounts: dict[str, bytes] = {}
    pages: dict[str, bytes] = {}


class Assignments(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Objects that a node needs, each kind by id. Tasks carry their resolved spec; secrets and configs their data, and
    accounts what a registry may ask for: they and secrets are never written to a worker's disk.

    `peers` are all that is on the networks, by network and owner; what this node's own containers have there is not among them.
    `volumes` are those that are to be removed. `homes` are those of volumes whose data is here, or was, or is to be, and their `states`
    say who has a copy. `certificates` are those for web addresses, with their keys: they are never on a worker's disk, either. `web` has
    one object, once there is a web address. `targets`, by name, are those where volumes that are here are saved by a plan, and those
    that this node keeps; no disk has them.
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
    homes: dict[str, VolumeHome] = {}
    targets: dict[str, Target] = {}


class Hello(Message, frozen=True, kw_only=True):
    node_id: str
    description: NodeDescription
    protocol: int = PROTOCOL
    digest: str = ""  # of the assignments that the worker holds
    sequence: int = 0
    guests: list[str] = []  # ids of users' containers that are, or are about to be, on networks of the cluster
    instance: str = ""  # of this run of the node's daemon, random


class TaskUpdate(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    task_id: str
    status: TaskStatus


class StatusBatch(Message, frozen=True, kw_only=True):
    updates: list[TaskUpdate]


class Report(Message, frozen=True, kw_only=True):
    """The node's description changed."""

    description: NodeDescription


class Beat(Message, frozen=True, kw_only=True):
    """A manager's may say that the Welcome's rhythm is another one from now on.

    `at`: when the worker sent it, by its CLOCK_BOOTTIME in seconds. A manager's has that of the last one that the leader knows of: 0 where
    there is none.
    """

    heartbeat: float = 0.0
    silence: float = 0.0
    at: float = 0.0


class VolumeStates(Message, frozen=True, kw_only=True):
    """What this node has of volumes with a home, by name, where that has changed since it last told; all of it in a session's first one."""

    states: dict[str, VolumeState]


class LogRequest(Message, frozen=True, kw_only=True):
    """Ask for the log of one task's container. `since` and `until` bound it; tail -1 is everything."""

    id: str
    task_id: str
    follow: bool = False
    stdout: bool = True
    stderr: bool = True
    since: datetime | None = None
    until: datetime | None = None
    tail: int = -1
    details: bool = False


class LogCancel(Message, frozen=True, kw_only=True):
    id: str


class LogMore(Message, frozen=True, kw_only=True):
    """The reader took a chunk: one more may follow. At most LOG_WINDOW chunks of a request are on their way at once."""

    id: str


class LogChunk(Message, frozen=True, kw_only=True):
    """Lines of a requested log: (time, stream 1 = stdout 2 = stderr, line with its newline). `end` closes the request; `lost`
    where the way to the log broke, not the log."""

    id: str
    lines: list[tuple[datetime, int, bytes]] = []
    end: bool = False
    error: str = ""
    lost: bool = False


class NetworkRequest(Message, frozen=True, kw_only=True):
    """Ask how the node's kernel differs from what its network should be: `networks` by name or id, none for everything. `repair`:
    put it right. `digest` is of all that the node was told before this. `whole`: look at all else of the node, too."""

    id: str
    networks: list[str] = []
    repair: bool = False
    digest: str = ""
    whole: bool = False


class NetworkReport(Message, frozen=True, kw_only=True):
    """`networks`: those of the request that are known to the node. `findings`: what is wrong beside its network, where the whole
    node was to be looked at; `began` and `ended`, then, are when it did that by its own clock, in Unix seconds."""

    id: str
    networks: list[str] = []
    differences: list[Difference] = []
    error: str = ""
    findings: list[Finding] = []
    began: float = 0.0
    ended: float = 0.0


class EndpointsApplied(Message, frozen=True, kw_only=True, tag="Told"):
    """Services' endpoints are programmed as they were told up to this message."""

    sequence: int


class Drain(Message, frozen=True, kw_only=True):
    """This node is about to stop tasks: are there nodes that might lead new connections to them still? Answered by Drained."""

    id: int


class Drained(Message, frozen=True, kw_only=True):
    """No node does, or those that might do not answer."""

    id: int


UsageSample = tuple[float, int, int]


class Usage(Message, frozen=True, kw_only=True):
    """What was used in the 5 minutes that begin at `at`, in Unix seconds: processors, bytes of memory, and bytes a second over networks
    by this node's tasks of each service, by its id; bytes on the disk of `--root` by the node as a whole."""

    at: int
    node: UsageSample
    services: dict[str, UsageSample] = {}


class MetricRequest(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Ask for a number at an HTTP address, out of the network of this task: the answer's text, or a metric for Prometheus in it. The
    address's name is that of somebody on one of `networks`, by their ids, or localhost where there are none."""

    task: str
    url: str
    metric: str = ""
    networks: list[str] = []


class LoadRequest(Message, frozen=True, kw_only=True):
    """Ask what these tasks use, by their ids, and for numbers by any keys. `visits`: services of which to tell when their web
    addresses were last asked."""

    id: str = ""
    tasks: list[str] = []
    numbers: dict[str, MetricRequest] = {}
    visits: list[str] = []


class LoadReport(Message, frozen=True, kw_only=True):
    """Of those that run: nanoseconds of processors since the container's start, and bytes of memory. `at`: seconds on the node's own
    steady clock. `numbers`: those that were asked for, or why there is none. `idle`: seconds since the last request to each service in
    `visits`, infinite where there was none; without those of which that is not known."""

    id: str
    at: float
    tasks: dict[str, tuple[int, int]] = {}
    numbers: dict[str, float | str] = {}
    idle: dict[str, float] = {}


class Welcome(Message, frozen=True, kw_only=True):
    node_id: str
    heartbeat: float  # seconds between Beats
    silence: float = 2.0  # seconds without a word after which the worker looks for another manager


class MembershipUpdate(Message, frozen=True, kw_only=True, tag="Membership"):
    """What the node is wanted as, after Welcome and whenever it changes. `role`: what its certificate should say; `renew`: it
    should have a new one now. `leaving`: it is a manager still, but only until the group has let it go, which it may not hear
    of by itself. `unlock_key`: by which a manager's keys are sealed on disk, None where they are not. `grant_key`: by which
    the node knows grants (common/grants.py), which nodes in `removed` show in vain: they left the cluster a moment ago.
    `network_keys`: a higher number than before asks for new keys of encrypted networks. `cluster_key`: the digest of the cluster's
    key that the node, as a manager, has to get with a new certificate where it has not got it."""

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


class Complete(Message, frozen=True, kw_only=True):
    sequence: int
    assignments: Assignments


class Incremental(Message, frozen=True, kw_only=True):
    """Changed objects in full, removed ones by id and kind ("tasks", "networks", …). Follows `sequence - 1`."""

    sequence: int
    changed: Assignments = Assignments()
    removed: dict[str, list[str]] = {}


class IncomingBlob(msgspec.Struct, frozen=True, array_like=True):
    """A blob on its way to the worker: from its `upstream`, or from another node. `public`: anybody may have it."""

    digest: bytes
    public: bool = False
    upstream: bool = False


class Holds(Message, frozen=True, kw_only=True):
    """Which blobs the worker has come to hold, and which it has lost, since it last told; raw digests. `public` may be
    had by anybody, `private` by who proves that he may."""

    public: list[bytes] = []
    private: list[bytes] = []
    lost: list[bytes] = []
    receiving: list[IncomingBlob] = []


class BlobSourceRequest(Message, frozen=True, kw_only=True, tag="Ask"):
    """From whom is the worker to get a blob? See manager/sharing/index.py."""

    id: str
    digest: bytes
    proved: bool = False
    public: bool = False
    avoid: list[str] = []
    upstream: bool = True
    joins: bool = True


class BlobSourceReply(Message, frozen=True, kw_only=True, tag="Source"):
    """The answer to the BlobSourceRequest with this id: the node at `address`, which knows `grant`; or the upstream; or, with
    neither, nobody."""

    id: str
    node_id: str = ""
    address: str = ""
    grant: str = ""
    upstream: bool = False


class Recount(Message, frozen=True, kw_only=True):
    """Tell again which blobs you hold: the managers have forgotten."""


class Unknown(Message, frozen=True, kw_only=True):
    """Stands for a message of a kind that only a later version knows."""


FromWorker = (
    Hello
    | StatusBatch
    | Report
    | Beat
    | LogChunk
    | NetworkReport
    | Holds
    | BlobSourceRequest
    | EndpointsApplied
    | Drain
    | Usage
    | LoadReport
    | VolumeStates
    | Unknown
)
FromManager = (
    Welcome
    | MembershipUpdate
    | Beat
    | Complete
    | Incremental
    | LogRequest
    | LogMore
    | LogCancel
    | NetworkRequest
    | LoadRequest
    | BlobSourceReply
    | Recount
    | Drained
    | Unknown
)

encode = msgspec.msgpack.Encoder().encode
_from_worker: msgspec.msgpack.Decoder[FromWorker] = msgspec.msgpack.Decoder(FromWorker)
_from_manager: msgspec.msgpack.Decoder[FromManager] = msgspec.msgpack.Decoder(FromManager)

_encode_canonical = msgspec.msgpack.Encoder(order="deterministic").encode


class _MessageTag(msgspec.Struct, frozen=True):
    type: str


_decode_tag = msgspec.msgpack.Decoder(_MessageTag).decode


def decode_from_worker(data: bytes) -> FromWorker:
    """Raises msgspec.DecodeError on what is no message."""
    return _decode_or_unknown(data, _from_worker)


def decode_from_manager(data: bytes) -> FromManager:
    """Raises msgspec.DecodeError on what is no message."""
    return _decode_or_unknown(data, _from_manager)


def _decode_or_unknown(data: bytes, decoder: msgspec.msgpack.Decoder[M]) -> M | Unknown:
    try:
        return decoder.decode(data)
    except msgspec.ValidationError:
        if _decode_tag(data).type in {kind.__struct_config__.tag for kind in get_args(decoder.type)}:
            raise
        return Unknown()


def assignments_digest(assignments: Assignments) -> str:
    """What `Hello.digest` carries: equal on both sides where the worker needs nothing new.

    The worker's own reports (a task's status, and the version and time that come from storing it) are left out: they
    are not sent back to it.
    """
    tasks = {
        id: msgspec.structs.replace(task, status=TaskStatus(), version=Version(), updated_at=EPOCH)
        for id, task in assignments.tasks.items()
    }
    return hashlib.sha256(_encode_canonical(msgspec.structs.replace(assignments, tasks=tasks))).hexdigest()
