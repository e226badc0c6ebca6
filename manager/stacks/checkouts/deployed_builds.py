"""Records which stack's deploy has built an image, because several stacks can push to one tag (cli/stack/build/records.py).

The record is part of the manifest, so it outlasts the stack.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model import Deployment, RegistryManifest
from common.model.registry import MAX_BUILD_FIELD_LENGTH, MAX_BUILDS_PER_IMAGE, ImageBuild, repository_object_id
from common.text.image_reference import parse_reference
from manager.store.base import Change, PutObject, StoreView


def record_deployed_builds(view: StoreView, stack: str, deployment: Deployment) -> list[Change]:
    """Return no change for the builds that are already recorded."""
    updated: dict[str, RegistryManifest] = {}
    for id, build in _list_builds(stack, deployment):
        manifest = updated.get(id) or view.get(RegistryManifest, id)
        if manifest and manifest.collection and not _is_recorded(manifest, build):
            builds = [*manifest.deployed_builds, build]
            updated[id] = replace(manifest, deployed_builds=builds[-MAX_BUILDS_PER_IMAGE:])
    return [*map(PutObject, updated.values())]


def _is_recorded(manifest: RegistryManifest, build: ImageBuild) -> bool:
    """A deploy that keeps an image sends no `files`."""
    return any(build in (each, replace(each, files="")) for each in manifest.deployed_builds)


def _list_builds(stack: str, deployment: Deployment) -> Iterator[tuple[str, ImageBuild]]:
    """Yield the manifest's ID and the record for each service that has build inputs."""
    for key, service in deployment.project.get("services", {}).items():
        inputs = deployment.build_inputs.get(key, "")
        files = deployment.build_files.get(key, "")
        if key in deployment.images and inputs and max(len(inputs), len(files)) <= MAX_BUILD_FIELD_LENGTH:
            with suppress(InvalidArgument):  # the planner reports an invalid name
                image = parse_reference(str(service.get("image")))
                id = repository_object_id(image.path, deployment.images[key].digest)
                yield id, ImageBuild(inputs=inputs, files=files, tag=image.tag, stack=stack)
