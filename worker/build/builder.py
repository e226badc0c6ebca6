"""The builder of one node: the real implementation of worker/build/base.py's boundary."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from common.errors import InvalidArgument
from common.reference import Reference, parse_reference
from common.settings import Settings
from worker.build.base import BuildClient, BuildContext, BuildRequest, GivenClient, Progress
from worker.build.bases import Bases
from worker.build.cachemounts import SOURCE, CacheMounts
from worker.build.container import Containers, host_config
from worker.build.dockerfile import instructions as ins
from worker.build.dockerfile.parse import parse
from worker.build.finish import finished, squashed
from worker.build.helpers import Helpers
from worker.build.layout import Layout
from worker.build.plan import Plan, Stage, make_plan
from worker.build.platformargs import EPOCH, PROXIES, latest_time, platform_args
from worker.build.pruning import CacheStore
from worker.build.reporter import Reporter
from worker.build.sandboxes import Sandboxes
from worker.build.snapshot import Snapshot, Stack
from worker.build.snapshots import Snapshots
from worker.build.stage import settled
from worker.build.work import Build, StageResult, Tools, cache_key
from worker.build.workbench import Workbench
from worker.distribution import platforms
from worker.engine.spec.resources import complete
from worker.images.catalog import Stored
from worker.images.store import LocalImages
from worker.network.base import Networks
from worker.node.events import EventBus
from worker.runtime.conmon import ConmonRuntime

if TYPE_CHECKING:
    from worker.build.leftovers import Leftovers
    from worker.distribution.distribution import Distribution

_PATIENCE = 10.0  # seconds that builds have to end in when the daemon stops


class LocalBuilder:
    """`load()` before the image store starts, `start_up()` after it and the runtime."""

    def __init__(
        self,
        settings: Settings,
        events: EventBus,
        runtime: ConmonRuntime,
        images: LocalImages,
        networks: Networks,
        distribution: Callable[[], Distribution],
    ) -> None:
        layout = Layout(images.parts.layout)
        snapshots = Snapshots(layout, images.parts.layers)
        self._events = events
        self._images = images
        self._tools = Tools(
            settings=settings,
            images=images,
            networks=networks,
            distribution=distribution,
            layout=layout,
            snapshots=snapshots,
            caches=CacheMounts(layout),
            bench=Workbench(layout, snapshots, images.parts.roots.mounted_layers),
            containers=Containers(settings, runtime),
        )
        self.cache = CacheStore(self._tools)
        self._at_work: set[asyncio.Task[object]] = set()  # those that have a workspace
        images.parts.garbage.layer_keepers.append(snapshots.chains)

    def load(self) -> None:
        """Find the cache: the image store's garbage collection must know what it needs."""
        self._tools.layout.make()
        self._tools.snapshots.load()

    async def start_up(self) -> None:
        """End and remove what builds left that were under way when the daemon died."""
        await self._tools.containers.start_up()
        self._tools.snapshots.start_up()
        self._tools.caches.start_up()
        await self._tools.bench.start_up()

    async def run(self) -> None:
        """Background work, until cancelled."""
        await self.cache.run()

    async def close(self) -> None:
        """Builds under way are given up, with all that is theirs."""
        for task in self._at_work:
            if not task.cancelling():
                task.cancel()
        if self._at_work:
            await asyncio.wait(self._at_work, timeout=_PATIENCE)
        await self._tools.spare.end()
        self._tools.bench.close()

    def helpers(self) -> Helpers:
        """Processes for a build's file work; to be entered."""
        return Helpers(self._tools.spare)

    @asynccontextmanager
    async def workspace(self) -> AsyncIterator[Path]:
        task = asyncio.current_task()
        assert task is not None
        self._at_work.add(task)
        try:
            async with self._tools.bench.folder() as folder:
                yield folder
        finally:
            self._at_work.discard(task)

    @asynccontextmanager
    async def kept_folder(self, name: str) -> AsyncIterator[Path]:
        """Nothing syncs it: after a power cut its files may lack their content, so it counts for this boot alone."""
        id = f"{name} (boot {self._tools.snapshots.boot[:8]})"
        try:
            async with self._tools.caches.take(id, "private", (0, 0), 0o700, SOURCE) as (folder, _):
                yield folder
        finally:
            self.cache.seal_later()  # it is counted once it is given back, which is after its build

    @asynccontextmanager
    async def files(self, image: str) -> AsyncIterator[Path]:
        """What is written there is gone with the block."""
        stack = Stack(tuple(self._images.find(image).chains))
        async with self._tools.bench.open(stack) as bench:
            yield bench.root

    async def build(
        self,
        request: BuildRequest,
        context: BuildContext | None,
        progress: Progress,
        client: BuildClient | None = None,
        helpers: Helpers | None = None,
        leftovers: Leftovers | None = None,
    ) -> str:
        """`helpers`: where the caller has some at work already."""
        request, names = _checked(request), [_tag(text) for text in request.tags]
        latest = latest_time(request.args)
        args, plan = _plan(request)
        reporter = Reporter(plan, progress)
        if plan.unused_args:
            reporter.warn(f"One or more build-args [{' '.join(plan.unused_args)}] were not consumed")
        client = client or GivenClient()
        async with AsyncExitStack() as stack:
            if helpers is None:
                helpers = await stack.enter_async_context(self.helpers())
            hold = stack.enter_context(self._images.parts.pins.hold())
            users = self._tools.containers.users
            networks = Sandboxes(self._tools.networks, request.extra_hosts, str(users.namespace) if users.ids else "")
            build = Build(
                tools=self._tools, request=request, context=context, client=client, plan=plan, args=args,
                platform=request.platform, reporter=reporter, hold=hold,
                helpers=helpers,
                sandboxes=await stack.enter_async_context(networks),
                bases=Bases(self._images, self._tools.distribution, request, client, hold),
                leftovers=leftovers,
            )  # fmt: skip
            stack.callback(self._tools.snapshots.drop, build.held)
            await _leave_out(build)
            try:
                await settled(build, lambda stage: self._keep(build, stage, latest))
                stored = await self._export(build, build.stages[plan.target.number].result(), names, latest)
            finally:
                self.cache.seal_later()
        return stored.id

    async def _keep(self, build: Build, stage: Stage, latest: datetime | None) -> None:
        """An image of a stage that is not the target."""
        stored = await self._image(build, await build.stage(stage.number), latest)
        build.reporter.kept(stage, stored.id)

    async def _image(self, build: Build, result: StageResult, latest: datetime | None) -> Stored:
        if result.unchanged and latest is None:
            return self._images.find(result.unchanged)
        stored = await finished(build, result, self._dated(build, result).created_at, latest)
        self._images.event("create", stored.id, stored.id)
        return stored

    async def _export(
        self, build: Build, result: StageResult, names: list[Reference], latest: datetime | None
    ) -> Stored:
        step = build.reporter.extra("exporting to image", after=build.reporter.last(build.plan.target))
        async with build.reporter.running(step) as running:
            if build.request.squash and not (result.unchanged and latest is None):
                result = await squashed(build, result)
            stored = await self._image(build, result, latest)
            for name in names:
                self._images.tag(stored, name)
            running.result = stored.id.removeprefix("sha256:")[:12]
        return stored

    def _dated(self, build: Build, result: StageResult) -> Snapshot:
        """The record of this very image: the same build gives the same image again, with the time of its first making."""
        lines = [text for text, _ in result.history]
        key = cache_key("image", result.identity, msgspec.to_builtins(result.image), lines)
        found = None if build.request.no_cache else self._tools.snapshots.find(key)
        return build.keep(found or self._tools.snapshots.adopt(None, key, result.stack, "image"))


