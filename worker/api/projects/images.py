"""Resolves a stack's image tags to digests. The daemon queries the registries, so this works for every client.

In a compose project, a new image that no registry and no node has fails the deploy, while a deployed image never depends on its
registry. `stack deploy` keeps Swarm's behavior, in which only the tasks fail.

An image that is not pinned is identified only by its tag, so this module also finds the tasks that run an earlier image of the tag.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple, TypeVar

from msgspec.structs import replace

from common.api.parse import convert_json_object
from common.auth.caller import current_caller
from common.compose.extensions import PULL_POLICY_BY_NAME
from common.compose.images import (
    LOCAL_PULL_POLICIES,
    UNBUILT_DIGEST,
    mounted_image_names,
    pinned_image_from_distribution,
)
from common.compose.names import is_compose_mode
from common.compose.service_names import cluster_service_name
from common.compose.volume_options import requests_replicas
from common.errors import Forbidden, InvalidArgument, NotFound, ShoalError, Unavailable
from common.model import Deployment, PinnedImage
from common.net.registry_address import LOOPBACK_REGISTRY
from common.text.image_reference import ImageReference, parse_reference
from worker.api.projects.cluster_images import ClusterImageLookup, DeployedImage
from worker.engine.container.container import SERVICE_NAME_LABEL, TASK_LABEL, Container
from worker.host.locks import KeyedLocks
from worker.host.registry_errors import PullDenied, explain_pull_error
from worker.images.distribution.confined import is_caller_confined
from worker.images.distribution.credentials import (
    ANONYMOUS,
    AUTH_HEADER,
    CONFIG_HEADER,
    RegistryCredentials,
    credentials_from_headers,
    encode_auth_header,
    try_credentials,
)
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore

_MAX_CONCURRENT_QUERIES = 8
_VOLUME_QUERY_TIMEOUT = 5.0  # seconds; the result is only used for advice

T = TypeVar("T")


async def pin_deployment_images(
    distribution: RegistryOperations,
    deployment: Deployment,
    headers: Mapping[str, str],
    cluster: Mapping[str, str],
    lookup: ClusterImageLookup | None = None,
) -> Deployment:
    """Add image digests, platforms and registry credentials for the services that lack them.

    `headers` carries the client's credentials, in the same format as for builds. `cluster` maps each registry to an auth header with
    the cluster's stored credentials; these are never copied into services. If a query fails, the digest is omitted and the managers
    keep the previous digest. Without `lookup`, the images are not compared with those in the cluster.
    """
    resolver = _ImageResolver(distribution, headers.get(CONFIG_HEADER, ""), cluster)
    selected = set(deployment.only)
    requests = []
    for key, service in deployment.project.get("services", {}).items():
        if not selected or key in selected:
            with suppress(InvalidArgument):  # the managers report invalid references
                image = resolver.parse_image(str(service.get("image") or ""), deployment.credentials.get(key, ""))
                requests.append(_ServiceRequest(key, service, image, deployment.images.get(key)))

    pins = await asyncio.gather(*(resolver.resolve(request, lookup) for request in requests))
    resolved = {request.key: pin for request, pin in zip(requests, pins, strict=True) if pin}
    pull_times = {
        request.key: lookup.find_pull_time(request.image.reference, pin.digest)
        for request, pin in zip(requests, pins, strict=True)
        if lookup and pin and pin.digest and request.given is None
    }
    client_auth = {
        request.key: encode_auth_header(request.image.credentials)
        for request in requests
        if request.image.credentials != ANONYMOUS
    }
    own_tags = await _find_own_tags(resolver, requests, resolved, lookup) if lookup else []
    image_volumes = await _find_image_volumes(resolver, deployment, requests, resolved, lookup) if lookup else {}
    return replace(
        deployment,
        image_volumes=image_volumes,
        images=deployment.images | resolved,
        resolved_tags=pull_times,
        own_tags=sorted({*deployment.own_tags, *own_tags}),
        credentials=client_auth | deployment.credentials,
        notes=[*deployment.notes, *sorted(resolver.notes)],
    )


async def _find_own_tags(
    resolver: _ImageResolver,
    requests: Iterable[_ServiceRequest],
    pins: Mapping[str, PinnedImage],
    lookup: ClusterImageLookup,
) -> list[str]:
    """Return the services that would get another image under a private tag. An unchanged one needs no further query."""
    keys = []

    async def inspect(request: _ServiceRequest) -> None:
        digest = pins.get(request.key, PinnedImage()).digest
        if not digest or request.given is not None or not is_compose_mode(request.service):
            return
        deployed = await lookup.find_deployed_image(request.key)
        if deployed and deployed.reference == request.image.reference._replace(digest=digest):
            return
        if await resolver.is_private(request.image):
            keys.append(request.key)

    await asyncio.gather(*map(inspect, requests))
    return keys


async def _find_image_volumes(
    resolver: _ImageResolver,
    deployment: Deployment,
    requests: Iterable[_ServiceRequest],
    pins: Mapping[str, PinnedImage],
    lookup: ClusterImageLookup,
) -> dict[str, list[str]]:
    """Return the known VOLUME paths by service.

    A download counts toward pull limits, so only a stack that can fail over causes one, or an update, which may detach data.
    """
    is_replicated = any(map(requests_replicas, deployment.project.get("volumes", {}).values()))
    volumes: dict[str, list[str]] = {}

    async def inspect(request: _ServiceRequest) -> None:
        pin = pins.get(request.key, PinnedImage())
        if pin.error or pin.digest == UNBUILT_DIGEST or not is_compose_mode(request.service):
            return
        image = request.image.at_digest(pin.digest) if pin.digest else request.image
        with suppress(ShoalError, TimeoutError):
            is_update = await lookup.find_deployed_image(request.key) is not None
            if (paths := lookup.find_local_volumes(image.reference)) is not None:
                volumes[request.key] = paths
            elif (is_replicated or is_update) and await _will_pull_new_image(request, pin, lookup):
                volumes[request.key] = await resolver.fetch_volumes(image)

    await asyncio.gather(*map(inspect, requests))
    return volumes


async def _will_pull_new_image(request: _ServiceRequest, pin: PinnedImage, lookup: ClusterImageLookup) -> bool:
    deployed = await lookup.find_deployed_image(request.key)
    if deployed and deployed.has_name(request.image.reference) and pin.digest in ("", deployed.reference.digest):
        return False
    if pin.digest:
        return True
    return request.given is None and not await lookup.may_any_node_have(request.image.name)


class _Image(NamedTuple):
    """Holds an image as the compose file names it, with the client's credentials for its registry."""

    name: str
    reference: ImageReference
    credentials: RegistryCredentials

    def at_digest(self, digest: str) -> _Image:
        return self._replace(reference=self.reference._replace(tag="", digest=digest))


