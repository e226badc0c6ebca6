"""Implements COPY, ADD and WORKDIR: resolves their sources, computes cache keys, and executes them on a cache miss."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from common.errors import InvalidArgument, ShoalError
from common.fs.dockerignore import normalize_ignore_pattern
from common.fs.gitsource import GitSource, parse_git_url
from common.text.suggest import closest_match
from worker.builder.base import BuildContext
from worker.builder.build_state import RunningBuild, RunningStage, build_step_cache_key
from worker.builder.confinement import forbidden_in_build
from worker.builder.dockerfile import instructions as ins
from worker.builder.dockerfile.expansion import expand_heredoc
from worker.builder.download import download, is_url
from worker.builder.files.job_types import (
    CopySourcesJob,
    CreateWorkdirJob,
    DigestSourcesJob,
    SourcePattern,
    SourceSelection,
)
from worker.builder.files.modes import parse_chmod_mode
from worker.builder.gitclone import clone_git_source
from worker.builder.plan import find_stage_number
from worker.builder.reporter import BuildStepReporter
from worker.builder.snapshot import BuildSnapshot, LayerStack
from worker.builder.step_identity import StepIdentity

CommitChanges = Callable[[Path | None], BuildSnapshot]


async def run_copy_instruction(stage: RunningStage, reporter: BuildStepReporter, instr: ins.Copy) -> None:
    async with AsyncExitStack() as stack:
        await _CopyStep(stage, reporter, instr, stack).run()


class _CopyStep:
    """Executes one COPY or ADD. Resources that it opens are closed with `stack`."""

    def __init__(
        self, stage: RunningStage, reporter: BuildStepReporter, instruction: ins.Copy, stack: AsyncExitStack
    ) -> None:
        self._stage = stage
        self._reporter = reporter
        self._instruction = instruction
        self._stack = stack
        self._job: SourceSelection | None = None
        self._unpack = instruction.unpack if instruction.adds else False
        expand = stage.state.expand
        self._target = stage.state.resolve_path(expand(instruction.destination))
        self._owner, self._mode = expand(instruction.owner), expand(instruction.mode)
        self._exclude = [normalize_ignore_pattern(expand(text)) for text in instruction.exclude]
        self._sources = [word if instruction.find_heredoc(word) else expand(word) for word in instruction.sources]
        if self._mode:
            parse_chmod_mode(self._mode)

    async def run(self) -> None:
        summary = await self._digest()
        has_several_sources = summary["count"] > 1 or len(self._sources) > 1
        if self._stage.build.request.is_classic and has_several_sources and not self._target.endswith("/"):
            raise InvalidArgument(
                "When using COPY with more than one source file, the destination must be a directory and end with a /"
            )

        async def execute(commit: CommitChanges) -> BuildSnapshot:
            job = await self._prepare_job()
            async with self._stage.build.components.overlays.mount_overlay(self._stage.stack) as overlay:
                await self._stage.build.helpers.run(
                    CopySourcesJob(
                        do="copy",
                        **job,
                        root=str(overlay.root),
                        target=self._target,
                        owner=self._owner,
                        mode=self._mode,
                        unpack=self._unpack,
                    )
                )
                await overlay.unmount()
                return commit(overlay.upper if any(overlay.upper.iterdir()) else None)

        await self._stage.run_with_cache(self._reporter, self._identify(summary), execute)

    def _identify(self, summary: dict[str, Any]) -> StepIdentity:
        instr = self._instruction
        unpack = bool(self._unpack) if all(map(is_url, instr.sources)) else self._unpack
        inputs = [
            summary["digest"], self._target, self._owner, self._mode, instr.parents, self._exclude, unpack,
            len(instr.sources),
        ]  # fmt: skip
        return StepIdentity(
            kind="copy",
            inputs=(inputs, [is_url(text) for text in self._sources]),
            history=self._history_line(summary),
            needs_buildkit=instr.unpack is not None,
        )

    def _digest_pinned_download(self) -> dict[str, Any] | None:
        """Return a digest that needs no download, if --checksum determines the only source."""
        checksum = self._stage.state.expand(self._instruction.checksum)
        url, *others = self._sources
        if not checksum or others or not is_url(url) or _parse_git_source(url, "", keep_git=False):
            return None
        return {"digest": build_step_cache_key("download", "", url, checksum), "kind": "file", "count": 1}

    async def _digest(self) -> dict[str, Any]:
        """Return the digest of the sources. It is memoized if their origin is immutable."""
        if pinned := self._digest_pinned_download():
            return pinned

        cache, key = self._stage.build.components.digests, ""
        instr = self._instruction
        patterns = [] if instr.heredocs else self._sources
        is_remote = any(
            is_url(text) or (instr.adds and _parse_git_source(text, "", keep_git=False)) for text in patterns
        )
        if (
            patterns
            and not is_remote
            and (identity := await copy_from_content_id(self._stage, instr.origin, self._reporter))
        ):
            key = self._stage.build.cache_key(
                "digest", identity, patterns, self._exclude, instr.parents, self._owner, bool(instr.origin)
            )
            if key in cache:
                return cache[key]
        summary: dict[str, Any] = await self._stage.build.helpers.run(
            DigestSourcesJob(do="digest", **await self._prepare_job())
        )
        if key:
            cache[key] = summary
        return summary

    async def _prepare_job(self) -> SourceSelection:
        if not self._job:
            sources = await _prepare_sources(self._stage, self._reporter, self._instruction, self._stack)
            self._job = {
                "sources": sources,
                "exclude": self._exclude,
                "parents": self._instruction.parents,
                "owners": bool(self._instruction.origin) and not self._owner,
            }
        return self._job

    def _history_line(self, summary: dict[str, Any]) -> str:
        """Return the history line in Docker's format, which includes the digest of the sources."""
        options = (("chown", self._owner), ("chmod", self._mode))
        flags = "".join(f"--{name}={value} " for name, value in options if value)
        keyword = "ADD" if self._instruction.adds else "COPY"
        shell = " ".join(self._stage.state.shell())
        return f"{shell} #(nop) {keyword} {flags}{summary['kind']}:{summary['digest']} in {self._target} "


