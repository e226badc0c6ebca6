"""Holds one container in memory: its record, state and waiters. worker/engine/lifecycle performs the transitions."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec

from common.aio.backoff import Backoff
from common.model.container import ContainerConfig, HostConfig
from common.model.task import LogServerError
from worker.engine.container.record import ContainerHealth, ContainerRecord, ContainerState
from worker.engine.container.store import ContainerStore
from worker.engine.container.waiters import AttachWaiters, RecurringEvent

RESTART_BACKOFF = 0.1, 60.0  # seconds: initial, maximum
SERVICE_LABEL = "com.docker.swarm.service.id"
SERVICE_NAME_LABEL = "com.docker.swarm.service.name"
TASK_LABEL = "com.docker.swarm.task.id"  # lets Docker clients and a restarted daemon find a task's container


class Container:
    """Represents one container. Change it through `set_state` and `set_record`, which also write to disk.

    States are written in the background. A step that recovery must know about waits with `ContainerStore.wait_for_saved_states`.

    `lock` is held while the container starts, is cleaned up after a run, or is removed. `active` is true from a start until that run
    is cleaned up, at which point `ended` fires. `removed` fires after removal. `restart_suppressed` disables the restart policy until
    a user starts the container again, and `backoff` holds the policy's delays. `cached_summary` caches the container's entry in
    listings.

    When a user restarts the container, one run ends and the next begins. Code that spans runs (the task, its log, `--rm`) must
    therefore check `is_alive` or iterate over `iter_runs`. `is_final_run` prevents any further start.
    """

    def __init__(self, record: ContainerRecord, state: ContainerState, store: ContainerStore) -> None:
        self.record = record
        self.state = state
        self._store = store
        self.bundle: Path = store.bundle_dir(record.id)
        self.log_path: Path = store.log_path(record.id)
        self.lock = asyncio.Lock()
        self.attach_waiters = AttachWaiters()
        self.claimed = asyncio.Event()  # set while the client of a one-off command is connected
        self.was_interrupted = False  # a user has sent it SIGINT or SIGTERM
        self.uploaded_bytes = 0  # through the archive endpoint, since the daemon started
        self.ended: RecurringEvent[ContainerState] = RecurringEvent()
        self.removed: RecurringEvent[ContainerState] = RecurringEvent()
        self.restart_suppressed = asyncio.Event()
        self.active = False
        self.removing = False
        self.removed_with_volumes = False
        self.backoff = Backoff(*RESTART_BACKOFF)
        self.is_final_run = False
        self.frozen_until = 0.0
        self.suspended = False  # frozen while the node is isolated
        self.resumed_at = 0.0  # monotonic time at which the last suspension ended
        self._user_restarts = 0  # user restarts in progress
        # fires on state changes and when a user restart finishes
        self._state_changed: RecurringEvent[None] = RecurringEvent()
        self.log_forward_lock = asyncio.Lock()  # held while a run's lines are forwarded to a log server
        self.log_removed_at: float | None = None  # on the monotonic clock
        self.log_server_error: LogServerError | None = None
        self.cached_summary: dict[str, Any] | None = None

    @property
    def id(self) -> str:
        return self.record.id

    @property
    def name(self) -> str:
        return self.record.name

    @property
    def config(self) -> ContainerConfig:
        """Return the user's config merged with the image's."""
        return self.record.config

    @property
    def host_config(self) -> HostConfig:
        return self.record.host

    @property
    def labels(self) -> dict[str, str]:
        return self.record.config.labels

    @property
    def running(self) -> bool:
        """Return whether the container has processes, even if they are paused."""
        return self.state.status in ("running", "paused")

    @property
    def paused(self) -> bool:
        return self.state.status == "paused"

    @property
    def is_alive(self) -> bool:
        """Return whether the container is running or is being restarted by a user."""
        return self.running or self._user_restarts > 0

    @property
    def is_permanently_stopped(self) -> bool:
        """Return whether the container can never start again, as when its task has ended."""
        return self.is_final_run or (TASK_LABEL in self.labels and self.state.status == "exited" and not self.is_alive)

    @contextmanager
    def mark_user_restart(self) -> Iterator[None]:
        self._user_restarts += 1
        try:
            yield
        finally:
            self._user_restarts -= 1
            self._state_changed.fire(None)

    async def iter_runs(self) -> AsyncGenerator[None, None]:
        """Yield for the current or most recent run, then for each run after a restart, until the container stays stopped."""
        while True:
            started_at = self.state.started_at
            yield
            while self.state.started_at == started_at:
                if not (self.active or self.is_alive):
                    return
                await self._state_changed.next_occurrence()

    @property
    def restarting(self) -> bool:
        """Return whether the restart policy is about to start the container again."""
        return self.state.status == "restarting"

    @property
    def pid(self) -> int:
        """Return the host pid of the main process, or 0 if it is not running."""
        return self.state.pid

    @property
    def event_attributes(self) -> dict[str, str]:
        return {**self.labels, "image": self.record.image, "name": self.name}

    def set_state(self, **changes: Any) -> None:
        self.state = self.state_with(**changes)
        self.cached_summary = None
        self._store.save_state(self.id, self.state)
        self._state_changed.fire(None)

    async def save_pending_state(self, **changes: Any) -> None:
        """Write an upcoming state to disk only, so that it survives a daemon crash."""
        self._store.save_state(self.id, self.state_with(**changes))
        await self._store.wait_for_saved_states()

    def state_with(self, **changes: Any) -> ContainerState:
        return msgspec.structs.replace(self.state, **changes)

    def record_health(self, health: ContainerHealth) -> None:
        """Update the health, writing to disk only if the status has changed."""
        changed = self.state.health is None or self.state.health.status != health.status
        self.state = self.state_with(health=health)
        if changed:
            self.cached_summary = None
            self._store.save_state(self.id, self.state)

    def set_record(self, **changes: Any) -> None:
        record = msgspec.structs.replace(self.record, **changes)
        self._store.save_record(record)
        self.record = record
        self.cached_summary = None
