"""The session's boundary to the engine: what a task's container looks like, and the few things that are done to it.

ContainerHost (host.py) is the real implementation; tests have a fake, and one conformance suite runs both.
"""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping, Sequence
from enum import StrEnum
from typing import Any, Protocol

import msgspec

from common.model import PortConfig, Task
from common.model.node import TLSInfo
from common.wire import Assignments
from common.wire import MembershipUpdate as MembershipMessage
from worker.runtime.base import LogReader


class ContainerPhase(StrEnum):
    CREATED = "created"
    RUNNING = "running"
    EXITED = "exited"


class ObservedContainer(msgspec.Struct, frozen=True, kw_only=True):
    """A task's container as it really is. `health`: "" without a health check, else starting, healthy, unhealthy."""

    container_id: str
    phase: ContainerPhase
    pid: int = 0
    exit_code: int = 0
    health: str = ""
    oom_killed: bool = False
    ports: tuple[PortConfig, ...] = ()  # host-mode ports, as they are bound
    web_port: int = 0  # the only TCP port that it exposes
    last_words: str = ""  # of a container that failed
    ended: str = ""  # why this node ended it, where nobody else wanted that
    failure: str = ""  # why one that runs is of no use, or one that ended has failed whatever its exit code


class TaskHost(Protocol):
    """The containers of tasks on one node. All actions are idempotent, so that they may be tried again."""

    async def prepare(self, task: Task, assignments: Assignments) -> ObservedContainer:
        """Create the task's container with its networks, secrets and configs; nothing is left behind on failure."""

    async def start(self, task_id: str) -> ObservedContainer: ...

    async def refresh_files(self, task: Task, assignments: Assignments) -> ObservedContainer:
        """Give the task's secrets and configs the content that they have now, and tell its container where anything changed."""

    async def stop(self, task_id: str) -> ObservedContainer | None:
        """Stop with the container's own signal and grace period; None where the container is gone."""

    async def remove(self, task_id: str) -> None:
        """Remove the container and its files, also of a task that was never prepared."""

    async def observe(self) -> Mapping[str, ObservedContainer]:
        """All tasks' containers on this node, by task id, whoever made them."""

    def watch(self) -> AsyncIterator[tuple[str, ObservedContainer | None]]:
        """(task id, what its container looks like now) after each change; None: it is gone."""

    def on_manual_stop(self, lead: Callable[[str, ObservedContainer], Awaitable[None]]) -> None:
        """`lead` takes what a container looks like when users stop or restart it, and returns once connections are led accordingly."""

    def log(self, container_id: str) -> LogReader:
        """The container's log. Raises NotFound."""


class SessionMembership(Protocol):
    """This node's place in its cluster, which may become another one at any time; worker/membership is the real one."""

    @property
    def node_id(self) -> str: ...

    def managers(self) -> Sequence[str]:
        """Where sessions may be had, best first: unix:///path, or host:port over TLS."""

    def client_context(self) -> ssl.SSLContext | None:
        """The TLS context for managers over the network."""

    def known_keys(self) -> list[str]:
        """Digests of the cluster's keys that the node holds, as a manager."""

    def tls_info(self) -> TLSInfo | None:
        """Whom this node trusts, and who issued its certificate; None without one."""

    def data_path(self) -> str:
        """The address at which this node takes in the cluster's networks; empty where it is a cluster of its own."""

    def apply_update(self, message: MembershipMessage) -> None:
        """A manager says what the node is wanted as."""

    def set_session_refusal(self, reason: str) -> None:
        """Managers do not take this node in, for this reason; empty once one does."""

    def wait_for_change(self) -> Coroutine[Any, Any, object]:
        """Return once the node is another one, or in another cluster: its sessions must begin anew."""