async def run_workdir_instruction(stage: RunningStage, reporter: BuildStepReporter, instr: ins.Workdir) -> None:
    text = stage.state.apply(instr)
    target, user = stage.state.config.working_dir, stage.state.config.user
    step = StepIdentity(kind="workdir", inputs=(target, user), history=text)

    async def execute(commit: CommitChanges) -> BuildSnapshot:
        async with stage.build.components.overlays.mount_overlay(stage.stack) as overlay:
            await stage.build.helpers.run(
                CreateWorkdirJob(do="folder", root=str(overlay.root), target=target, owner=user)
            )
            await overlay.unmount()
            return commit(overlay.upper if any(overlay.upper.iterdir()) else None)

    await stage.run_with_cache(reporter, step, execute)


async def _prepare_sources(
    stage: RunningStage, reporter: BuildStepReporter, instr: ins.Copy, stack: AsyncExitStack
) -> list[SourcePattern]:
    """Prepare the helper job's sources: paths in the origin, git repositories, downloads and heredocs."""
    state = stage.state
    origin: Path | None = None
    sources: list[SourcePattern] = []
    for word in instr.sources:
        heredoc = instr.find_heredoc(word)
        text = word if heredoc else state.expand(word)
        if heredoc:
            if "/" in heredoc.name or "\0" in heredoc.name or heredoc.name in (".", ".."):
                raise InvalidArgument(f"invalid heredoc name {heredoc.name!r}: it must be a file name, not a path")
            temp_dir, name = await stack.enter_async_context(stage.build.components.overlays.temp_dir()), heredoc.name
            data = heredoc.content
            if heredoc.expand:
                data = expand_heredoc(data, state.variables(), state.escape)
            (temp_dir / name).write_bytes(data.encode("utf-8", "surrogateescape"))
            (temp_dir / name).chmod(0o644)
            sources.append({"root": str(temp_dir), "pattern": name, "literal": True})
        elif instr.adds and (
            repository := _parse_git_source(text, state.expand(instr.checksum), keep_git=instr.keep_git)
        ):
            temp_dir = await _create_download_dir(stage.build, stack)
            checkout = await clone_git_source(repository, temp_dir, stage.build.client)
            sources.append({"root": str(checkout), "pattern": "."})
        elif is_url(text):
            if not instr.adds:
                raise InvalidArgument(f"source can't be a URL for COPY: {text}")
            temp_dir = await _create_download_dir(stage.build, stack)
            name = await download(text, temp_dir, state.expand(instr.checksum), reporter)
            sources.append({"root": str(temp_dir), "pattern": name, "literal": True, "download": True})
        else:
            if instr.checksum:
                raise InvalidArgument("checksum can't be specified for local sources")
            origin = origin or await stack.enter_async_context(open_copy_from_source(stage, instr.origin, reporter))
            sources.append({"root": str(origin), "pattern": text})
    return sources


