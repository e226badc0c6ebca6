"""Keeps a service's image from 0.6.0 while its build is unchanged, so that the first deploy after an upgrade restarts nothing.

`shoal up` skips most unchanged builds itself, but not one that adds a URL, for example. The cache entries of 0.6.0 may be wrong, so
they never become part of a new image. They only show that every step still has the inputs from which the existing image was built.
"""

from __future__ import annotations

from dataclasses import replace

from common.errors import NotFound, ShoalError
from worker.builder.base import BuildEvent, BuildPlanned, BuildProgressCallback
from worker.builder.build_state import BuildStageResult, RunningBuild
from worker.builder.plan import BuildStage
from worker.builder.reporter import BuildReporter
from worker.builder.stage import run_stages
from worker.images.catalog import StoredImage
from worker.images.config import image_config_fields


async def find_unchanged_image(build: RunningBuild, progress: BuildProgressCallback) -> StoredImage | None:
    """Return the image that has the build's tag, if 0.6.0 built it from the same inputs. Executes no step."""
    image = _find_image_without_keys(build)
    if image is None:
        return None
    build.layer_pins.add(image.id, *image.chains)

    events: list[BuildEvent] = []
    reporter = BuildReporter(build.plan, lambda event: events.append(event))
    replay = replace(build, reporter=reporter, stages={}, replays_old_cache=True)
    try:
        await run_stages(replay, _skip_stage_image)
    except ShoalError:
        return None  # a step has changed, or has an error that the build will report
    if not _has_same_content(build, replay.stages[build.plan.target.number].result(), image):
        return None

    for event in events:
        if not isinstance(event, BuildPlanned):
            progress(event)
    return image


def _find_image_without_keys(build: RunningBuild) -> StoredImage | None:
    request = build.request
    if not request.collectible or not request.tags or request.no_cache or request.no_cache_filter:
        return None
    try:
        image = build.components.images.find(request.tags[0])
    except NotFound:
        return None
    return None if any(entry.step_key for entry in image.config.history) else image


async def _skip_stage_image(_stage: BuildStage) -> None:
    pass


def _has_same_content(build: RunningBuild, result: BuildStageResult, image: StoredImage) -> bool:
    snapshots = [build.components.snapshots[id] for id in result.stack.snapshots]
    chains = [*result.stack.base, *(snapshot.chain for snapshot in snapshots if not snapshot.is_empty)]
    return (
        bool(snapshots)  # without them, a build reproduces the image anyway
        and chains == list(image.chains)
        and image_config_fields(result.image.config) == image_config_fields(image.config.config)
        and result.image.architecture == image.config.architecture
        and result.image.variant == image.config.variant
        and result.image.author == image.config.author
    )
