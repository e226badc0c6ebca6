"""One stage from its FROM to its last instruction: looks into the cache first, and works where that has nothing."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec

from common.errors import InvalidArgument, ShoalError
from common.model.container import ContainerConfig
from worker.build import copystep, runstep
from worker.build.base import BuildContext, BuildFailed, Step
from worker.build.cachefrom import CacheSources
from worker.build.dockerfile import instructions as ins
from worker.build.dockerfile.instructions import Instruction
from worker.build.dockerfile.lines import read
from worker.build.dockerfile.parse import parse_line
from worker.build.plan import SCRATCH, Stage, origins, stage_number
from worker.build.reporter import Running
from worker.build.snapshot import Snapshot, Stack
from worker.build.stagestate import StageState
from worker.build.work import Build, StageResult, cache_key
from worker.distribution import platforms
from worker.images.config import ImageConfig, RootFS

# What a step does when it is not in the cache: the folder of its changes is handed on, None where there are none.
Work = Callable[[Callable[[Path | None], Snapshot]], Awaitable[Snapshot]]


class StageRun:
    """`run()` once. `state` is the config so far, `stack` and `identity` the files so far."""

    def __init__(self, build: Build, stage: Stage, start: Callable[[Stage], None]) -> None:
        """`start` begins another stage."""
        self.build = build
        self._start = start
        self.stage = stage
        self.context = build.context
        self.stack = Stack()
        self.identity = SCRATCH
        self.state = StageState(ContainerConfig(), build.args, build.plan.args, build.plan.escape)
        self._history: list[tuple[str, Snapshot | None]] = []
        self._digested: tuple[ContainerConfig | None, str] = None, ""
        self._sources = CacheSources()
        self._no_cache = build.request.no_cache or stage.name in build.request.no_cache_filter

    async def run(self) -> StageResult:
        reporter = self.build.reporter
        async with reporter.running(reporter.at(self.stage, 0)) as running:
            with _placed(self.stage.start):
                await self._begin(running)
            running.result = self.identity.removeprefix("sha256:")[:12]
        await self._triggers(reporter.at(self.stage, 0))
        for position, one in enumerate(self.stage.instructions, 1):
            await self._step(reporter.at(self.stage, position), one)
        return self.result()

    def result(self) -> StageResult:
        """As it is now."""
        base = self._begun
        return StageResult(
            image=msgspec.structs.replace(base.image, config=self.state.config, author=self.state.author),
            args=self.state.args,
            stack=self.stack,
            identity=self.identity,
            history=(*base.history, *self._history),
            unchanged="" if self._history else base.unchanged,
        )

    async def _begin(self, running: Running) -> None:
        self._begun = base = await self._base(running)
        self.stack, self.identity = base.stack, base.identity
        self.state.begin(base.image, base.args)
        await self._sources.start(self.build, base, running)

    async def _base(self, running: Running) -> StageResult:
        base, platform = self.stage.base, self.stage.platform or self.build.request.platform
        if isinstance(base, int):
            return await self.build.stage(base)
        named = self.build.request.contexts.get(base)
        if isinstance(named, BuildContext):
            raise InvalidArgument(f"a folder cannot be built from: use FROM scratch and COPY --from={base}")
        if base == SCRATCH and named is None:
            made_for = platforms.parse(platform) if platform else platforms.own()
            image = ImageConfig(
                os=made_for.os, architecture=made_for.architecture, variant=made_for.variant, rootfs=RootFS(),
                config=ContainerConfig(working_dir="/"),
            )  # fmt: skip
            return StageResult(image=image, stack=Stack(), identity=SCRATCH)
        found = await self.build.bases.image(_reference(named or base), platform, running)
        identity = found.chains[-1] if found.chains else SCRATCH
        return StageResult(image=found.config, stack=Stack(tuple(found.chains)), identity=identity, unchanged=found.id)

    async def _triggers(self, after: Step) -> None:
        """ONBUILD of the base: each runs as if it stood behind FROM."""
        texts, reporter = self.state.config.on_build or [], self.build.reporter
        self.state.config = msgspec.structs.replace(self.state.config, on_build=None)
        if texts and self.context and self.context.whole:
            self.context = await self.context.whole()
        for text in texts:
            _, lines = read(text)
            for line in lines:
                one = parse_line(line, "\\")
                numbers = [stage_number(self.build.plan.every, name, self.stage.number) for name, _ in origins([one])]
                self._need([number for number in numbers if number is not None], after)
                after = reporter.extra(one.text, after=after, runs=isinstance(one, ins.Run))
                await self._step(after, one)

    def _need(self, numbers: Iterable[int], after: Step) -> None:
        """Begin stages that nothing but a trigger reads from: no plan could know of it."""
        for number in numbers:
            if number not in self.build.stages:
                stage = self.build.plan.every[number]
                self._need(stage.needs, after)
                self.build.reporter.add(stage, after)
                self._start(stage)

    async def _step(self, step: Step, one: Instruction) -> None:
        async with self.build.reporter.running(step) as running:
            with _placed(one):
                await self._do(running, one)
            running.result = cache_key("shown", self.identity, self._config())[:12]

    async def _do(self, running: Running, one: Instruction) -> None:
        if isinstance(one, ins.Run):
            await runstep.run(self, running, one)
        elif isinstance(one, ins.Copy):
            await copystep.run(self, running, one)
        elif isinstance(one, ins.Workdir):
            await copystep.workdir(self, running, one)
        else:
            text = self.state.apply(one)
            self._remember(running, text)
            for warning in self.state.warnings:
                self.build.reporter.warn(warning, one.line)
            self.note(text, None)

    def _remember(self, running: Running, text: str) -> None:
        """Steps that change the config alone need no cache, but people look for it: it is told where the same was here before."""
        known, key = self.build.tools.digests, cache_key("config", self.identity, text, self._config())
        chain = self._sources.layer(text)
        if self._may_use(chain) and (key in known or chain is not None):
            running.cached()
        known[key] = {}

    def _config(self) -> str:
        """What stands for it. Most steps leave it as it is, and writing it out for each was a tenth of a build from the cache."""
        if self._digested[0] is not self.state.config:
            self._digested = self.state.config, cache_key("config", "", msgspec.to_builtins(self.state.config))
        return self._digested[1]

    def note(self, text: str, snapshot: Snapshot | None) -> None:
        """Go on from a snapshot with a line of history."""
        self._history.append((text, snapshot))
        if snapshot is not None:
            self.stack = Stack(self.stack.base, (*self.stack.snapshots, snapshot.id))
            self.identity = snapshot.id

    async def kept(self, running: Running, key: str, text: str, work: Work) -> None:
        """Go on from the step's result: from the cache, from an image of --cache-from, or from what `work` makes now."""
        tools = self.build.tools
        async with tools.steps[key]:
            if (found := self._cached(key, text)) is not None:
                self.build.keep(found)
                running.cached()
            else:
                found = await work(lambda upper: self.build.keep(tools.snapshots.adopt(upper, key, self.stack, text)))
        self.note(text, found)

    def _may_use(self, chain: str | None) -> bool:
        """Whether this node's cache counts for a step; `chain` is what an image of --cache-from has for it."""
        return not self._no_cache and (chain is not None or not self.build.request.cache_from_only)

    def _cached(self, key: str, text: str) -> Snapshot | None:
        chain, snapshots = self._sources.layer(text), self.build.tools.snapshots
        if not self._may_use(chain):
            return None
        if found := snapshots.find(key):
            return snapshots.use(found)
        if chain is None:
            return None
        return (
            snapshots.adopt_layer(chain, key, self.stack, text)
            if chain
            else snapshots.adopt(None, key, self.stack, text)
        )


