"""Implements COPY, ADD and WORKDIR: resolves their sources, computes cache keys, and executes them on a cache miss."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from common.errors import InvalidArgument, ShoalError
from common.fs.gitsource import GitSource, parse_git
from common.text.suggest import closest_match
from worker.builder.base import BuildContext
from worker.builder.build_state import Build, cache_key
from worker.builder.dockerfile import instructions as ins
from worker.builder.dockerfile.expansion import expand_heredoc
from worker.builder.download import download, is_url
from worker.builder.files.modes import parse_mode
from worker.builder.gitclone import clone_source
from worker.builder.plan import find_stage_number
from worker.builder.reporter import StepReporter
from worker.builder.snapshot import LayerStack, Snapshot

if TYPE_CHECKING:
    from worker.builder.stage import StageRunner

CommitChanges = Callable[[Path | None], Snapshot]


async def run_copy(stage: StageRunner, running: StepReporter, one: ins.Copy) -> None:
    async with AsyncExitStack() as stack:
        await _CopyStep(stage, running, one, stack).run()


class _CopyStep:
    """Executes one COPY or ADD. Resources that it opens are closed with `stack`."""

    def __init__(self, stage: StageRunner, running: StepReporter, one: ins.Copy, stack: AsyncExitStack) -> None:
        self._stage = stage
        self._running = running
        self._instruction = one
        self._stack = stack
        self._job: dict[str, Any] = {}
        expand = stage.state.expand
        self._target = stage.state.resolve_path(expand(one.destination))
        self._owner, self._mode = expand(one.owner), expand(one.mode)
        self._exclude = [expand(text) for text in one.exclude]
        if self._mode:
            parse_mode(self._mode)

    async def run(self) -> None:
        one, found = self._instruction, await self._digest()
        unpack = one.unpack if one.adds else False
        if one.adds and one.unpack is None and any(map(is_url, one.sources)):
            unpack = False
        wish = [
            found["digest"], self._target, self._owner, self._mode, one.parents, self._exclude, unpack,
            len(one.sources),
        ]  # fmt: skip

        async def execute(adopt: CommitChanges) -> Snapshot:
            job = await self._prepare_job()
            async with self._stage.build.tools.bench.open(self._stage.stack) as bench:
                await self._stage.build.helpers.run(
                    "copy", **job, root=str(bench.root), target=self._target, owner=self._owner, mode=self._mode,
                    unpack=unpack,
                )  # fmt: skip
                await bench.unmount()
                return adopt(bench.upper if any(bench.upper.iterdir()) else None)

        key = cache_key("copy", self._stage.identity, wish)
        await self._stage.run_with_cache(self._running, key, self._history_line(found), execute)

    async def _digest(self) -> dict[str, Any]:
        """Return the digest of the sources. It is memoized if their origin is immutable."""
        known, key = self._stage.build.tools.digests, ""
        one = self._instruction
        patterns = [] if one.heredocs else [self._stage.state.expand(text) for text in one.sources]
        fetched = any(is_url(text) or (one.adds and _parse_git_source(text, "", keep_git=False)) for text in patterns)
        if patterns and not fetched and (identity := await origin_identity(self._stage, one.origin, self._running)):
            key = cache_key("digest", identity, patterns, self._exclude, one.parents, self._owner, bool(one.origin))
            if key in known:
                return known[key]
        found: dict[str, Any] = await self._stage.build.helpers.run("digest", **await self._prepare_job())
        if key:
            known[key] = found
        return found

    async def _prepare_job(self) -> dict[str, Any]:
        if not self._job:
            sources = await _prepare_sources(self._stage, self._running, self._instruction, self._stack)
            self._job = {
                "sources": sources,
                "exclude": self._exclude,
                "parents": self._instruction.parents,
                "owners": bool(self._instruction.origin) and not self._owner,
            }
        return self._job

    def _history_line(self, found: dict[str, Any]) -> str:
        """Return the history line in Docker's format, which includes the digest of the sources."""
        given = (("chown", self._owner), ("chmod", self._mode))
        flags = "".join(f"--{name}={value} " for name, value in given if value)
        word = "ADD" if self._instruction.adds else "COPY"
        shell = " ".join(self._stage.state.shell())
        return f"{shell} #(nop) {word} {flags}{found['kind']}:{found['digest']} in {self._target} "


