"""What the parts of one build share: the node's tools and the build's own things."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from common.settings import Settings
from worker.build.base import BuildClient, BuildContext, BuildRequest
from worker.build.bases import BaseImages
from worker.build.cachemounts import CacheMounts
from worker.build.container import CommandRunner
from worker.build.helpers import HelperPool, WarmHelper
from worker.build.layout import BuildLayout
from worker.build.plan import BuildPlan
from worker.build.reporter import BuildReporter
from worker.build.sandboxes import SandboxPool
from worker.build.snapshot import LayerStack, Snapshot
from worker.build.snapshots import SnapshotStore
from worker.build.workbench import StepOverlays
from worker.images.config import ImageConfig
from worker.images.pins import PinSet
from worker.images.store import LocalImages
from worker.network.base import Networks
from worker.node.locks import KeyedLocks

if TYPE_CHECKING:
    from worker.build.leftovers import IntermediateContainers
    from worker.distribution.distribution import Distribution

_MAX_DIGESTS = 10_000


class DigestCache(dict[str, dict[str, Any]]):
    """What parts of stages and images are worth, as far as it was found out; it begins anew when there are very many."""

    def __setitem__(self, key: str, value: dict[str, Any]) -> None:
        if len(self) >= _MAX_DIGESTS:
            self.clear()
        super().__setitem__(key, value)


@dataclass(frozen=True)
class BuilderComponents:
    """The node's."""

    settings: Settings
    images: LocalImages
    networks: Networks
    distribution: Callable[[], Distribution]
    layout: BuildLayout
    snapshots: SnapshotStore
    caches: CacheMounts
    bench: StepOverlays
    containers: CommandRunner
    spare: WarmHelper = field(default_factory=WarmHelper)
    digests: DigestCache = field(default_factory=DigestCache)
    steps: KeyedLocks = field(default_factory=KeyedLocks)  # by cache key: the same step of two builds is done once


@dataclass(frozen=True)
class StageResult:
    """A stage's end. `image` holds its config, and the history of what it was built from; `history` what it added.

    `args`: the ARGs that a stage built on it has, too. `identity` stands for the files: a base's chain id or the last snapshot's id.
    `unchanged`: the id of the image that it was built from, where it added nothing.
    """

    image: ImageConfig
    stack: LayerStack
    identity: str
    args: Mapping[str, str] = field(default_factory=dict)
    history: tuple[tuple[str, Snapshot | None], ...] = ()
    unchanged: str = ""


@dataclass(frozen=True)
class Build:
    """One build's."""

    tools: BuilderComponents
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
    hold: PinSet
    leftovers: IntermediateContainers | None = None
    held: list[str] = field(default_factory=list)  # ids of snapshots
    stages: dict[int, asyncio.Task[StageResult]] = field(default_factory=dict)

    async def wait_for_stage(self, number: int) -> StageResult:
        """Another stage's end. Where that fails, the build ends who waits here, unless nothing needs either of them."""
        task = self.stages[number]
        await asyncio.wait([task])
        if number in self.plan.spare:
            return task.result()
        if task.cancelled() or task.exception():
            await asyncio.get_running_loop().create_future()
        return task.result()

    def pin_snapshot(self, snapshot: Snapshot) -> Snapshot:
        """Hold a snapshot until the build has ended."""
        self.tools.snapshots.pin([snapshot.id])
        self.held.append(snapshot.id)
        return snapshot


def cache_key(kind: str, below: str, *parts: object) -> str:
    """The name of a step's result: what it is done on and all that decides it. Parts must be JSON."""
    text = json.dumps([kind, below, *parts], sort_keys=True)
    return hashlib.sha256(text.encode("utf-8", "surrogateescape")).hexdigest()