def _reference(text: str) -> str:
    """A named context may say that it is an image: docker-image://busybox."""
    return text.removeprefix("docker-image://")


@contextmanager
def _placed(one: Instruction) -> Iterator[None]:
    """Errors name the instruction and its line; a command that failed is shown with its words already."""
    try:
        yield
    except ShoalError as error:
        if not isinstance(error, BuildFailed):
            line = f"line {one.line} of the Dockerfile, " if one.line else ""
            error.message = f"{line}{one.text.split()[0]}: {error.message}"
        raise


async def settled(build: Build, keep: Callable[[Stage], Coroutine[Any, Any, None]]) -> None:
    """Run all stages side by side; each waits for those it reads from. `keep` makes an image of one that is not the target, where the
    build wants that. Raises what the first failing one raises."""
    try:
        async with asyncio.TaskGroup() as group:

            def start(stage: Stage) -> None:
                run = StageRun(build, stage, start).run()
                if stage.number in build.plan.spare:
                    build.stages[stage.number] = asyncio.create_task(run, name=f"spare stage {stage.label}")
                    group.create_task(_try(build, stage, keep))
                    return
                build.stages[stage.number] = group.create_task(run, name=f"stage {stage.label}")
                if build.request.every_stage and stage.number != build.plan.target.number:
                    group.create_task(keep(stage))

            for stage in build.plan.stages:
                start(stage)
    except BaseExceptionGroup as failed:
        raise _first(failed) from None


async def _try(build: Build, stage: Stage, keep: Callable[[Stage], Coroutine[Any, Any, None]]) -> None:
    """What nothing needs may fail: releases left it out, and its build went well."""
    try:
        await keep(stage)
    except ShoalError:
        build.reporter.kept(stage, "")
    finally:
        build.stages[stage.number].cancel()


def _first(failed: BaseExceptionGroup[BaseException]) -> BaseException:
    """The error that counts: a stage's own, not that of one that waited for it."""
    return next((one for one in failed.exceptions if isinstance(one, ShoalError)), failed.exceptions[0])