async def run_workdir(stage: StageRunner, running: StepReporter, one: ins.Workdir) -> None:
    text = stage.state.apply(one)
    target, user = stage.state.config.working_dir, stage.state.config.user
    key = cache_key("workdir", stage.identity, target, user)

    async def execute(adopt: CommitChanges) -> Snapshot:
        async with stage.build.tools.bench.open(stage.stack) as bench:
            await stage.build.helpers.run("folder", root=str(bench.root), target=target, owner=user)
            await bench.unmount()
            return adopt(bench.upper if any(bench.upper.iterdir()) else None)

    await stage.run_with_cache(running, key, text, execute)


async def _prepare_sources(
    stage: StageRunner, running: StepReporter, one: ins.Copy, stack: AsyncExitStack
) -> list[dict[str, str]]:
    """Prepare the helper job's sources: paths in the origin, git repositories, downloads and heredocs."""
    state = stage.state
    origin: Path | None = None
    sources: list[dict[str, str]] = []
    for word in one.sources:
        document = one.find_heredoc(word)
        text = word if document else state.expand(word)
        if document:
            inside, name = await stack.enter_async_context(stage.build.tools.bench.temp_dir()), document.name
            data = document.content
            if document.expand:
                data = expand_heredoc(data, state.variables(), state.escape)
            (inside / name).write_bytes(data.encode("utf-8", "surrogateescape"))
            (inside / name).chmod(0o644)
            sources.append({"root": str(inside), "pattern": name})
        elif one.adds and (repository := _parse_git_source(text, state.expand(one.checksum), keep_git=one.keep_git)):
            inside = await stack.enter_async_context(stage.build.tools.bench.temp_dir())
            found = await clone_source(repository, inside, stage.build.client)
            sources.append({"root": str(found), "pattern": "."})
        elif is_url(text):
            if not one.adds:
                raise InvalidArgument(f"source can't be a URL for COPY: {text}")
            inside = await stack.enter_async_context(stage.build.tools.bench.temp_dir())
            name = await download(text, inside, state.expand(one.checksum), running)
            sources.append({"root": str(inside), "pattern": name})
        else:
            if one.checksum:
                raise InvalidArgument("checksum can't be specified for local sources")
            origin = origin or await stack.enter_async_context(open_origin(stage, one.origin, running))
            sources.append({"root": str(origin), "pattern": text})
    return sources


def _parse_git_source(address: str, checksum: str, *, keep_git: bool) -> GitSource | None:
    """Parse a git address. Here, github.com/… without a scheme is a path in the context."""
    source = None if address.startswith("github.com/") else parse_git(address)
    if source is None:
        return None
    if checksum:
        source = source.with_checksum(checksum)
    return source._replace(keep_git=source.keep_git or keep_git)


@asynccontextmanager
async def open_origin(stage: StageRunner, origin: str, running: StepReporter) -> AsyncIterator[Path]:
    """Yield the directory that `--from` refers to: the context, a named context, a stage or an image."""
    build, named = stage.build, origin_context(stage, origin)
    if not origin and named is None:
        raise InvalidArgument("there is no build context to copy from: it was not sent")
    if isinstance(named, BuildContext):
        if named.fill:
            await named.fill()
        yield named.folder
        return
    async with build.tools.bench.open(await origin_stack(build, stage.stage.number, origin, named, running)) as bench:
        yield bench.root


def origin_context(stage: StageRunner, origin: str) -> BuildContext | str | None:
    """Return the context that `--from` refers to, or None for a stage or an image."""
    return stage.build.request.contexts.get(origin) if origin else stage.context


async def origin_identity(stage: StageRunner, origin: str, running: StepReporter) -> str:
    """Return an id for the current files of a stage, image or context, or "" if there is none."""
    named = origin_context(stage, origin)
    if named is not None or not origin:
        return named.identity if isinstance(named, BuildContext) else ""
    stack = await origin_stack(stage.build, stage.stage.number, origin, None, running)
    return (stack.snapshots or stack.base or ("",))[-1]


async def origin_stack(build: Build, stage: int, origin: str, named: str | None, running: StepReporter) -> LayerStack:
    """Return the layers of the stage or image that `origin`, or the named context `named`, refers to."""
    number = find_stage_number(build.plan.every, origin, stage) if named is None else None
    if number is not None:
        return (await build.wait_for_stage(number)).stack
    name = (named or origin).removeprefix("docker-image://")
    try:
        image = await build.bases.resolve(name, build.request.platform, running)
    except ShoalError as error:
        if near := closest_match(name, [other.name for other in build.plan.every[:stage] if other.name]):
            error.message += f" (did you mean the stage {near}?)"
        raise
    return LayerStack(tuple(image.chains))