class _ServiceRequest(NamedTuple):
    """Holds one service of a deployment. `given` is the pin that the client sent, as it does for an image that it built."""

    key: str
    service: Mapping[str, Any]
    image: _Image
    given: PinnedImage | None


class _ImageResolver:
    """Resolves the images of one deployment. Services with the same image share their registry queries."""

    def __init__(self, distribution: RegistryOperations, client_config: str, cluster: Mapping[str, str]) -> None:
        self.notes: list[str] = []
        self._distribution = distribution
        self._client_config = client_config
        self._cluster = cluster
        self._semaphore = asyncio.Semaphore(_MAX_CONCURRENT_QUERIES)
        self._locks = KeyedLocks()
        self._results: dict[tuple[object, ImageReference, RegistryCredentials], Any] = {}

    def parse_image(self, name: str, auth_header: str = "") -> _Image:
        """Raises InvalidArgument."""
        reference = parse_reference(name).with_default_tag()
        headers = {AUTH_HEADER: auth_header, CONFIG_HEADER: self._client_config}
        return _Image(name, reference, credentials_from_headers(headers, reference.domain))

    async def resolve(self, request: _ServiceRequest, lookup: ClusterImageLookup | None) -> PinnedImage | None:
        """Return the service's pin, or None if it has none."""
        if forbidden := await self._explain_if_forbidden(request.image):
            return forbidden
        if lookup is None or not is_compose_mode(request.service):
            return await self._resolve_like_swarm(request)

        pin: PinnedImage | None
        if request.given is not None:
            pin = await self._add_platforms(request.image, request.given, lookup)
        else:
            pin = await self._resolve_image(request, lookup)
        return await self._find_missing_mounted_image(request, lookup) or pin

    async def fetch_volumes(self, image: _Image) -> list[str]:
        """Return the image's VOLUME paths from its registry. Raises ShoalError, TimeoutError."""
        async with asyncio.timeout(_VOLUME_QUERY_TIMEOUT):
            return await self._query(self._distribution.list_volumes, image)

    async def is_private(self, image: _Image) -> bool:
        """Return whether an existing image is in the cluster's registry or refuses anonymous pulls. If in doubt, it is not."""
        if self._distribution.is_cluster_registry(image.reference.domain):
            return True
        try:
            return await self._query(self._needs_credentials, image)
        except ShoalError as error:
            self.notes.append(
                f"cannot check whether {image.name} is private, so services with data do not follow its tag: {error}"
            )
            return False

    async def _needs_credentials(self, reference: ImageReference, credentials: RegistryCredentials) -> bool:
        if credentials == ANONYMOUS:
            return False
        try:
            await self._distribution.resolve_digest(reference, ANONYMOUS)
        except NotFound:  # includes a denial, which some registries report as a missing image
            return True
        return False

    async def _resolve_like_swarm(self, request: _ServiceRequest) -> PinnedImage | None:
        """Pin the tag if its registry has it. A missing image is left for the tasks to report."""
        if request.given is None and _needs_pin(request):
            with suppress(ShoalError):
                return await self._pin(request.image)
        return None

    async def _resolve_image(self, request: _ServiceRequest, lookup: ClusterImageLookup) -> PinnedImage | None:
        image = request.image
        deployed = await lookup.find_deployed_image(request.key)
        if deployed is not None and deployed.has_name(image.reference):
            return await self._refresh_pin(request, deployed, lookup) if _needs_pin(request) else None

        if not _needs_pin(request):
            return await self._explain_if_missing(image, _pull_policy(request.service), lookup)
        try:
            return await self._pin(image)
        except ShoalError as error:
            if await lookup.may_any_node_have(image.name):
                return None
            return _describe_missing_image(image, error)

    async def _explain_if_forbidden(self, image: _Image) -> PinnedImage | None:
        """Refuse a confined commit whose registry needs the admin role, even if the nodes have the image: they could not update it."""
        domain = image.reference.domain
        if not current_caller().is_repository or not LOOPBACK_REGISTRY.match(domain):
            return None
        if self._distribution.is_cluster_registry(domain):
            return None
        try:
            await self._query(self._resolve_deployed_tag, image)
        except ShoalError as error:
            if isinstance(error, Forbidden):
                return PinnedImage(
                    error=f"is not allowed to use image {image.name}: {error.message}", is_forbidden=True
                )
        return None

    async def _refresh_pin(
        self, request: _ServiceRequest, deployed: DeployedImage, lookup: ClusterImageLookup
    ) -> PinnedImage | None:
        """Resolve the tag of a service that already has it. A failure leaves the service as it is."""
        image = request.image
        current = PinnedImage(digest=deployed.reference.digest, platforms=deployed.platforms)
        try:
            digest = await self._query(self._resolve_deployed_tag, image)
            if current.digest and await self._is_same_image(image, digest, deployed, lookup):
                return current
            return await self._pin(image)
        except ShoalError as error:
            if current.digest:
                reason = explain_pull_error(error, image.reference)
                self.notes.append(f"service {request.key} keeps its image: cannot check {image.name}: {reason}")
            return None

    async def _resolve_deployed_tag(self, reference: ImageReference, credentials: RegistryCredentials) -> str:
        return await self._distribution.resolve_digest(reference, credentials, is_optional=True)

    async def _is_same_image(
        self, image: _Image, digest: str, deployed: DeployedImage, lookup: ClusterImageLookup
    ) -> bool:
        """Return whether the service's tasks would run the same image under `digest`.

        The digest of an index also changes when only the image of another platform was rebuilt.
        """
        if digest == deployed.reference.digest:
            return True
        describe = self._distribution.describe_manifests
        new = await self._query(describe, image.at_digest(digest))
        if len(new.platforms) < 2:
            return False
        try:
            old = await self._query(describe, image.at_digest(deployed.reference.digest))
        except NotFound:
            return False  # the registry has deleted it, so other nodes could not pull it
        return new.has_same_images(old, await lookup.find_task_platforms(deployed.service_id))

    async def _add_platforms(self, image: _Image, pin: PinnedImage, lookup: ClusterImageLookup) -> PinnedImage:
        """Complete the pin of a built image, so that its tasks are placed only on nodes that can run it."""
        if pin.platforms or pin.digest in ("", UNBUILT_DIGEST):
            return pin
        built = image.at_digest(pin.digest)
        if platform := lookup.find_local_platform(built.reference):
            offered = [{"os": platform.os, "architecture": platform.architecture}]
            return _convert_pin({"Descriptor": {"digest": pin.digest}, "Platforms": offered})
        with suppress(ShoalError):
            return await self._pin(built)
        return pin

    async def _find_missing_mounted_image(
        self, request: _ServiceRequest, lookup: ClusterImageLookup
    ) -> PinnedImage | None:
        """Return the error for a newly mounted tag that exists nowhere. A plan may precede the push to the cluster's registry."""
        for name in mounted_image_names(request.service):
            with suppress(InvalidArgument):  # the managers report invalid references
                image = self.parse_image(name)
                if image.reference.digest or self._distribution.is_cluster_registry(image.reference.domain):
                    continue
                deployed = await lookup.find_deployed_image(request.key)
                if deployed is not None and name in deployed.mounted_images:
                    continue
                if missing := await self._explain_if_missing(image, _pull_policy(request.service), lookup):
                    return PinnedImage(error=f"mounted {missing.error}", is_denied=missing.is_denied)
        return None

    async def _explain_if_missing(self, image: _Image, policy: str, lookup: ClusterImageLookup) -> PinnedImage | None:
        """Return why no task could get the image, or None if one could."""
        if await lookup.may_any_node_have(image.name):
            return None
        if policy == "never":
            return PinnedImage(
                error=f"image {image.name} is not on any node, and its pull policy is never: correct the name, "
                "load the image on a node, or allow pulls"
            )
        try:
            await self._query(self._distribution.resolve_digest, image)
        except ShoalError as error:
            return _describe_missing_image(image, error)
        return None

    async def _pin(self, image: _Image) -> PinnedImage:
        return _convert_pin(await self._query(self._distribution.describe, image))

    async def _query(self, query: Callable[[ImageReference, RegistryCredentials], Awaitable[T]], image: _Image) -> T:
        """Query the image's registry once, with the client's credentials and then the cluster's. Raises ShoalError."""
        reference = image.reference
        key = (query, reference, image.credentials)
        async with self._locks[str(reference)]:
            if key not in self._results:
                stored = credentials_from_headers(
                    {AUTH_HEADER: self._cluster.get(reference.domain, "")}, reference.domain
                )
                try:
                    async with self._semaphore:
                        self._results[key] = await try_credentials(
                            (image.credentials, stored), partial(query, reference)
                        )
                except ShoalError as error:
                    self._results[key] = error
        result: T | ShoalError = self._results[key]
        if isinstance(result, ShoalError):
            raise result
        return result


