"""Defines the state that the parts of a build share: node-wide components and per-build data."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from common.settings import Settings
from worker.builder.base import BuildClient, BuildContext, BuildRequest
from worker.builder.base_images import BaseImages
from worker.builder.cachemounts import CacheMounts
from worker.builder.container import CommandRunner
from worker.builder.file_workers import HelperPool, WarmHelper
from worker.builder.intermediate import IntermediateContainers
from worker.builder.layout import BuildLayout
from worker.builder.overlays import StepOverlays
from worker.builder.plan import BuildPlan, Stage
from worker.builder.reporter import BuildReporter, StepReporter
from worker.builder.sandboxes import SandboxPool
from worker.builder.snapshot import LayerStack, Snapshot
from worker.builder.snapshot_store import SnapshotStore
from worker.builder.stagestate import StageState
from worker.host.locks import KeyedLocks
from worker.images.config import ImageConfig
from worker.images.distribution.distribution import Distribution
from worker.images.pins import PinSet
from worker.images.store import LocalImages
from worker.network.base import Networks

_MAX_DIGESTS = 10_000

# Executes a step on a cache miss. Its argument commits the directory of changes, or None if there are none.
StepExecutor = Callable[[Callable[[Path | None], Snapshot]], Awaitable[Snapshot]]


class DigestCache(dict[str, dict[str, Any]]):
    """Memoizes the digests of sources in stages, images and contexts. It is cleared when it reaches its size limit."""

    def __setitem__(self, key: str, value: dict[str, Any]) -> None:
        if len(self) >= _MAX_DIGESTS:
            self.clear()
        super().__setitem__(key, value)


@dataclass(frozen=True)
class BuilderComponents:
    """Holds the node-wide components that all builds share."""

    settings: Settings
    images: LocalImages
    networks: Networks
    distribution: Distribution
    layout: BuildLayout
    snapshots: SnapshotStore
    caches: CacheMounts
    overlays: StepOverlays
    containers: CommandRunner
    warm_helper: WarmHelper = field(default_factory=WarmHelper)
    digests: DigestCache = field(default_factory=DigestCache)
    # by cache key, so concurrent builds run an identical step once
    step_locks: KeyedLocks = field(default_factory=KeyedLocks)


@dataclass(frozen=True)
class StageResult:
    """The result of a stage. `image` holds its config and the base's history, and `history` the entries that the stage added.
    `args` are the ARGs that derived stages inherit. `identity` identifies the files: the base's chain id or the last snapshot's id.
    `reused_image` is the base image's id if the stage added nothing.
    """

    image: ImageConfig
    stack: LayerStack
    identity: str
    args: Mapping[str, str] = field(default_factory=dict)
    history: tuple[tuple[str, Snapshot | None], ...] = ()
    reused_image: str = ""


@dataclass(frozen=True)
class Build:
    """The state of one running build."""

    components: BuilderComponents
    request: BuildRequest
    context: BuildContext | None
    client: BuildClient
    plan: BuildPlan
    platform: str
    args: Mapping[str, str | None]
    reporter: BuildReporter
    helpers: HelperPool
    sandboxes: SandboxPool
    bases: BaseImages
    layer_pins: PinSet
    intermediates: IntermediateContainers | None = None
    pinned_snapshots: list[str] = field(default_factory=list)
    stages: dict[int, asyncio.Task[StageResult]] = field(default_factory=dict)

    async def wait_for_stage(self, number: int) -> StageResult:
        """Wait for a stage's result. If a required stage fails, block until canceled; an unneeded stage's error is raised."""
        task = self.stages[number]
        await asyncio.wait([task])
        if number in self.plan.unneeded:
            return task.result()
        if task.cancelled() or task.exception():
            await asyncio.get_running_loop().create_future()
        return task.result()

    def pin_snapshot(self, snapshot: Snapshot) -> Snapshot:
        """Pin a snapshot until the build ends."""
        self.components.snapshots.pin([snapshot.id])
        self.pinned_snapshots.append(snapshot.id)
        return snapshot


class RunningStage(Protocol):
    """The part of `StageRunner` (worker/builder/stage.py) that its steps use."""

    build: Build
    stage: Stage
    context: BuildContext | None
    state: StageState
    stack: LayerStack
    identity: str

    def result(self) -> StageResult: ...

    async def run_with_cache(self, reporter: StepReporter, key: str, text: str, execute: StepExecutor) -> None: ...


def cache_key(kind: str, parent: str, *parts: object) -> str:
    """Return the cache key of a step from its parent state `parent` and its inputs. `parts` must be JSON-serializable."""
    text = json.dumps([kind, parent, *parts], sort_keys=True)
    return hashlib.sha256(text.encode("utf-8", "surrogateescape")).hexdigest()