def _checked(request: BuildRequest) -> BuildRequest:
    """With limits that can be had, and in one order what Go's clients send in any: the same wishes give the same image.
    Raises InvalidArgument, Unsupported."""
    resources, _ = complete(host_config(request.resources, request.shm_size))
    if request.platform:
        platforms.parse(request.platform)
    # The addresses of one name stay as they are.
    hosts = sorted(request.extra_hosts, key=lambda host: host.partition(":")[0])
    return msgspec.structs.replace(
        request, resources=resources, labels=dict(sorted(request.labels.items())), extra_hosts=tuple(hosts)
    )


def _tag(text: str) -> Reference:
    reference = parse_reference(text)
    if reference.digest:
        raise InvalidArgument(f"invalid tag {text!r}: refusing to create a tag with a digest reference")
    return reference.tagged()


def _plan(request: BuildRequest) -> tuple[Mapping[str, str | None], Plan]:
    own = platforms.own()
    automatic = platform_args(own, platforms.parse(request.platform) if request.platform else own, request.target)
    plan = make_plan(
        parse(request.dockerfile),
        request.target,
        request.args,
        automatic,
        tuple(request.contexts),
        every_stage=request.every_stage,
    )
    unused = tuple(name for name in plan.unused_args if name not in (EPOCH, *PROXIES, *automatic))
    if request.labels:
        plan = _with_labels(plan, request.labels)
    return request.args, msgspec.structs.replace(plan, unused_args=unused)


def _with_labels(plan: Plan, labels: Mapping[str, str]) -> Plan:
    """The request's labels are one more instruction at the end, as Docker has it."""
    pairs = tuple(labels.items())
    text = " ".join(f"{name}={value}" for name, value in pairs)
    label = ins.Label(text=f"LABEL {text}", line=0, pairs=pairs, literal=True)
    target = msgspec.structs.replace(plan.target, instructions=(*plan.target.instructions, label))
    stages: tuple[Stage, ...] = tuple(target if one.number == target.number else one for one in plan.stages)
    return msgspec.structs.replace(plan, stages=stages, target=target)


async def _leave_out(build: Build) -> None:
    """Contexts whose client has not applied its .dockerignore."""
    contexts = [build.context, *(one for one in build.request.contexts.values() if isinstance(one, BuildContext))]
    for context in contexts:
        if context is not None and context.ignore:
            await build.helpers.run("leave_out", root=str(context.folder), patterns=list(context.ignore))