def _convert_pin(description: Mapping[str, Any]) -> PinnedImage:
    return convert_json_object(pinned_image_from_distribution(description), PinnedImage)


def _needs_pin(request: _ServiceRequest) -> bool:
    return not (request.image.reference.digest or _prefers_local_image(request.service))


def _describe_missing_image(image: _Image, error: ShoalError) -> PinnedImage:
    reason = explain_pull_error(error, image.reference)
    if isinstance(error, PullDenied) and is_caller_confined():
        login = f"`shoal registry login --shared {image.reference.domain}`"
        advice = f"correct the name, or log in; the cluster's login is withheld from deploy users unless an admin ran {login}"
    elif isinstance(error, PullDenied):
        advice = "correct the name, or log in"
    elif isinstance(error, NotFound):
        advice = "correct the name, or push the image"
    elif isinstance(error, Unavailable):
        advice = "check the name, and try again when the registry responds"
    else:
        advice = "use another image"
    message = f"image {image.name} is not on any node and cannot be pulled ({reason}): {advice}"
    return PinnedImage(error=message, is_denied=isinstance(error, PullDenied))


def describe_bypassed_builds(deployment: Deployment, lookup: ClusterImageLookup) -> Iterator[str]:
    """Yield a note for each service of a pinned deployment that gets a published image by default, although this node has a build."""
    for key in sorted(deployment.resolved_tags):
        service = deployment.project["services"][key]
        if not is_compose_mode(service) or _pull_policy(service):
            continue
        name = str(service["image"])
        if lookup.has_unpublished_image(parse_reference(name).with_default_tag()):
            yield (
                f"service {key}: {name} resolves to the published image, not to this node's build: "
                "to run the build, set `pull_policy: missing`"
            )


