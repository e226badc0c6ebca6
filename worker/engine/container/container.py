"""One container in memory: its record and state, and what waits for it. What happens to it is lifecycle's modules' work."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec
import structlog

from common.backoff import Backoff
from common.model.container import ContainerConfig, HostConfig
from worker.engine.container.disk import ContainerStore
from worker.engine.container.record import ContainerRecord, ContainerState, Health
from worker.engine.container.signals import AttachWaiters, RecurringEvent

log = structlog.get_logger()

RESTART_BACKOFF = 0.1, 60.0  # seconds of pause before a restart: at first, at most
SERVICE_LABEL = "com.docker.swarm.service.id"
SERVICE_NAME_LABEL = "com.docker.swarm.service.name"
TASK_LABEL = "com.docker.swarm.task.id"  # by which Docker's clients, and a new daemon, find a task's container


class Container:
    """Changes go through `set_state` and `set_record`, which keep the disk in step.

    `lock` is held while the container changes hands: start, the end of a run, removal. `ended` fires when a run is over and
    cleaned up, `removed` when the container is gone. `active` lasts from a start until that run is cleaned up, and so does the
    state of a run. `no_restart` ends a restart policy's work until the next start by a user; `backoff` has its pauses.
    `cached_summary` holds what a list shows of record and state.

    A user's restart ends one run and begins the next, and nothing else: the container goes on, and with it whatever is more than a run's,
    as its task, that task's log, and `--rm`. They all ask `goes_on`, or follow `runs`. `last_run`: no restart goes on with it any more.
    """

    def __init__(self, record: ContainerRecord, state: ContainerState, disk: ContainerStore) -> None:
        self.record = record
        self.state = state
        self._store = disk
        self.bundle: Path = disk.bundle_dir(record.id)
        self.log_path: Path = disk.log_path(record.id)
        self.lock = asyncio.Lock()
        self.attach_waiters = AttachWaiters()
        self.ended: RecurringEvent[ContainerState] = RecurringEvent()
        self.removed: RecurringEvent[ContainerState] = RecurringEvent()
        self.restart_suppressed = asyncio.Event()
        self.active = False
        self.removing = False
        self.removed_with_volumes = False
        self.backoff = Backoff(*RESTART_BACKOFF)
        self.is_final_run = False
        self.frozen_until = 0.0
        self._user_restarts = 0  # by users, under way
        self._state_changed: RecurringEvent[None] = RecurringEvent()  # another run, or none any more
        self.log_forward_lock = asyncio.Lock()  # held while lines of a run go to a log server
        self.log_forward_abandoned = asyncio.Event()
        self.cached_summary: dict[str, Any] | None = None

    @property
    def id(self) -> str:
        return self.record.id

    @property
    def name(self) -> str:
        return self.record.name

    @property
    def config(self) -> ContainerConfig:
        """The user's config merged with the image's."""
        return self.record.config

    @property
    def host(self) -> HostConfig:
        return self.record.host

    @property
    def labels(self) -> dict[str, str]:
        return self.record.config.labels

    @property
    def running(self) -> bool:
        """It has processes, be they paused."""
        return self.state.status in ("running", "paused")

    @property
    def paused(self) -> bool:
        return self.state.status == "paused"

    @property
    def is_alive(self) -> bool:
        """It runs, or a user's restart that is under way will start it again."""
        return self.running or self._user_restarts > 0

    @property
    def is_finished(self) -> bool:
        """A task has ended with its container, and never starts again."""
        return self.is_final_run or (TASK_LABEL in self.labels and self.state.status == "exited" and not self.is_alive)

    @contextmanager
    def user_restart(self) -> Iterator[None]:
        """For as long as a user's restart takes."""
        self._user_restarts += 1
        try:
            yield
        finally:
            self._user_restarts -= 1
            self._state_changed.fire(None)

    async def iter_runs(self) -> AsyncGenerator[None, None]:
        """The present run or the last one, then each that a restart lets follow; ends with the container's end."""
        while True:
            began = self.state.started_at
            yield
            while self.state.started_at == began:
                if not (self.active or self.is_alive):
                    return
                await self._state_changed.next_occurrence()

    @property
    def restarting(self) -> bool:
        """Its restart policy will start it again."""
        return self.state.status == "restarting"

    @property
    def pid(self) -> int:
        """The first process's id on the host, 0 where none runs."""
        return self.state.pid

    @property
    def event_attributes(self) -> dict[str, str]:
        """What every event about the container carries."""
        return {**self.labels, "image": self.record.image, "name": self.name}

    def set_state(self, **changes: Any) -> None:
        self.state = self.state_with(**changes)
        self.cached_summary = None
        self._save_state(self.state)
        self._state_changed.fire(None)

    def save_pending_state(self, **changes: Any) -> None:
        """What the state is about to become, for a daemon that comes after a sudden end of this one."""
        self._save_state(self.state_with(**changes))

    def state_with(self, **changes: Any) -> ContainerState:
        return msgspec.structs.replace(self.state, **changes)

    def record_health(self, health: Health) -> None:
        """Only a change of the status is worth a write."""
        changed = self.state.health is None or self.state.health.status != health.status
        self.state = self.state_with(health=health)
        if changed:
            self.cached_summary = None
            self._save_state(self.state)

    def _save_state(self, state: ContainerState) -> None:
        """A full disk must not hold up what has happened: a new daemon finds most of it by looking."""
        try:
            self._store.save_state(self.id, state)
        except OSError as error:
            log.warning("the state of a container could not be written to disk", container=self.id, error=str(error))

    def set_record(self, **changes: Any) -> None:
        record = msgspec.structs.replace(self.record, **changes)
        self._store.save_record(record)
        self.record = record
        self.cached_summary = None
