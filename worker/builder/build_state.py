"""Defines the state that the parts of a build share: node-wide components and per-build data."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from common.settings import DaemonSettings
from worker.builder.base import BuildClient, BuildConfinement, BuildContext, BuildRequest, preview_cache_prefix
from worker.builder.base_images import BaseImageResolver
from worker.builder.cachemounts import BuildCacheMounts
from worker.builder.container import BuildCommandRunner
from worker.builder.file_workers import HelperProcessPool, WarmHelperProcess
from worker.builder.intermediate import IntermediateContainers
from worker.builder.layout import BuildDirectoryLayout
from worker.builder.overlays import BuildStepOverlays
from worker.builder.plan import BuildPlan, BuildStage
from worker.builder.reporter import BuildReporter, BuildStepReporter
from worker.builder.sandboxes import BuildNetworkSandboxPool
from worker.builder.snapshot import BuildSnapshot, LayerStack
from worker.builder.snapshot_store import BuildSnapshotStore
from worker.builder.stagestate import BuildStageState
from worker.builder.step_identity import StepIdentity
from worker.host.locks import KeyedLocks
from worker.images.config import ImageConfig
from worker.images.distribution.distribution import RegistryOperations
from worker.images.pins import GcPinSet
from worker.images.store import LocalImageStore
from worker.network.assembly.networks import LocalNetworkManager

_MAX_DIGESTS = 10_000

# Executes a step on a cache miss. It receives a callback that commits the directory of changes (None if nothing changed).
StepExecutor = Callable[[Callable[[Path | None], BuildSnapshot]], Awaitable[BuildSnapshot]]


class SourceDigestCache(dict[str, dict[str, Any]]):
    """Memoizes the digests of sources in stages, images and contexts. It is cleared when it reaches its size limit."""

    def __setitem__(self, key: str, value: dict[str, Any]) -> None:
        if len(self) >= _MAX_DIGESTS:
            self.clear()
        super().__setitem__(key, value)


@dataclass(frozen=True)
class BuilderComponents:
    """Holds the node-wide components that all builds share."""

    settings: DaemonSettings
    images: LocalImageStore
    networks: LocalNetworkManager
    distribution: RegistryOperations
    layout: BuildDirectoryLayout
    snapshots: BuildSnapshotStore
    caches: BuildCacheMounts
    overlays: BuildStepOverlays
    containers: BuildCommandRunner
    warm_helper: WarmHelperProcess = field(default_factory=WarmHelperProcess)
    digests: SourceDigestCache = field(default_factory=SourceDigestCache)
    # by cache key, so concurrent builds run an identical step once
    step_locks: KeyedLocks = field(default_factory=KeyedLocks)


@dataclass(frozen=True)
class BuildStageResult:
    """The result of a stage. `image` holds its config and the base's history, and `history` the entries that the stage added.
    `args` are the ARGs that derived stages inherit. `identity` identifies the files: the base's chain id or the last snapshot's id.
    `reused_image` is the base image's id if the stage added nothing. `step_key` is the key of the last step that changes files, if any.
    """

    image: ImageConfig
    stack: LayerStack
    identity: str
    args: Mapping[str, str] = field(default_factory=dict)
    history: tuple[tuple[str, BuildSnapshot | None], ...] = ()
    reused_image: str = ""
    step_key: str = ""


@dataclass(frozen=True)
class RunningBuild:
    """The state of one running build."""

    components: BuilderComponents
    request: BuildRequest
    context: BuildContext | None
    client: BuildClient
    plan: BuildPlan
    platform: str
    args: Mapping[str, str | None]
    reporter: BuildReporter
    helpers: HelperProcessPool
    sandboxes: BuildNetworkSandboxPool
    bases: BaseImageResolver
    layer_pins: GcPinSet
    intermediates: IntermediateContainers | None = None
    confinement: BuildConfinement | None = None
    used_cache_mounts: set[str] = field(default_factory=set)
    pinned_snapshots: list[str] = field(default_factory=list)
    stages: dict[int, asyncio.Task[BuildStageResult]] = field(default_factory=dict)

    async def wait_for_stage(self, number: int) -> BuildStageResult:
        """Wait for a stage's result. If the stage fails, block until canceled, or raise if the target does not need it."""
        task = self.stages[number]
        await asyncio.wait([task])
        if number in self.plan.unneeded:
            return task.result()
        if task.cancelled() or task.exception():
            await asyncio.get_running_loop().create_future()
        return task.result()

    def cache_key(self, kind: str, parent: str, *parts: object) -> str:
        """Return the key of a step in the part of the build cache that this build may use."""
        key = build_step_cache_key(self.scope_cache_name(kind), parent, *parts)
        group_id = self.confinement.group_id if self.confinement else ""
        return preview_cache_prefix(group_id) + key

    @property
    def preview_id(self) -> str:
        return self.confinement.preview_id if self.confinement else ""

    def scope_cache_name(self, name: str) -> str:
        return self.confinement.scope_cache_name(name) if self.confinement else name

    def pin_snapshot(self, snapshot: BuildSnapshot) -> BuildSnapshot:
        """Pin a snapshot until the build ends."""
        self.components.snapshots.pin([snapshot.id])
        self.pinned_snapshots.append(snapshot.id)
        return snapshot


class RunningStage(Protocol):
    """The part of `BuildStageRunner` (worker/builder/stage.py) that its steps use."""

    build: RunningBuild
    stage: BuildStage
    context: BuildContext | None
    state: BuildStageState
    stack: LayerStack
    no_cache: bool

    def result(self) -> BuildStageResult: ...

    async def run_with_cache(self, reporter: BuildStepReporter, step: StepIdentity, execute: StepExecutor) -> None: ...


def build_step_cache_key(kind: str, parent: str, *parts: object) -> str:
    """Return the cache key of a step from its parent state `parent` and its inputs. `parts` must be JSON-serializable."""
    text = json.dumps([kind, parent, *parts], sort_keys=True)
    return hashlib.sha256(text.encode("utf-8", "surrogateescape")).hexdigest()