def find_stale_tasks(
    stack: str, deployment: Deployment, containers: Iterable[Container], images: LocalImageStore
) -> list[str]:
    """Return the IDs of this node's tasks whose image was rebuilt, pulled or retagged here, as Docker Compose detects it.

    A pinned task counts only if its service prefers the node's image. Otherwise, a registry outage could move it to an old local tag.
    """
    services = {
        cluster_service_name(stack, key): service
        for key, service in deployment.project.get("services", {}).items()
        if is_compose_mode(service)
    }
    stale = []
    for container in containers:
        service = services.get(container.labels.get(SERVICE_NAME_LABEL, ""))
        if (
            service
            and TASK_LABEL in container.labels
            and ("@" not in container.record.image or _prefers_local_image(service))
        ):
            with suppress(InvalidArgument, NotFound):
                tag = parse_reference(str(service.get("image") or "")).with_default_tag()
                if images.find(str(tag)).id != container.record.image_id:
                    stale.append(container.labels[TASK_LABEL])
    return stale


def _prefers_local_image(service: Mapping[str, Any]) -> bool:
    return _pull_policy(service) in LOCAL_PULL_POLICIES


def _pull_policy(service: Mapping[str, Any]) -> str:
    return PULL_POLICY_BY_NAME.get(str(service.get("pull_policy")), "")
