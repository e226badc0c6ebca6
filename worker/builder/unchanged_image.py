"""Keeps a service's image from 0.6.0 while its build is unchanged, so that the first deploy after an upgrade restarts nothing.

`shoal up` skips most unchanged builds itself, but not one that adds a URL, for example. The cache entries of 0.6.0 may be wrong, so
they never become part of a new image. They only show that every step still has the inputs from which the existing image was built.
"""

from __future__ import annotations

from dataclasses import replace

from common.errors import NotFound, ShoalError
from common.text.image_reference import parse_reference
from worker.builder.base import BuildEvent, BuildPlanned, BuildProgressCallback
from worker.builder.build_state import BuildStageResult, RunningBuild
from worker.builder.builtin_args import parse_source_date_epoch
from worker.builder.plan import BuildStage
from worker.builder.reporter import BuildReporter
from worker.builder.stage import run_stages
from worker.images.catalog import StoredImage
from worker.images.config import image_config_fields


async def find_unchanged_image(build: RunningBuild, progress: BuildProgressCallback) -> StoredImage | None:
    """Return the service's latest image, if 0.6.0 built it from the same inputs. Executes no step."""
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
    result = replay.stages[build.plan.target.number].result()
    if not _has_same_content(build, result, image) or not _was_created_from(build, result, image):
        return None

    for event in events:
        if not isinstance(event, BuildPlanned):
            progress(event)
    return image


def _find_image_without_keys(build: RunningBuild) -> StoredImage | None:
    request = build.request
    if not request.is_for_service or not request.tags or request.no_cache or request.no_cache_filter:
        return None

    # `shoal up` passes the registry's latest build. This node's tag is outdated if another manager has rebuilt the image.
    repository = parse_reference(request.tags[0]).name
    latest = next((name for name in request.cache_from if name.startswith(f"{repository}@")), request.tags[0])
    try:
        image = build.components.images.find(latest)
    except NotFound:
        return None
    return None if any(entry.step_key for entry in image.config.history) else image


async def _skip_stage_image(_stage: BuildStage) -> None:
    pass


def _was_created_from(build: RunningBuild, result: BuildStageResult, image: StoredImage) -> bool:
    """Return whether the image's creation record follows these steps. 0.6.0 could store the same layers for other inputs too."""
    max_time = parse_source_date_epoch(build.request.args)
    times = [record.created_at for record in build.components.snapshots if record.parent == result.identity]
    return any(min(time, max_time or time) == image.config.created for time in times)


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
