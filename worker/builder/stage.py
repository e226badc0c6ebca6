"""Runs one stage from its FROM to its last instruction, executing only the steps that miss the cache."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec

from common.errors import ShoalError
from common.model.container import ContainerConfig
from worker.builder import copystep, runstep
from worker.builder.base import BuildContext, BuildFailed, BuildStep
from worker.builder.build_state import BuildStageResult, RunningBuild, StepExecutor, build_step_cache_key
from worker.builder.cachefrom import CacheFromImages, ImageStep
from worker.builder.dockerfile import instructions as ins
from worker.builder.dockerfile.instructions import Instruction
from worker.builder.dockerfile.lines import split_dockerfile_lines
from worker.builder.dockerfile.parse import parse_instruction
from worker.builder.plan import SCRATCH, BuildStage, find_stage_number, from_flag_values
from worker.builder.reporter import BuildStepReporter
from worker.builder.snapshot import BuildSnapshot, LayerStack
from worker.builder.stagestate import BuildStageState
from worker.builder.step_identity import StepIdentity
from worker.images.config import ImageConfig, RootFS
from worker.images.distribution import platforms


class BuildStageRunner:
    """Runs one stage, once. `state` is the config so far, and `stack` and `identity` describe the files so far."""

    def __init__(self, build: RunningBuild, stage: BuildStage, start_stage: Callable[[BuildStage], None]) -> None:
        self.build = build
        self._start_stage = start_stage
        self.stage = stage
        self.context = build.context
        self.stack = LayerStack()
        self.identity = SCRATCH
        self.state = BuildStageState(ContainerConfig(), build.args, build.plan.args, build.plan.escape)
        self._history: list[tuple[str, BuildSnapshot | None]] = []
        self._config_digest_cache: tuple[ContainerConfig | None, str] = None, ""
        self._cache_from = CacheFromImages(build)
        self._step_key = ""
        self.no_cache = build.request.no_cache or stage.name in build.request.no_cache_filter

    async def run(self) -> BuildStageResult:
        reporter = self.build.reporter
        async with reporter.track_step(reporter.step_at(self.stage, 0)) as step_reporter:
            with _annotate_errors(self.stage.from_instruction):
                await self._run_from(step_reporter)
            step_reporter.result = self.identity.removeprefix("sha256:")[:12]
        await self._run_triggers(reporter.step_at(self.stage, 0))
        for position, instr in enumerate(self.stage.instructions, 1):
            await self._run_step(reporter.step_at(self.stage, position), instr)
        return self.result()

    def result(self) -> BuildStageResult:
        base = self._base_result
        return BuildStageResult(
            image=msgspec.structs.replace(base.image, config=self.state.config, author=self.state.author),
            args=self.state.args,
            stack=self.stack,
            identity=self.identity,
            history=(*base.history, *self._history),
            reused_image="" if self._history else base.reused_image,
            step_key=self._step_key,
        )

    async def _run_from(self, reporter: BuildStepReporter) -> None:
        self._base_result = base = await self._resolve_base(reporter)
        self.stack, self.identity = base.stack, base.identity
        self.state.inherit_from(base.image, base.args)
        self._step_key = base.step_key or base.identity
        await self._cache_from.load_candidates(base, reporter)

        name = self.stage.base
        if isinstance(name, str) and isinstance(self.build.request.find_image_context(name), BuildContext):
            start = self.stage.from_instruction
            copy = ins.Copy(text=start.text, line=start.line, sources=("/",), destination="/", origin=name)
            await copystep.run_copy_instruction(self, reporter, copy)

    async def _resolve_base(self, reporter: BuildStepReporter) -> BuildStageResult:
        base, platform = self.stage.base, self.stage.platform or self.build.request.platform
        if isinstance(base, int):
            return await self.build.wait_for_stage(base)
        named = self.build.request.find_image_context(base)
        if isinstance(named, BuildContext) or (base == SCRATCH and named is None):
            target = platforms.parse_platform(platform) if platform else platforms.host_platform()
            image = ImageConfig(
                os=target.os, architecture=target.architecture, variant=target.variant, rootfs=RootFS(),
                config=ContainerConfig(working_dir="/"),
            )  # fmt: skip
            return BuildStageResult(image=image, stack=LayerStack(), identity=SCRATCH)
        stored = await self.build.bases.resolve(_image_reference(named or base), platform, reporter)
        identity = stored.chains[-1] if stored.chains else SCRATCH
        return BuildStageResult(
            image=stored.config, stack=LayerStack(tuple(stored.chains)), identity=identity, reused_image=stored.id
        )

    async def _run_triggers(self, after: BuildStep) -> None:
        """Run the base image's ONBUILD triggers as if they followed the FROM."""
        texts, reporter = self.state.config.on_build or [], self.build.reporter
        self.state.config = msgspec.structs.replace(self.state.config, on_build=None)
        if texts and self.context and self.context.fetch_full:
            self.context = await self.context.fetch_full()
        for text in texts:
            _, lines = split_dockerfile_lines(text)
            for line in lines:
                instr = parse_instruction(line, "\\")
                numbers = [
                    find_stage_number(self.build.plan.all_stages, name, self.stage.number)
                    for name, _ in from_flag_values([instr])
                ]
                self._start_missing_stages([number for number in numbers if number is not None], after)
                after = reporter.unplanned_step(instr.text, after=after, runs_container=isinstance(instr, ins.Run))
                await self._run_step(after, instr)

    def _start_missing_stages(self, numbers: Iterable[int], after: BuildStep) -> None:
        """Start stages that the plan omitted because only an ONBUILD trigger reads from them."""
        for number in numbers:
            if number not in self.build.stages:
                stage = self.build.plan.all_stages[number]
                self._start_missing_stages(stage.dependencies, after)
                self.build.reporter.add_stage(stage, after)
                self._start_stage(stage)

    async def _run_step(self, step: BuildStep, instr: Instruction) -> None:
        async with self.build.reporter.track_step(step) as reporter:
            with _annotate_errors(instr):
                await self._run_instruction(reporter, instr)
            reporter.result = build_step_cache_key("shown", self.identity, self._config_digest())[:12]

    async def _run_instruction(self, reporter: BuildStepReporter, instr: Instruction) -> None:
        if isinstance(instr, ins.Run):
            await runstep.execute_run_instruction(self, reporter, instr)
        elif isinstance(instr, ins.Copy):
            await copystep.run_copy_instruction(self, reporter, instr)
        elif isinstance(instr, ins.Workdir):
            await copystep.run_workdir_instruction(self, reporter, instr)
        else:
            text = self.state.apply(instr)
            self._report_if_seen(reporter, text)
            for warning in self.state.warnings:
                self.build.reporter.warn(warning, instr.line)
            self.append_history(text, None)

    def _report_if_seen(self, reporter: BuildStepReporter, text: str) -> None:
        """Report a config-only step as cached if it ran before. Nothing is reused, but users expect the CACHED label."""
        cache, key = (
            self.build.components.digests,
            self.build.cache_key("config", self.identity, text, self._config_digest()),
        )
        matches = self._cache_from.follow_history(text)
        if self._can_use_cache(matches) and (key in cache or matches):
            reporter.report_cached()
        cache[key] = {}

    def _config_digest(self) -> str:
        """Return the config's digest, memoized because encoding at every step would add a tenth to a fully cached build."""
        if self._config_digest_cache[0] is not self.state.config:
            self._config_digest_cache = (
                self.state.config,
                build_step_cache_key("config", "", msgspec.to_builtins(self.state.config)),
            )
        return self._config_digest_cache[1]

    def append_history(self, text: str, snapshot: BuildSnapshot | None) -> None:
        self._history.append((text, snapshot))
        if snapshot is not None:
            self.stack = LayerStack(self.stack.base, (*self.stack.snapshots, snapshot.id))
            self.identity = snapshot.id

    async def run_with_cache(self, reporter: BuildStepReporter, step: StepIdentity, execute: StepExecutor) -> None:
        """Apply a step's result, taken from the cache, from a --cache-from image, or by calling `execute`.

        A result must have the step's key, and lie on the same files, because a repeated RUN can produce other files.
        """
        components = self.build.components
        self._step_key = build_step_cache_key(step.kind, self._step_key, *step.key_parts)
        key = self.build.cache_key("step", self.identity, self._step_key)

        def commit(upper: Path | None) -> BuildSnapshot:
            created = components.snapshots.commit(upper, key, self.stack, step.history, self._step_key)
            return self.build.pin_snapshot(created)

        async with components.step_locks[key]:
            if (snapshot := self._find_cached(key, step)) is not None:
                self.build.pin_snapshot(snapshot)
                reporter.report_cached()
            else:
                snapshot = await execute(commit)
        self.append_history(step.history, snapshot)

    def _can_use_cache(self, matches: list[ImageStep]) -> bool:
        """Return whether the local cache may be used for a step that has these matches in --cache-from images."""
        request = self.build.request
        if request.is_classic and request.cache_from and not matches:
            return False
        return not self.no_cache

    def _find_cached(self, key: str, step: StepIdentity) -> BuildSnapshot | None:
        snapshots = self.build.components.snapshots
        matches = self._cache_from.match_step(step, self._step_key)
        if not self._can_use_cache(matches):
            return None
        if snapshot := snapshots.find(key):
            return snapshots.record_hit(snapshot)
        for match in matches:
            if match.parent == self._top_chain():
                return self._import_step(match, key, step.history)
        return None

    def _import_step(self, match: ImageStep, local_key: str, text: str) -> BuildSnapshot:
        """Store an image's result where builds without that image cannot find it, because an image can claim any key."""
        snapshots = self.build.components.snapshots
        key = self.build.cache_key("imported", local_key, match.chain, match.key)
        if snapshot := snapshots.find(key):
            return snapshots.record_hit(snapshot)
        if match.chain:
            return snapshots.commit_layer(match.chain, key, self.stack, text, match.key)
        return snapshots.commit(None, key, self.stack, text, match.key)

    def _top_chain(self) -> str | None:
        """Return the chain ID of the files so far, "" if there are none, or None if they are not a layer yet."""
        for id in reversed(self.stack.snapshots):
            snapshot = self.build.components.snapshots[id]
            if not snapshot.is_empty:
                return snapshot.chain or None
        return self.stack.base[-1] if self.stack.base else ""


