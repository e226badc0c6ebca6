"""Defines tasks. A task is one attempt to run one container; it never changes nodes and never leaves a terminal state.

Only managers write `desired_state`. From ACCEPTED on, only the worker writes `status`.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from enum import StrEnum

import msgspec

from common.model.base import EPOCH, Object, Spec, Version
from common.model.finishing import RequestDeadlines
from common.model.network import Network
from common.model.recorded_reason import RecordedReason, record_reason
from common.model.salvage import SalvagePlan
from common.model.service import PortConfig, TaskSpec
from common.model.shared import GenericResource
from common.model.stack import FilesGeneration
from common.stored_messages import infer_task_reason


class TaskState(StrEnum):
    """Lists task states in order. As in Swarm, a task only moves forward."""

    NEW = "new"
    PENDING = "pending"
    ASSIGNED = "assigned"
    ACCEPTED = "accepted"
    PREPARING = "preparing"
    READY = "ready"
    STARTING = "starting"
    RUNNING = "running"
    COMPLETE = "complete"
    SHUTDOWN = "shutdown"
    FAILED = "failed"
    REJECTED = "rejected"
    ORPHANED = "orphaned"
    REMOVE = "remove"

    order: int
    terminal: bool  # COMPLETE or later: the container no longer runs

    def __init__(self, _: str) -> None:
        before = type(self).__members__
        self.order = len(before)
        self.terminal = self.name == "COMPLETE" or "COMPLETE" in before


class ContainerStatus(Spec, omit_defaults=False, frozen=True, kw_only=True):
    container_id: str = ""
    pid: int = 0
    exit_code: int = 0


class PortStatus(Spec, frozen=True, kw_only=True):
    ports: list[PortConfig] = []


class ClosedPorts(Spec, frozen=True, kw_only=True):
    """Lists the published and routed TCP `ports` on which a running task accepts no connections. Long lists are truncated.

    `loopback` holds those of them that are open on localhost only, and `listening` the ports that do accept connections.
    """

    ports: list[int] = []
    loopback: list[int] = []
    listening: list[int] = []


class LogServerError(Spec, frozen=True, kw_only=True):
    """Explains why a node cannot forward a task's output. `server` is the address, or the driver's name if it has none."""

    server: str = ""
    reason: str = ""


class MemoryConsumer(Spec, frozen=True, kw_only=True):
    """Names a service, or a standalone container, and the bytes of memory that it used on one node."""

    name: str = ""
    is_service: bool = False
    size: int = 0


class MemoryKills(Spec, frozen=True, kw_only=True):
    """Counts the processes of a container that the kernel has killed for lack of memory, and explains the last kill.

    `limit` is the container's own limit in bytes if that was the cause. If the node ran out, it is 0 and `largest_consumer` is set.
    `limit_hits` is the cgroup's counter, whose increase identifies the cause of the next kill.
    """

    count: int = 0
    last_at: datetime = EPOCH
    limit: int = 0
    largest_consumer: MemoryConsumer | None = None
    limit_hits: int = 0


class FailedForks(Spec, frozen=True, kw_only=True):
    """Counts the processes and threads that a container could not start, because it had `limit` of them."""

    count: int = 0
    last_at: datetime = EPOCH
    limit: int = 0


class NetworkUse(Spec, frozen=True, kw_only=True):
    """Lists the TCP `ports` on which a task listens.

    `listening_since` is when it opened the last of these ports and finished starting. The record remains after the task has stopped.
    """

    ports: tuple[int, ...] = ()
    listening_since: datetime | None = None
    upstreams: tuple[str, ...] = ()  # only version 0.4.0 stored this field and the next
    programs: tuple[str, ...] = ()
    socket_mounts: tuple[str, ...] = ()  # targets of the mounts in which it listens on a Unix socket


# Shorter than a route's hold and than nginx's connect timeout, so that static files are still served afterward.
MAX_HOLD_TIME = timedelta(seconds=45)
UNIX_SOCKET_PORT = 0  # among a service's listening ports, stands for a Unix socket in a mount
UNKNOWN_EXIT_CODE = 255  # for an exit that was not observed, as after a reboot
# Decisions read `TaskStatus.reason` instead of these texts.
UNHEALTHY_ERROR = "unhealthy container"  # in `err` of an unhealthy task, whether it was stopped or keeps running
PORT_WAIT_MESSAGE = "waiting for port"  # start of `message` while a route's port does not accept connections yet
PORT_TIMEOUT_ERROR = f"timed out {PORT_WAIT_MESSAGE}"  # in `err` of a task whose port stayed closed
LISTENING_UNHEALTHY_MESSAGE = "listening, but unhealthy"  # `message` of a task that is past its startup, and not ready
LOADING_MESSAGE = "started, and still loading"  # `message` of a ready task that has not been idle yet
RESTARTING_MESSAGE = "starting again"  # `message` of a task that is restarting in place and not yet healthy


class TaskStatus(Spec, frozen=True, kw_only=True):
    timestamp: datetime = EPOCH
    state: TaskState = TaskState.NEW
    message: str = ""
    err: str = ""
    container_status: ContainerStatus | None = None
    port_status: PortStatus | None = None
    healthy: bool = True  # extension: False until the health check passes, and while it fails
    up_since: datetime | None = None  # extension: when the task became RUNNING
    closed_ports: ClosedPorts | None = None  # extension: see worker/agent/readiness/port_watch.py
    network_use: NetworkUse | None = None  # extension: see worker/agent/readiness/network_watch.py
    early_ports: tuple[int, ...] = ()  # extension: the `backend_ports` that are open while the task is not ready yet
    unopened_ports: tuple[int, ...] = ()  # extension: the `backend_ports` that were closed when it counted as ready
    web_port: int = 0  # extension: the image's only exposed TCP port, or 0 if it has none or several
    # extension: the container has no writable mount; reported only for routed and `shoal up` tasks
    stateless: bool = False
    has_writable_mount: bool | None = None  # extension: reported for every container; earlier releases stored none
    hostname: str = ""  # extension: set if later tasks must inherit it (worker/agent/containers/slot_hostname.py)
    dns_name: str = ""  # extension: the container's actual hostname; reported only if it is on a network
    volume_paths: tuple[str, ...] | None = None  # extension: where it mounts volumes; only if it retains data
    restore_error: str = ""  # extension: why it started with files that `watch` synced into its mounts
    reload_error: str = ""  # extension: why it keeps running with outdated secrets or configs
    log_server_error: LogServerError | None = None  # extension
    memory_kills: MemoryKills | None = None  # extension: see worker/engine/lifecycle/limit_watch.py
    failed_forks: FailedForks | None = None  # extension: likewise
    finishing: str = ""  # extension: a `Finishing`, once its stop takes longer than an ordinary one
    was_killed: bool = False  # extension: it had not exited when its stop grace period expired
    recorded_reason: RecordedReason | None = None  # extension
    stop_reason: str = ""  # extension: the `StopReason`, if the writer of this status ended the task

    @property
    def reason(self) -> str:
        """The `Reason` for the message and the error, or ""."""
        if self.recorded_reason and self.recorded_reason.belongs_to(self.message + self.err):
            return self.recorded_reason.code
        return infer_task_reason(self.message, self.err)

    def with_reason(self, reason: str) -> TaskStatus:
        recorded = record_reason(reason, self.message + self.err) if reason else None
        return msgspec.structs.replace(self, recorded_reason=recorded)


class NetworkAttachment(Spec, frozen=True, kw_only=True):
    """Describes a task's endpoint on one network. The store keeps only `network_id`; API responses fill in `network`."""

    network_id: str = ""
    network: Network | None = None
    addresses: list[str] = []  # with prefix length
    aliases: list[str] = []
    driver_opts: dict[str, str] = {}
    gw_priority: int = 0
    mac_address: str = ""


