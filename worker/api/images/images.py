"""Serves the /images endpoints. Those that contact a registry are in worker/api/images/registries.py."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import aclosing, suppress

import msgspec
from aiohttp import web

from common.api import http
from common.api.filters import QueryFilters
from common.development import PRUNE_BY_DIGEST_PATH
from common.errors import InvalidArgument, Unavailable
from common.masking import mask_credentials
from common.model.container import ContainerConfig
from common.net.url_fetch import fetch_url
from common.protocol.references import ImageNeed
from common.text.image_reference import ImageReference, parse_reference
from worker.api.access.deploy_images import DeployRoleImageAccess
from worker.api.images.registries import (
    check_platform,
    json_line,
    pull_image,
    requested_platforms,
    stream_with_json_error,
)
from worker.api.transport.uploads import stream_request_body
from worker.builder.changes import apply_dockerfile_changes
from worker.engine.containers import ContainerManager
from worker.host.events import EventBus
from worker.images.catalog import StoredImage
from worker.images.cluster_references import ClusterImageReferences, NeededImage
from worker.images.config import ImageConfig
from worker.images.distribution.distribution import RegistryOperations
from worker.images.distribution.platforms import matches_any_platform, parse_platform
from worker.images.distribution.progress import progress_message
from worker.images.load_archive import ImageLoadProgress, LoadedImage
from worker.images.save_archive import ImageSaveSelection, save_images
from worker.images.store import LocalImageStore
from worker.images.views import LIST_FILTERS, PRUNE_FILTERS

_CHUNK_SIZE = 1 << 18


def routes(
    events: EventBus,
    images: LocalImageStore,
    distribution: RegistryOperations,
    containers: ContainerManager,
    cluster_references: ClusterImageReferences,
    access: DeployRoleImageAccess,
) -> list[web.RouteDef]:
    handlers = _ImageEndpoints(events, images, containers, cluster_references, access)
    transfer = _TransferEndpoints(images, distribution)
    return [
        web.get("/images/json", handlers.list),
        web.get("/images/get", transfer.save_many),
        web.post("/images/load", transfer.load),
        web.post("/images/create", transfer.create),
        web.post("/images/prune", handlers.prune),
        web.post(PRUNE_BY_DIGEST_PATH, handlers.prune_by_digest),
        web.get("/images/{name:.+}/json", handlers.inspect),
        web.get("/images/{name:.+}/history", handlers.history),
        web.get("/images/{name:.+}/attestations", handlers.attestations),
        web.get("/images/{name:.+}/get", transfer.save_one),
        web.post("/images/{name:.+}/tag", handlers.tag),
        web.delete("/images/{name:.+}", handlers.remove),
    ]


class _PruneByDigestRequest(msgspec.Struct, frozen=True, rename="pascal"):
    digests: list[str]


class _ImageEndpoints:
    def __init__(
        self,
        events: EventBus,
        images: LocalImageStore,
        containers: ContainerManager,
        cluster_references: ClusterImageReferences,
        access: DeployRoleImageAccess,
    ) -> None:
        self._access = access
        self._cluster_references = cluster_references
        self._events = events
        self._containers = containers
        self._images = images

    async def list(self, request: web.Request) -> web.Response:
        filters = QueryFilters.parse(request.query.get("filters"), LIST_FILTERS)
        with_manifests = http.query_bool(request, "manifests")
        if http.query_bool(request, "identity") and not with_manifests:
            raise InvalidArgument("conflicting options: identity requires manifests=1")
        shared = http.query_bool(request, "shared-size")
        rows = self._images.views.list_images(
            filters,
            include_intermediate=http.query_bool(request, "all"),
            shared_size=shared,
            with_manifests=with_manifests,
        )
        return http.json_response(rows)

    async def inspect(self, request: web.Request) -> web.Response:
        stored, with_manifests = self._find_image(request), http.query_bool(request, "manifests")
        if with_manifests and request.query.get("platform"):
            raise InvalidArgument("conflicting options: manifests and platform options cannot both be set")
        views = self._images.views
        return http.json_response(views.inspect(stored) | (views.manifest_fields(stored) if with_manifests else {}))

    def _find_image(self, request: web.Request, param: str = "platform") -> StoredImage:
        """Return the requested image. Raises NotFound if it is missing or does not match the requested platform."""
        stored = self._images.find(request.match_info["name"])
        check_platform(request.match_info["name"], stored, requested_platforms(request, param))
        return stored

    async def attestations(self, request: web.Request) -> web.Response:
        """Return an empty list, because the store does not keep attestations."""
        self._find_image(request)
        return http.json_response([])

    async def history(self, request: web.Request) -> web.Response:
        return http.json_response(self._images.views.history(self._find_image(request)))

    async def tag(self, request: web.Request) -> web.Response:
        await self._access.check_image_name(request.match_info["name"])
        stored = self._images.find(request.match_info["name"])
        reference = _parse_new_reference(request.query.get("repo", ""), request.query.get("tag", ""))
        if reference is None:
            raise InvalidArgument("missing required parameter 'repo'")
        await self._access.check_image_name(str(reference))
        await self._access.check_new_name(request.match_info["name"], str(reference))
        self._images.tag(stored, reference, collectible=http.query_bool(request, "collectible"))
        return http.empty_response(201)

    async def remove(self, request: web.Request) -> web.Response:
        if request.query.get("platforms"):
            self._find_image(request, "platforms")
        outcome = await self._images.removal.remove(
            request.match_info["name"],
            force=http.query_bool(request, "force"),
            prune=not http.query_bool(request, "noprune"),
        )
        return http.json_response(outcome.items)

    async def prune(self, request: web.Request) -> web.Response:
        """Remove dangling images, or with dangling=false, all images that no container uses and no service needs."""
        filters = QueryFilters.parse(request.query.get("filters"), PRUNE_FILTERS)
        prune_all = filters.bool_value("dangling", True) is False
        selector = QueryFilters({name: filters.values(name) for name in ("label", "label!", "until")})
        candidates = [
            stored
            for stored in self._images.views.select(selector)
            if prune_all or not self._images.components.catalog.references(stored.id)
        ]
        needed = await self._find_needed(candidates)
        catalog = self._images.components.catalog
        needed_references = (name for id in needed for name in catalog.references(id) if str(name) in needed[id].names)
        used = {*self._references_in_use(), *needed_references}
        kept = {id for id, need in needed.items() if need.reason is not ImageNeed.RESTORABLE}
        outcome = await self._images.removal.prune(iter(candidates), used, kept)
        self._events.publish("image", "prune", "", {"reclaimed": str(outcome.space)})

        report: dict[str, object] = {"ImagesDeleted": outcome.items or None, "SpaceReclaimed": outcome.space}
        if explanations := self._explain_kept_images(needed):
            report["ImagesKept"] = explanations
        return http.json_response(report)

    async def prune_by_digest(self, request: web.Request) -> web.Response:
        """Remove the images with these manifest digests, even if a rollback needs them. The user's own and services' images stay.

        `POST /shoal/v1/images/prune`: Deletes this node's unpacked copies of the old builds with these `Digests`.
        """
        digests = set((await http.read_json(request, _PruneByDigestRequest)).digests)
        catalog = self._images.components.catalog
        candidates = []
        for stored in catalog:
            own_digests = {reference.digest for reference in catalog.references(stored.id) if reference.digest}
            if stored.record.collection and own_digests and own_digests <= digests:
                candidates.append(stored)

        needed = await self._cluster_references.fetch_needs(candidates, ignore_pinned_tags=True)
        kept = {id for id, need in needed.items() if need.reason is ImageNeed.SERVICE}
        outcome = await self._images.removal.prune(iter(candidates), needed=kept)
        self._events.publish("image", "prune", "", {"reclaimed": str(outcome.space)})
        return http.json_response({"ImagesDeleted": outcome.items or None, "SpaceReclaimed": outcome.space})

    def _explain_kept_images(self, needed: Mapping[str, NeededImage]) -> Sequence[dict[str, str]]:
        """Return why each of the cluster's images has survived a prune, unless a running container makes that obvious."""
        components = self._images.components
        containers = self._images.containers_by_image()
        explanations = []
        for id, need in needed.items():
            users = containers.get(id, ())
            if id not in components.catalog or any(map(components.roots.is_running, users)):
                continue
            if need.reason is not ImageNeed.RESTORABLE:
                explanations.append({"ID": id, "Reason": need.reason.value})
            else:
                explanations.append({"ID": id, "Reason": "stopped-container" if users else "child-image"})
        return explanations

    async def _find_needed(self, images: Sequence[StoredImage]) -> dict[str, NeededImage]:
        """Return the images that a service or a rollback needs, by ID.

        A prune must free a full disk even if no manager responds. It then keeps the tagged images that cannot be pulled again.
        """
        catalog = self._images.components.catalog
        references = {stored.id: catalog.references(stored.id) for stored in images}
        try:
            return await self._cluster_references.fetch_needs(images)
        except Unavailable:
            return {
                id: NeededImage(ImageNeed.UNKNOWN, frozenset(map(str, names)))
                for id, names in references.items()
                if names and not any(name.digest for name in names)
            }

    def _references_in_use(self) -> Iterator[ImageReference]:
        """Yield the image references that existing containers were created from."""
        for container in self._containers.list():
            with suppress(InvalidArgument):
                yield parse_reference(container.record.image).with_default_tag()


