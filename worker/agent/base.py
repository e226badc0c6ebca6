"""Defines the agent's interfaces to the container engine, cluster membership and the components that follow assignments.

`EngineTaskHost` (worker/agent/host.py) implements `TaskContainerHost`. Tests use a fake, and one conformance suite covers both.
"""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator, Coroutine, Mapping, Sequence
from enum import StrEnum
from typing import Any, Protocol

import msgspec

from common.errors import NoSpace
from common.model import NodeDescription, PortConfig, Task
from common.model.node import TLSInfo
from common.model.task import FailedForks, LogServerError, MemoryKills
from common.net.tcp_sockets import TcpSocket
from common.protocol.wire import Assignments, LogRequest, MembershipUpdate
from worker.runtime.base import LogBatches, LogReader


class PredecessorFillsDisk(NoSpace):
    """A task cannot be prepared until the running task that it replaces has stopped, and its files are deleted."""


class ContainerPhase(StrEnum):
    CREATED = "created"
    RUNNING = "running"
    EXITED = "exited"


class ObservedContainer(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the observed state of a task's container. `health` is starting, healthy, unhealthy, or "" without a health check."""

    container_id: str
    phase: ContainerPhase
    pid: int = 0
    exit_code: int = 0
    health: str = ""
    is_post_start_pending: bool = False
    is_stopping: bool = False  # for a user or a shutdown of the host
    oom_killed: bool = False  # the last of `memory_kills` explains its exit
    memory_kills: MemoryKills | None = None
    failed_forks: FailedForks | None = None
    ports: tuple[PortConfig, ...] = ()  # bound host-mode ports
    web_port: int = 0  # the exposed TCP port, if there is exactly one
    stateless: bool = False  # no volume or bind mount is writable
    hostname: str = ""  # only if the container has persistent data
    dns_name: str = ""  # its hostname, in any case
    volume_paths: tuple[str, ...] | None = None  # where it mounts volumes
    restore_error: str = ""  # why it started with files that `watch` synced; lost when the daemon restarts
    log_server_error: LogServerError | None = None
    exit_message: str = ""  # final output of a failed container
    fencing_reason: str = ""  # set if this node stopped the container to fence it
    awaited_service: str = ""  # it cannot start until this service runs, whose namespace it shares
    has_lost_namespace: bool = False  # see worker/agent/containers/shared_namespaces.py
    manually_stopped: bool = False  # by a user
    is_held: bool = False  # that was `docker stop`, not a kill
    stopped_by_daemon: bool = False  # possibly by the one before a restart
    was_killed: bool = False  # when its stop grace period expired
    stopped_by_shutdown: bool = False  # of the host
    monitor_lost: bool = False  # it was killed because its conmon process had died
    exit_unknown: bool = False  # as after a power failure
    failure: str = ""  # of a post_start hook; fails the task, regardless of phase or exit code


class TaskContainerHost(Protocol):
    """Manages the task containers on one node. All actions are idempotent, so they can be retried."""

    async def create_container(self, task: Task, assignments: Assignments) -> ObservedContainer:
        """Create the task's container with its networks, secrets and configs. Nothing is left behind on failure."""

    async def start(self, task_id: str) -> ObservedContainer: ...

    async def update_project_files(self, task: Task) -> None:
        """Adopt the task's generations of project files. If it is running, deliver those that it was deployed with."""

    async def refresh_secrets_and_configs(self, task: Task, assignments: Assignments) -> ObservedContainer:
        """Update the task's secret and config files, and signal its container if any changed."""

    async def stop(self, task_id: str) -> ObservedContainer | None:
        """Stop the container with its own signal and grace period. Return None if it no longer exists."""

    def has_stop_signal(self, task_id: str) -> bool:
        """Return whether a `stop` has got as far as signaling the container."""

    async def has_memory_for_replacements(self) -> bool:
        """Return whether a second container would fit next to each one that has had its stop signal."""

    async def kill(self, task_id: str) -> None:
        """Cut a `stop` short. Raises a ShoalError if the container is not running."""

    async def list_tcp_sockets(self, task_id: str, *, listening: bool) -> Sequence[TcpSocket]:
        """Return the container's listening sockets or its connections. The result is empty unless it is running."""

    async def forward_ingress_port(self, task_id: str, listener: TcpSocket) -> None:
        """Deliver routes and published ports to a listener on another network than ingress. Idempotent."""

    async def list_socket_mounts(self, task_id: str) -> tuple[str, ...]:
        """Return the targets of the writable mounts in which the container listens on a Unix socket."""

    async def is_busy(self, task_id: str) -> bool:
        """Return whether the container is using or waiting for a processor or a disk at this moment."""

    async def remove(self, task_id: str) -> None:
        """Remove the container and its files, even if the task was never prepared."""

    async def list_containers(self) -> Mapping[str, ObservedContainer]:
        """Return all task containers on this node by task ID, including those from earlier daemon runs."""

    def watch(self) -> AsyncIterator[tuple[str, ObservedContainer | None]]:
        """Yield (task ID, container state) after each change. The state is None if the container was removed."""

    def log(self, container_id: str) -> LogReader:
        """Return the container's log. Raises NotFound."""

    def read_archived_logs(self, request: LogRequest) -> LogBatches:
        """Yield the lines of the removed tasks that `request.archive` selects."""


class SessionMembership(Protocol):
    """Describes this node's cluster membership, which can change at any time. worker/membership implements it."""

    @property
    def node_id(self) -> str: ...

    def managers(self) -> Sequence[str]:
        """Return the manager addresses in order of preference: unix:///path, or host:port for TLS."""

    def client_context(self) -> ssl.SSLContext | None:
        """Return the TLS context for connecting to remote managers."""

    def cluster_key_digests(self) -> list[str]:
        """Return the digests of the cluster keys that this node holds as a manager."""

    def tls_info(self) -> TLSInfo | None:
        """Return the node's trust root and certificate issuer, or None if it has no certificate."""

    def data_path_address(self) -> str:
        """Return the node's address for overlay traffic, or "" if it is standalone."""

    def apply_update(self, message: MembershipUpdate) -> None:
        """Apply a membership update from a manager, such as the node's desired role."""

    def set_session_refusal(self, reason: str) -> None:
        """Record why managers refuse this node's sessions. Pass "" once a session is accepted."""

    def wait_for_change(self) -> Coroutine[Any, Any, object]:
        """Wait until the node's identity or cluster changes, which requires a new session."""


class AssignmentConsumer(Protocol):
    """Follows this node's assignments."""

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        """Record the full set without blocking. Until it is `confirmed` by a manager, the set has only the persisted kinds."""


class NodeReporter(Protocol):
    """Contributes to the node description. Changes reach the managers with the next heartbeat."""

    def describe(self, node: NodeDescription) -> NodeDescription:
        """Return `node` with this component's fields set. It is called for every heartbeat, so it must be cheap."""
