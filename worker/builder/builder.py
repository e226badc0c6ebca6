"""Implements the `ImageBuilder` interface of worker/builder/base.py on the local node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from datetime import datetime
from functools import partial
from pathlib import Path

import msgspec

from common.errors import InvalidArgument, NotFound
from common.settings import DaemonSettings
from common.text.image_reference import ImageReference, parse_reference
from common.text.sizes import format_binary_size
from worker.builder.assemble import assemble_image, squash_stage
from worker.builder.base import (
    BuildClient,
    BuildConfinement,
    BuildContext,
    BuildProgressCallback,
    BuildRequest,
    StaticBuildClient,
)
from worker.builder.base_images import BaseImageResolver
from worker.builder.build_state import BuilderComponents, BuildStageResult, RunningBuild
from worker.builder.builtin_args import EPOCH_ARG, PROXY_ARGS, parse_source_date_epoch, platform_build_args
from worker.builder.cachemounts import LOCAL_SOURCE_KIND, BuildCacheMounts
from worker.builder.confinement import ISOLATED_NETWORK, confine_request
from worker.builder.container import BuildCommandRunner, build_host_config
from worker.builder.dockerfile import instructions as ins
from worker.builder.dockerfile.parse import parse_dockerfile
from worker.builder.file_workers import HelperProcessPool
from worker.builder.files.job_types import ApplyDockerignoreJob
from worker.builder.intermediate import IntermediateContainers
from worker.builder.layout import BuildDirectoryLayout
from worker.builder.memory_limit import default_memory_limit, limit_memory
from worker.builder.overlays import BuildStepOverlays
from worker.builder.plan import BuildPlan, BuildStage, make_build_plan
from worker.builder.previews import PreviewBuildData
from worker.builder.pruning import BuildCache
from worker.builder.reporter import BuildReporter
from worker.builder.resource_guard import (
    find_resource_floor,
    guard_resources,
    measure_free_resources,
    minimum_free_resources,
)
from worker.builder.sandboxes import BuildNetworkSandboxPool
from worker.builder.snapshot import BuildSnapshot, LayerStack
from worker.builder.snapshot_store import BuildSnapshotStore
from worker.builder.stage import run_stages
from worker.builder.stage_images import StageImages
from worker.builder.unattended import limit_if_unattended
from worker.engine.spec.resources import validate_resource_limits
from worker.images.catalog import StoredImage
from worker.images.distribution import platforms
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore
from worker.network.assembly.networks import LocalNetworkManager
from worker.runtime.conmon import ConmonRuntime

_SHUTDOWN_TIMEOUT = 10.0  # seconds to wait for canceled builds at shutdown


class LocalImageBuilder:
    """The node's builder. Call `load_build_cache` before the image store starts, and `clean_up_interrupted_builds` after it."""

    def __init__(
        self,
        settings: DaemonSettings,
        runtime: ConmonRuntime,
        images: LocalImageStore,
        networks: LocalNetworkManager,
        distribution: RegistryOperations,
        snapshots: BuildSnapshotStore,
    ) -> None:
        layout = BuildDirectoryLayout(images.components.layout)
        self._images = images
        self._components = BuilderComponents(
            settings=settings,
            images=images,
            networks=networks,
            distribution=distribution,
            layout=layout,
            snapshots=snapshots,
            caches=BuildCacheMounts(layout),
            overlays=BuildStepOverlays(layout, snapshots, images.components.roots.erofs_mounts),
            containers=BuildCommandRunner(settings, runtime),
        )
        self.cache = BuildCache(self._components)
        self.previews = PreviewBuildData(images, self.cache)
        self._network_lock = asyncio.Lock()
        self._active_builds: set[asyncio.Task[object]] = set()  # tasks that hold a workspace or push stages

    def load_build_cache(self) -> None:
        """Load the build cache, so that image garbage collection keeps the layers it refers to."""
        self._components.layout.create_dirs()
        self._components.snapshots.load()

    async def clean_up_interrupted_builds(self) -> None:
        """Clean up after builds that were running when the daemon died."""
        await self._components.containers.remove_leftover_containers()
        self._components.snapshots.evict_incomplete_and_relink()
        self._components.caches.load_records()
        await self._components.overlays.remove_leftovers()

    async def close(self) -> None:
        for task in self._active_builds:
            if not task.cancelling():
                task.cancel()
        if self._active_builds:
            await asyncio.wait(self._active_builds, timeout=_SHUTDOWN_TIMEOUT)
        await self._components.warm_helper.aclose()
        self._components.overlays.close()

    def helper_pool(self) -> HelperProcessPool:
        return HelperProcessPool(self._components.warm_helper)

    def guard_resources(self) -> AbstractAsyncContextManager[None]:
        settings = self._components.settings
        measure = partial(measure_free_resources, settings.root)
        return guard_resources(minimum_free_resources(settings), measure, self.cache.request_space)

    def usable_disk_space(self) -> int:
        """Return how many bytes an upload is allowed to write."""
        settings = self._components.settings
        free = measure_free_resources(settings.root)
        return free.disk - find_resource_floor(minimum_free_resources(settings), free).disk

    @asynccontextmanager
    async def workspace(self) -> AsyncIterator[Path]:
        task = asyncio.current_task()
        assert task is not None
        self._active_builds.add(task)
        try:
            async with self._components.overlays.temp_dir() as directory:
                yield directory
        finally:
            self._active_builds.discard(task)

    @asynccontextmanager
    async def persistent_workspace(self, name: str, *, is_verified: bool = False) -> AsyncIterator[Path]:
        """Provide a directory that is never synced. It outlives a reboot only if its user detects damage (`is_verified`)."""
        id = name if is_verified else f"{name} (boot {self._components.snapshots.boot_id[:8]})"
        try:
            async with self._components.caches.acquire(id, "private", (0, 0), 0o700, LOCAL_SOURCE_KIND) as (
                directory,
                _,
            ):
                yield directory
        finally:
            self.cache.schedule_maintenance()  # the directory can be measured only after it is released

    @asynccontextmanager
    async def mount_image(self, image: str) -> AsyncIterator[Path]:
        """Mount an image's root file system. Writes to it are discarded when the block exits."""
        stack = LayerStack(tuple(self._images.find(image).chains))
        async with self._components.overlays.mount_overlay(stack) as overlay:
            yield overlay.root

    async def build(
        self,
        request: BuildRequest,
        context: BuildContext | None,
        progress: BuildProgressCallback,
        client: BuildClient | None = None,
        helpers: HelperProcessPool | None = None,
        leftovers: IntermediateContainers | None = None,
        confinement: BuildConfinement | None = None,
    ) -> str:
        if confinement:
            request = confine_request(request, confinement)
            await self._ensure_isolated_network()
        request, names = _normalize_request(request), [_parse_tag(text) for text in request.tags]
        max_time = parse_source_date_epoch(request.args)
        args, plan = _plan_build(request)
        reporter = BuildReporter(plan, progress)
        if plan.unused_args:
            reporter.warn(f"One or more build-args [{' '.join(plan.unused_args)}] were not consumed")
        request = self._limit_memory(request, reporter, confined=confinement is not None)
        request = limit_if_unattended(request)
        client = client or StaticBuildClient()
        shared = self.stage_images(*request.shared_stages) if request.shared_stages and len(plan.stages) > 1 else None
        if shared and not request.no_cache:
            request = msgspec.structs.replace(request, cache_from=(*request.cache_from, *await shared.find()))

        async with AsyncExitStack() as stack:
            if helpers is None:
                helpers = await stack.enter_async_context(self.helper_pool())
            pins = stack.enter_context(self._images.components.pins.pin_scope())
            users = self._components.containers.users
            sandboxes = BuildNetworkSandboxPool(
                self._components.networks, request.extra_hosts, str(users.namespace_path) if users.ids else ""
            )
            build = RunningBuild(
                components=self._components, request=request, context=context, client=client, plan=plan, args=args,
                platform=request.platform, reporter=reporter, layer_pins=pins,
                helpers=helpers,
                sandboxes=await stack.enter_async_context(sandboxes),
                bases=BaseImageResolver(self._images, self._components.distribution, request, client, pins, reporter, confinement),
                intermediates=leftovers, confinement=confinement,
            )  # fmt: skip
            stack.callback(self._components.snapshots.unpin, build.pinned_snapshots)
            await _apply_dockerignore(build)
            try:
                async with self.guard_resources():
                    await run_stages(build, lambda stage: self._save_stage_image(build, stage, max_time))
                    stored = await self._export(build, build.stages[plan.target.number].result(), names, max_time)
            finally:
                self.cache.schedule_maintenance()
            if shared:
                push = shared.start_push(build)
                self._active_builds.add(push)
                push.add_done_callback(self._active_builds.discard)
        return stored.id

    async def remove_preview(self, stack: str, preview_id: str) -> None:
        await self.previews.remove(stack, preview_id)

    def stage_images(self, stack: str, service: str) -> StageImages:
        return StageImages(self._components, stack, service)

    def _limit_memory(self, request: BuildRequest, reporter: BuildReporter, *, confined: bool) -> BuildRequest:
        default = default_memory_limit(self._components.settings)
        resources = limit_memory(request.resources, default, confined=confined)
        if resources.memory < request.resources.memory:
            reporter.warn(
                f"the memory limit is lowered to {format_binary_size(default)}, this node's build-memory setting"
            )
        return _normalize_request(msgspec.structs.replace(request, resources=resources))

    async def _ensure_isolated_network(self) -> None:
        async with self._network_lock:
            try:
                self._components.networks.lookup(ISOLATED_NETWORK.name)
            except NotFound:
                await self._components.networks.create(ISOLATED_NETWORK)

    async def _save_stage_image(self, build: RunningBuild, stage: BuildStage, max_time: datetime | None) -> None:
        stored = await self._create_image(build, await build.wait_for_stage(stage.number), max_time)
        build.reporter.report_stage_image(stage, stored.id)

    async def _create_image(
        self, build: RunningBuild, result: BuildStageResult, max_time: datetime | None
    ) -> StoredImage:
        if result.reused_image and max_time is None:
            return self._images.find(result.reused_image)
        stored = await assemble_image(build, result, self._creation_record(build, result).created_at, max_time)
        self._images.publish_event("create", stored.id, stored.id)
        return stored

    async def _export(
        self, build: RunningBuild, result: BuildStageResult, names: list[ImageReference], max_time: datetime | None
    ) -> StoredImage:
        step = build.reporter.unplanned_step("exporting to image", after=build.reporter.last_step(build.plan.target))
        async with build.reporter.track_step(step) as reporter:
            if build.request.squash and not (result.reused_image and max_time is None):
                result = await squash_stage(build, result)
            stored = await self._create_image(build, result, max_time)
            for name in names:
                self._images.tag(stored, name, collectible=build.request.collectible)
            reporter.result = stored.id.removeprefix("sha256:")[:12]
        return stored

    def _creation_record(self, build: RunningBuild, result: BuildStageResult) -> BuildSnapshot:
        """Return the cache record that holds the image's creation time, so that an identical build gets the same image id."""
        lines = [text for text, _ in result.history]
        key = build.cache_key("image", result.identity, msgspec.to_builtins(result.image), lines)
        cached = None if build.request.no_cache else self._components.snapshots.find(key)
        return build.pin_snapshot(cached or self._components.snapshots.commit(None, key, result.stack, "image"))