class _TransferEndpoints:
    def __init__(self, images: LocalImageStore, distribution: RegistryOperations) -> None:
        self._distribution = distribution
        self._images = images

    async def load(self, request: web.Request) -> web.StreamResponse:
        """Load an archive and respond with JSON lines, including one for any error.

        As in Docker, the response is sent only after loading, because some clients read just the headers and then use the images.
        """
        platforms = requested_platforms(request)
        lines = self._load(
            stream_request_body(request),
            lambda image: not platforms or matches_any_platform(image, platforms),
            http.query_bool(request, "quiet"),
        )
        async with aclosing(lines):
            messages = [text async for text in stream_with_json_error(b"", lines)]
        # docker-py requires chunked encoding
        response = web.StreamResponse(headers={"Content-Type": "application/json"})
        await response.prepare(request)
        await response.write_eof(b"".join(messages))
        return response

    async def _load(
        self, body: AsyncIterator[bytes], accept: Callable[[ImageConfig], bool], quiet: bool
    ) -> AsyncGenerator[bytes, None]:
        async with aclosing(self._images.load_archive(body, accept)) as steps:
            async for step in steps:
                if isinstance(step, LoadedImage):
                    for text in [f": {name.familiar_reference}" for name in step.names] or [f" ID: {step.id}"]:
                        yield json_line(stream=f"Loaded image{text}\n")
                elif not quiet:
                    yield _load_progress_line(step)

    async def create(self, request: web.Request) -> web.StreamResponse:
        source = request.query.get("fromSrc", "")
        if request.query.get("fromImage"):
            return await pull_image(self._distribution, request)
        if not source:
            raise InvalidArgument("missing required parameter: specify 'fromImage' or 'fromSrc'")
        reference = _parse_new_reference(request.query.get("repo", ""), request.query.get("tag", ""))
        body = stream_request_body(request) if source == "-" else _download(source)
        message = request.query.get("message") or f"Imported from {mask_credentials(source)}"
        config = apply_dockerfile_changes(ContainerConfig(), request.query.getall("changes", []))
        image = await self._images.import_tar(
            body, reference=reference, config=config, message=message, platform=_import_platform(request)
        )
        return web.Response(body=json_line(status=image.id), content_type="application/json")

    async def save_one(self, request: web.Request) -> web.StreamResponse:
        return await self._save(request, [request.match_info["name"]])

    async def save_many(self, request: web.Request) -> web.StreamResponse:
        names = [name for text in request.query.getall("names", []) for name in text.split(",") if name]
        if not names:
            raise InvalidArgument("missing required parameter 'names'")
        return await self._save(request, names)

    async def _save(self, request: web.Request, names: Sequence[str]) -> web.StreamResponse:
        selection, platforms = ImageSaveSelection(), requested_platforms(request)
        for name in names:
            self._select(selection, name)
        for stored in selection.images.values():
            check_platform(", ".join(names), stored, platforms)
        for image in selection.images:
            self._images.publish_event("save", image, image)
        async with aclosing(save_images(self._images.components, selection)) as chunks:
            return await http.stream_archive(request, chunks)

    def _select(self, selection: ImageSaveSelection, text: str) -> None:
        """Select images. An id or digest adds an untagged image, NAME:TAG adds that tag, and a bare repository adds all its tags."""
        catalog = self._images.components.catalog
        if tags := catalog.repository_tags(text):
            for tag in tags:
                selection.add(self._images.find(str(tag)), [tag])
            return
        stored = self._images.find(text)
        nameless = "@" in text or catalog.is_referenced_by_id(text, stored.id)
        selection.add(stored, [] if nameless else [parse_reference(text)])


