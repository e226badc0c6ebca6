"""Endpoints that record which checkout built an image ahead of its deploy. cli/stack/build/records.py uses them."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.response_values import timestamp_json
from common.auth import caller
from common.auth.caller import DEPLOY
from common.compose.names import is_stack_repository
from common.errors import Forbidden, InvalidArgument, NotFound
from common.model import RegistryManifest, RegistryTag
from common.model.registry import (
    MAX_BASE_NAME_LENGTH,
    MAX_BASES_PER_BUILD,
    MAX_BUILD_FIELD_LENGTH,
    MAX_BUILDS_PER_IMAGE,
    BaseImage,
    BuildBases,
    ImageBuild,
    repository_object_id,
    tag_id,
)
from common.responses.builds import ImageBuildJson, ImageBuildsJson
from common.text.image_reference import ImageReference, parse_reference
from manager.api.base import Endpoints
from manager.registry.lost_content import find_claimed_manifest, is_manifest_lost
from manager.stacks.services.base_images import with_build_bases
from manager.state.scoped_view import view_for_caller
from manager.store.base import Change, PutObject, StoreView
from manager.validation.confinement import check_stack_access

PATH = "/shoal/v1/cluster/stacks/{name}/images"


class ImageBuildsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.list_builds), web.post(PATH, self.record_build)]

    async def list_builds(self, request: web.Request) -> web.Response:
        """Return the builds of the tag `image`, newest first. `Published` means that a user has pushed the tag's current image."""
        stack = request.match_info["name"]
        check_stack_access(stack, caller.current_caller())
        image = parse_reference(request.query.get("image", ""))
        await self._context.store.barrier()
        view = self._context.view

        stored = view.find(RegistryManifest, "repository", image.path)
        manifests = [each for each in stored if not is_manifest_lost(view, each)]
        builds = [(build, each.digest) for each in manifests for build in each.builds if build.tag == image.tag]
        builds.sort(key=lambda entry: entry[0].at, reverse=True)
        deployed = [
            (build, each.digest) for each in manifests for build in each.deployed_builds if build.tag == image.tag
        ]

        tag = view.get(RegistryTag, tag_id(image.path, image.tag))
        latest = tag.digest if tag and find_claimed_manifest(view, image.path, tag.digest) else ""
        response: ImageBuildsJson = {
            "Latest": latest,
            "Published": any(each.digest == latest and each.collection is None for each in manifests),
            "Builds": [_build_json(build, digest, stack) for build, digest in builds],
            "DeployedBuilds": [_build_json(build, digest, stack) for build, digest in deployed],
        }
        return http.json_response(response)

    async def record_build(self, request: web.Request) -> web.Response:
        """Record a build of `image`, which has a tag and a digest. With `bases`, record its base images instead."""
        if http.query_bool(request, "bases"):
            return await self._record_bases(request)
        stack = request.match_info["name"]
        check_stack_access(stack, caller.current_caller())
        image = parse_reference(request.query.get("image", ""))
        body = await http.read_json(request, ImageBuild)
        if max(len(body.checkout), len(body.inputs), len(body.files), len(body.commit)) > MAX_BUILD_FIELD_LENGTH:
            raise InvalidArgument(
                f"Checkout, Inputs, Files and Commit must not exceed {MAX_BUILD_FIELD_LENGTH} characters"
            )

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            manifest = _get_manifest(view, image)
            builds = [*manifest.builds, replace(body, tag=image.tag, at=view.now, stack=stack)]
            return [PutObject(replace(manifest, builds=builds[-MAX_BUILDS_PER_IMAGE:]))], None

        await self._context.store.barrier()
        await self._context.transact(build)
        return http.empty_response()

    async def _record_bases(self, request: web.Request) -> web.Response:
        stack = request.match_info["name"]
        check_stack_access(stack, caller.current_caller())
        image = parse_reference(request.query.get("image", ""))
        is_confined = caller.current_caller().role == DEPLOY
        if is_confined and not is_stack_repository(image.path, stack):
            raise Forbidden(f"role {DEPLOY} is not allowed to record builds outside the repositories of stack {stack}")
        body = await http.read_json(request, BuildBases)
        if len(body.images) > MAX_BASES_PER_BUILD:
            raise InvalidArgument(f"a service's build must not use more than {MAX_BASES_PER_BUILD} base images")
        bases = [_check_base(base) for base in body.images]

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            record = BuildBases(images=bases, stack=stack, tag=image.tag, at=view.now, is_confined=is_confined)
            return [PutObject(with_build_bases(_get_manifest(view, image), record))], None

        await self._context.store.barrier()
        await self._context.transact(build)
        return http.empty_response()


def _get_manifest(view: StoreView, image: ImageReference) -> RegistryManifest:
    visible = view_for_caller(view, caller.current_caller())
    manifest = visible.get(RegistryManifest, repository_object_id(image.path, image.digest))
    if manifest is None:
        raise NotFound(f"image {image} is not in the cluster's registry: build it again")
    return manifest


def _check_base(base: BaseImage) -> BaseImage:
    if max(len(base.name), len(base.image_id), len(base.digest), len(base.top_layer)) > MAX_BASE_NAME_LENGTH:
        raise InvalidArgument(f"Name, ImageID, Digest and TopLayer must not exceed {MAX_BASE_NAME_LENGTH} characters")
    if base.created_at.tzinfo is None:
        raise InvalidArgument(f"CreatedAt of base image {base.name!r} needs a time zone")
    name = parse_reference(base.name).name
    for digest in filter(None, (base.image_id, base.digest)):
        parse_reference(f"{name}@{digest}")
    return base


def _build_json(build: ImageBuild, digest: str, stack: str) -> ImageBuildJson:
    """Omit the name of the build's stack, which a deploy user is not allowed to see."""
    return {
        "Digest": digest,
        "Checkout": build.checkout,
        "Inputs": build.inputs,
        "At": timestamp_json(build.at),
        "Commit": build.commit,
        "Files": build.files,
        "IsOfOtherStack": build.stack not in ("", stack),
    }