def _normalize_request(request: BuildRequest) -> BuildRequest:
    """Validate the resource limits and sort labels and hosts. Raises InvalidArgument, Unsupported.

    Go clients send labels and hosts in random order, but equal requests must produce the same image.
    """
    resources, _ = validate_resource_limits(build_host_config(request.resources, request.shm_size))
    if request.platform:
        platforms.parse_platform(request.platform)
    # The sort is stable, so the addresses of one name keep their order.
    hosts = sorted(request.extra_hosts, key=lambda host: host.partition(":")[0])
    return msgspec.structs.replace(
        request, resources=resources, labels=dict(sorted(request.labels.items())), extra_hosts=tuple(hosts)
    )


def _parse_tag(text: str) -> ImageReference:
    reference = parse_reference(text)
    if reference.digest:
        raise InvalidArgument(f"invalid tag {text!r}: refusing to create a tag with a digest reference")
    return reference.with_default_tag()


def _plan_build(request: BuildRequest) -> tuple[Mapping[str, str | None], BuildPlan]:
    native = platforms.host_platform()
    platform = platforms.parse_platform(request.platform) if request.platform else native
    dockerfile = parse_dockerfile(request.dockerfile)
    automatic = platform_build_args(native, platform, request.target or dockerfile.last_stage_name)
    plan = make_build_plan(
        dockerfile,
        request.target,
        request.args,
        automatic,
        tuple(request.contexts),
        every_stage=request.is_classic,
    )
    unused = tuple(name for name in plan.unused_args if name not in (EPOCH_ARG, *PROXY_ARGS, *automatic))
    if request.labels:
        plan = _with_labels(plan, request.labels)
    return request.args, msgspec.structs.replace(plan, unused_args=unused)


def _with_labels(plan: BuildPlan, labels: Mapping[str, str]) -> BuildPlan:
    """Append the request's labels as a final LABEL instruction, as Docker does."""
    pairs = tuple(labels.items())
    text = " ".join(f"{name}={value}" for name, value in pairs)
    label = ins.Label(text=f"LABEL {text}", line=0, pairs=pairs, literal=True)
    target = msgspec.structs.replace(plan.target, instructions=(*plan.target.instructions, label))
    stages: tuple[BuildStage, ...] = tuple(target if stage.number == target.number else stage for stage in plan.stages)
    return msgspec.structs.replace(plan, stages=stages, target=target)


async def _apply_dockerignore(build: RunningBuild) -> None:
    """Remove ignored files from contexts whose client has not applied its .dockerignore."""
    contexts = [build.context, *(named for named in build.request.contexts.values() if isinstance(named, BuildContext))]
    for context in contexts:
        if context is not None and context.ignore:
            await build.helpers.run(
                ApplyDockerignoreJob(do="leave_out", root=str(context.directory), patterns=list(context.ignore))
            )