async def _create_download_dir(build: RunningBuild, stack: AsyncExitStack) -> Path:
    """Raises Forbidden for a confined build, because the daemon would download from inside the host's network."""
    if build.confinement:
        raise forbidden_in_build("add a URL or a Git repository", "download it with a RUN command instead")
    return await stack.enter_async_context(build.components.overlays.temp_dir())


def _parse_git_source(address: str, checksum: str, *, keep_git: bool) -> GitSource | None:
    """Parse a git address. Here, github.com/… without a scheme is a path in the context."""
    source = None if address.startswith("github.com/") else parse_git_url(address)
    if source is None:
        return None
    if checksum:
        source = source.with_checksum(checksum)
    return source._replace(keep_git=source.keep_git or keep_git)


@asynccontextmanager
async def open_copy_from_source(stage: RunningStage, origin: str, reporter: BuildStepReporter) -> AsyncIterator[Path]:
    """Yield the directory that `--from` refers to: the context, a named context, a stage or an image."""
    build, named = stage.build, copy_from_context(stage, origin)
    if not origin and named is None:
        raise InvalidArgument("cannot copy from the build context: the client did not send one")
    if isinstance(named, BuildContext):
        if named.populate:
            await named.populate()
        yield named.directory
        return
    async with build.components.overlays.mount_overlay(
        await copy_from_layers(build, stage.stage.number, origin, named, reporter)
    ) as overlay:
        yield overlay.root


def copy_from_context(stage: RunningStage, origin: str) -> BuildContext | str | None:
    """Return the context that `--from` refers to, or None for a stage or an image."""
    if not origin:
        return stage.context
    if find_stage_number(stage.build.plan.all_stages, origin, stage.stage.number) is not None:
        return stage.build.request.contexts.get(origin)
    return stage.build.request.find_image_context(origin)


async def copy_from_content_id(stage: RunningStage, origin: str, reporter: BuildStepReporter) -> str:
    """Return an id for the current files of a stage, image or context, or "" if there is none."""
    named = copy_from_context(stage, origin)
    if named is not None or not origin:
        return named.identity if isinstance(named, BuildContext) else ""
    stack = await copy_from_layers(stage.build, stage.stage.number, origin, None, reporter)
    return (stack.snapshots or stack.base or ("",))[-1]


async def copy_from_layers(
    build: RunningBuild, stage: int, origin: str, named: str | None, reporter: BuildStepReporter
) -> LayerStack:
    """Return the layers of the `--from` stage or image `origin`. A named context's image `named` takes precedence."""
    number = find_stage_number(build.plan.all_stages, origin, stage) if named is None else None
    if number is not None:
        return (await build.wait_for_stage(number)).stack
    name = (named or origin).removeprefix("docker-image://")
    try:
        image = await build.bases.resolve(name, build.request.platform, reporter)
    except ShoalError as error:
        if suggestion := closest_match(name, [other.name for other in build.plan.all_stages[:stage] if other.name]):
            error.message += f" (did you mean stage {suggestion}?)"
        raise
    return LayerStack(tuple(image.chains))