class ImageWait(Spec, frozen=True, kw_only=True):
    """Names the nodes that pull the images of `spec_version` before a drain stops a task."""

    node_ids: tuple[str, ...] = ()
    spec_version: Version = Version()


class Task(Object, frozen=True, kw_only=True):
    """Stores a task. The store holds very many, so sequences are tuples, which cost no memory when empty.

    `spec_version` references the service's task template. `spec` is filled in for API responses and assignments
    (manager/state/tasks/specs.py), and is stored only if the service has been deleted.

    These fields are filled in for the worker:
    - `service_annotations`: the service's labels, for use in templates.
    - `has_credentials`: the assignments include registry credentials for the image.
    - `confined`: a user with the deploy role configured the service.
    - `foreign_images`: a confined task's images that are named after another stack, which may have built them on the node.
    - `image_copies`, `former_services`, `salvage`: see `Service`.
    - `fresh`: the container inherits nothing from its predecessor, as in scheduled runs.
    - `inherited_hostname`: the slot's entry in `Service.slot_hostnames`.
    - `preview_id`: the Preview that its service belongs to. The node labels the task's data with it.
    - `project_files`: the stack's generation of each project volume that it mounts.
    - `port_claim`: its service's claim to the `endpoint_ports` (manager/state/services/port_claims.py).
    - `route_ports`: the ports on which the proxy sends it requests. 0 stands for the image's only exposed port.
    - `backend_ports`: its service's `listening_ports`. With `backend_ports_optional`, it need not open them to succeed.
    - `is_data_server`: it runs the server of a recognized data store, which the kernel kills later than other tasks.
    - `healthy_owners`: the services whose namespaces it shares, and whose health its `depends_on` requires.
    - `drains_connections`: it is being stopped with the `start-first` order, so its open connections get time to close.

    These fields are the managers' bookkeeping:
    - `restarts`: the slot's restart times that count against the restart policy, adjusted to exclude time when no task ran.
    - `consecutive_restarts`: the slot's restarts since one of its tasks last came up; 0 if no task has exited on its own.
    - `early_completions`: how many of the slot's tasks have exited with 0 since one last stayed up
      (manager/loops/tasks/restart_backoff.py).
    - `ordered_after`: it ended for good after later tasks of its slot, the last of which was created at this time.
    - `rejected_at`: since when the scheduler has found no node for it, for the reason in its status.
    - `settled_at`: when a rolling update saw this task running and healthy.
    - `replaces`: the ID of a task on another node, which is stopped once this task is serving (manager/loops/tasks/balance.py).
    - `image_wait`: the nodes that prepare to take over from its drained node (manager/loops/images/drain_images.py).
    - `node_wait_reason`: why it stays on a silent node (manager/loops/tasks/silence_decision.py), since `node_wait_started_at`.
    - `awaits_successor`: its node fell silent, and it is undecided whether it or a successor stays (manager/loops/tasks/handovers.py).
    - `waited_for_node`: it is waiting, or its node has only just returned, so an exit is attributed to the outage.
    - `is_exclusive`: no later task starts while this one may run (manager/state/services/exclusive.py).
    - `lease_id`: if set, its worker fences it (manager/loops/tasks/exclusive.py). An ID is never reused.
    - `request_deadlines`: how long a replaced task may finish its requests (manager/state/services/finishing.py).
    - `displaced`: its worker must kill it, because another task of its slot is finishing its work.
    - `stop_reason`: the `StopReason` for which `desired_state` first became SHUTDOWN or REMOVE (manager/state/tasks/stop_reasons.py).
    """

    service_id: str = ""
    slot: int = 0
    node_id: str = ""
    spec: TaskSpec | None = None
    spec_version: Version = Version()
    status: TaskStatus = TaskStatus()
    desired_state: TaskState = TaskState.NEW
    networks_attachments: tuple[NetworkAttachment, ...] = ()
    endpoint_ports: tuple[PortConfig, ...] = ()  # allocated host-mode ports
    assigned_generic_resources: tuple[GenericResource, ...] = ()
    name: str = ""
    service_annotations: dict[str, str] | None = None
    has_credentials: bool = msgspec.field(name="HasAccount", default=False)
    confined: bool = False
    foreign_images: tuple[str, ...] = ()
    image_copies: dict[str, str] | None = None
    former_services: tuple[tuple[str, int], ...] = ()
    salvage: SalvagePlan | None = None
    fresh: bool = False
    preview_id: str = ""
    inherited_hostname: str = ""
    port_claim: str = ""
    route_ports: tuple[int, ...] = ()
    backend_ports: tuple[int, ...] = ()
    backend_ports_optional: bool = False
    drains_connections: bool = False
    is_data_server: bool = False
    healthy_owners: tuple[str, ...] = ()
    project_files: dict[str, FilesGeneration] | None = None
    job_iteration: Version | None = None
    restarts: tuple[datetime, ...] = ()
    consecutive_restarts: int = msgspec.field(name="Tries", default=0)
    early_completions: int = 0
    ordered_after: datetime | None = None
    rejected_at: datetime | None = None
    settled_at: datetime | None = None
    replaces: str = ""
    node_wait_reason: str = ""
    node_wait_started_at: datetime | None = None
    waited_for_node: bool = False
    awaits_successor: bool = False
    is_exclusive: bool = False
    lease_id: str = ""
    image_wait: ImageWait | None = None
    request_deadlines: RequestDeadlines | None = None
    displaced: bool = False
    stop_reason: str = ""


def has_time_for_requests(task: Task) -> bool:
    return task.request_deadlines is not None and task.request_deadlines.requests != EPOCH