def _image_reference(text: str) -> str:
    return text.removeprefix("docker-image://")


@contextmanager
def _annotate_errors(instr: Instruction) -> Iterator[None]:
    """Prefix errors with the instruction and its line. BuildFailed is left alone, since it already quotes the command."""
    try:
        yield
    except ShoalError as error:
        if not isinstance(error, BuildFailed):
            line = f"line {instr.line} of the Dockerfile, " if instr.line else ""
            error.message = f"{line}{instr.text.split()[0]}: {error.message}"
        raise


async def run_stages(build: RunningBuild, save_image: Callable[[BuildStage], Coroutine[Any, Any, None]]) -> None:
    """Run all stages concurrently, each waiting for those it reads from. Raises the error of the first stage that fails.

    `save_image` creates an image from a non-target stage, in a classic build.
    """
    try:
        async with asyncio.TaskGroup() as group:

            def start(stage: BuildStage) -> None:
                run = BuildStageRunner(build, stage, start).run()
                if stage.number in build.plan.unneeded:
                    build.stages[stage.number] = asyncio.create_task(run, name=f"unneeded stage {stage.label}")
                    group.create_task(_try_unneeded_stage(build, stage, save_image))
                    return
                build.stages[stage.number] = group.create_task(run, name=f"stage {stage.label}")
                if build.request.is_classic and stage.number != build.plan.target.number:
                    group.create_task(save_image(stage))

            for stage in build.plan.stages:
                start(stage)
    except BaseExceptionGroup as errors:
        raise _root_cause(errors) from None


async def _try_unneeded_stage(
    build: RunningBuild, stage: BuildStage, save_image: Callable[[BuildStage], Coroutine[Any, Any, None]]
) -> None:
    """Save an unneeded stage's image. Failure is tolerated, because earlier releases skipped such stages and succeeded."""
    try:
        await save_image(stage)
    except ShoalError:
        build.reporter.report_stage_image(stage, "")
    finally:
        build.stages[stage.number].cancel()


def _root_cause(errors: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the first ShoalError, so that a stage's own error wins over that of a stage waiting for it."""
    return next((error for error in errors.exceptions if isinstance(error, ShoalError)), errors.exceptions[0])