def _parse_new_reference(repository: str, tag: str) -> ImageReference | None:
    """Parse a new image name, or return None if none was given. Raises InvalidArgument if it is invalid or a digest."""
    if not repository:
        return None
    reference = parse_reference(repository)
    if reference.digest:
        raise InvalidArgument(f"refusing to create a tag with a digest reference: {repository!r}")
    if reference.familiar_name == "sha256":
        raise InvalidArgument("refusing to create an ambiguous tag using digest algorithm as name")
    return parse_reference(f"{reference.name}:{tag}") if tag else reference.with_default_tag()


def _import_platform(request: web.Request) -> tuple[str, str, str] | None:
    if not (text := request.query.get("platform")):
        return None
    platform = parse_platform(text)
    return platform.os, platform.architecture, platform.variant


async def _download(url: str) -> AsyncIterator[bytes]:
    """Stream the body at a URL, which defaults to the http scheme. Raises InvalidArgument and NotFound."""
    if "://" not in url:
        url = f"http://{url}"
    if not url.startswith(("http://", "https://")):
        raise InvalidArgument(
            f"cannot import from {url!r}: specify an http or https URL, or '-' to send the archive as the request body"
        )
    async with fetch_url(url, f"failed to fetch {url}") as response:
        async for chunk in response.content.iter_chunked(_CHUNK_SIZE):
            yield chunk


def _load_progress_line(step: ImageLoadProgress) -> bytes:
    return json_line(
        **progress_message("Loading layer", step.diff_id.removeprefix("sha256:")[:12], step.bytes_done, step.total)
    )
