"""Shares with other managers the stages that a service's image only copies from, such as the one that compiles it.

They are images in the stack's files repository, because they hold its source. They are pushed after the build has returned, so a deploy
does not wait for them, and a failure only costs another manager a rebuild.
"""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import aclosing
from dataclasses import dataclass, replace
from itertools import count

import structlog

from common.errors import ShoalError
from common.net.registry_address import local_registry_domain
from common.project_paths import STAGE_TAG_SUFFIX, files_repository
from common.text.image_reference import ImageReference, parse_reference
from worker.builder.assemble import assemble_image
from worker.builder.build_state import BuilderComponents, BuildStageResult, RunningBuild
from worker.builder.file_workers import HelperProcessPool
from worker.images.distribution.credentials import ANONYMOUS

log = structlog.get_logger()


@dataclass(frozen=True)
class StageImages:
    """Stores the stages of the latest build of one of a stack's services."""

    components: BuilderComponents
    stack: str
    service: str

    async def find(self) -> list[str]:
        """Return the images by digest, because this node's tags may be outdated."""
        images = []
        for index in count():
            try:
                reference = self._reference(index)
                digest = await self.components.distribution.resolve_digest(reference, ANONYMOUS)
            except ShoalError:
                break
            images.append(f"{reference.name}@{digest}")
        return images

    def start_push(self, build: RunningBuild) -> asyncio.Task[None]:
        """Push the stages of a build that has succeeded and still pins its snapshots. The caller owns the task."""
        snapshots = [*build.pinned_snapshots]
        self.components.snapshots.pin(snapshots)
        task = asyncio.create_task(self._push_stages(build), name=f"push stages of {self.service}")
        task.add_done_callback(lambda _: self.components.snapshots.unpin(snapshots))
        return task

    async def _push_stages(self, build: RunningBuild) -> None:
        components = self.components
        try:
            async with (
                components.step_locks[str(self._reference(0))],
                HelperProcessPool(components.warm_helper) as helpers,
            ):
                with components.images.components.pins.pin_scope() as pins:
                    resumed = replace(build, helpers=helpers, layer_pins=pins)
                    for index, stage in enumerate(_find_side_stages(build)):
                        await self._push_stage(resumed, stage, self._reference(index))
        except (ShoalError, OSError) as error:
            log.warning("failed to share build stages", stack=self.stack, service=self.service, error=str(error))

    async def _push_stage(self, build: RunningBuild, stage: BuildStageResult, reference: ImageReference) -> None:
        created = self.components.snapshots[stage.identity].created_at  # an unchanged stage yields the same image
        self.components.images.tag(await assemble_image(build, stage, created), reference, collectible=True)
        async with aclosing(self.components.distribution.push(reference, ANONYMOUS, collectible=True)) as messages:
            async for _ in messages:
                pass

    def _reference(self, index: int) -> ImageReference:
        registry = local_registry_domain(self.components.settings.registry)
        if not registry:
            raise ShoalError("the built-in registry is disabled on this node")
        name = hashlib.sha256(ascii(self.service).encode()).hexdigest()[:16]
        return parse_reference(f"{registry}/{files_repository(self.stack)}:{name}-{index}{STAGE_TAG_SUFFIX}")


def _find_side_stages(build: RunningBuild) -> list[BuildStageResult]:
    """Return the stages with steps that neither the target nor another stage extends."""
    stages = [stage for stage in build.plan.stages if stage.number not in build.plan.unneeded]
    covered = {build.plan.target.number, *(stage.base for stage in stages)}
    results = [build.stages[stage.number].result() for stage in stages if stage.number not in covered]
    return [result for result in results if result.stack.snapshots]
