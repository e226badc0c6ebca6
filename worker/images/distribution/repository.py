"""Sends authenticated requests to one repository of a registry, and retries transient failures."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import Any, NamedTuple

import aiohttp
from yarl import URL

from common.aio.bounded_reads import read_bounded, read_first_bytes
from common.errors import InvalidArgument, ShoalError, Unavailable
from common.net.error_messages import describe_request_error
from common.net.outbound import MAX_REDIRECTS
from common.text.image_reference import ImageReference
from worker.host.registry_errors import RegistryError, TokenDenied
from worker.images.config import digest_of
from worker.images.distribution import challenge, retry
from worker.images.distribution.credentials import ANONYMOUS, RegistryCredentials
from worker.images.distribution.endpoints import RegistryEndpoint, registry_endpoints
from worker.images.distribution.media import DOCKER_SCHEMA1, MANIFEST_ACCEPT
from worker.images.distribution.tokens import RegistryAuthorizer
from worker.images.distribution.transport import (
    NETWORK_ERRORS,
    RegistryEndpointClient,
    RegistryTransport,
    normalize_origin,
    unreachable_registry_error,
)

MAX_JSON_BYTES = 8 << 20  # limit for a manifest, config or list


class RegistryResponse(NamedTuple):
    """Holds a fully read response. `url` is the final URL after redirects."""

    url: URL
    status: int
    headers: Mapping[str, str]
    body: bytes


class _ErrorResponse(NamedTuple):
    """Holds a 4xx or 5xx response. `url` is the final URL after redirects, and `challenges` are its WWW-Authenticate headers."""

    url: URL
    status: int
    body: bytes
    challenges: list[str]
    retry_after: str


class FetchedManifest(NamedTuple):
    """Holds a manifest's verified bytes, media type and digest."""

    data: bytes
    media_type: str
    digest: str


class ManifestHead(NamedTuple):
    """Identifies a manifest that has not been downloaded. `size` is 0 if it is unknown."""

    digest: str
    size: int = 0

    @property
    def is_shareable(self) -> bool:
        return is_sha256_digest(self.digest) and 0 < self.size <= MAX_JSON_BYTES


def is_sha256_digest(text: str) -> bool:
    algorithm, _, code = text.partition(":")
    return algorithm == "sha256" and len(code) == 64 and not code.strip("0123456789abcdef")


def is_registry_outage(error: Exception) -> bool:
    """Return whether the registry has neither granted nor denied the request."""
    if isinstance(error, RegistryError):
        return retry.is_transient_http_status(error.status) or error.status >= 500
    return isinstance(error, (Unavailable, TimeoutError))


class RegistryRepositoryClient:
    """Makes the requests of one operation on a repository. `actions` is the access to request: "pull" or "pull,push"."""

    def __init__(
        self,
        client: RegistryEndpointClient,
        reference: ImageReference,
        credentials: RegistryCredentials,
        actions: str = "pull",
    ) -> None:
        self.reference = reference
        self.endpoint = client.endpoint
        self.base_url = f"{client.endpoint.url}/v2/{reference.path}"
        self.scope = f"repository:{reference.path}:{actions}"
        self.retries_requests = True
        self._client = client
        self._origin = normalize_origin(self.base_url)
        self._authorizer = RegistryAuthorizer(client, credentials)
        self._anonymous_authorizers: dict[URL, RegistryAuthorizer] = {}  # by origin

    @property
    def is_anonymous(self) -> bool:
        """Return whether every request so far was made without credentials or a client certificate."""
        return not self._authorizer.sent_credentials and not self._client.uses_client_certificate

    async def send(self, method: str, url: str, *, scope: str = "", **options: Any) -> aiohttp.ClientResponse:
        """Send one authenticated request. The caller closes the response. Raises RegistryError for 4xx and 5xx.

        `data` may be a function that creates the body, because the request is resent after a challenge. Credentials are never sent
        to other origins, such as redirect targets and upload locations, or to their token servers. These get anonymous tokens.
        """
        scope = scope or self.scope
        for _ in range(MAX_REDIRECTS):
            result = await self._send_with_auth(method, url, scope, options)
            if not isinstance(result, _ErrorResponse):
                return result

            # A redirect back to the registry is not resent: another origin must not choose a request that carries the credentials.
            is_new_origin = normalize_origin(result.url) not in (normalize_origin(url), self._origin)
            chosen = challenge.choose_auth_challenge(challenge.parse_auth_challenges(result.challenges))
            if not (result.status == 401 and chosen and is_new_origin):
                raise self._build_error(result)

            url = str(result.url)
            scope = chosen.fields.get("scope") or scope  # the repository may have another name there
            options.pop("params", None)
        raise Unavailable(f"registry {self.endpoint.host} redirected a request more than {MAX_REDIRECTS} times")

    async def _send_with_auth(
        self, method: str, url: str, scope: str, options: Mapping[str, Any]
    ) -> aiohttp.ClientResponse | _ErrorResponse:
        """Send a request, and resend it once if the URL's own origin responds with a challenge."""
        origin = normalize_origin(url)
        authorizer = self._authorizer_for(origin)
        for last in (False, True):
            header = await authorizer.get_auth_header(scope)
            headers = {**options.get("headers", {}), **({"Authorization": header} if header else {})}
            response = await self._client.send_request(method, url, **{**options, "headers": headers})
            if response.status < 400:
                return response

            failure = await _read_error_response(response)
            is_challenge = failure.status == 401 and normalize_origin(failure.url) == origin
            if last or not is_challenge or not await authorizer.handle_challenge(failure.challenges, scope, header):
                break
        return failure

    def _authorizer_for(self, origin: URL) -> RegistryAuthorizer:
        if origin == self._origin:
            return self._authorizer
        return self._anonymous_authorizers.setdefault(origin, RegistryAuthorizer(self._client, ANONYMOUS))

    def _build_error(self, failure: _ErrorResponse) -> RegistryError:
        challenges = challenge.parse_auth_challenges(failure.challenges)
        lacks_scope = any(parsed.fields.get("error") == "insufficient_scope" for parsed in challenges)
        error = RegistryError(failure.status, failure.body, str(failure.url), insufficient_scope=lacks_scope)
        error.retry_after = failure.retry_after
        if failure.status == 401 and normalize_origin(failure.url) != self._origin:
            error.add_detail(f"redirected to {failure.url.origin()}, which receives no credentials")
        return error

    async def request_with_retry(self, method: str, url: str, **options: Any) -> RegistryResponse:
        """Send a request and read its small response, retrying transient failures. Raises RegistryError and Unavailable."""
        attempts = RegistryRetryState(self.endpoint.host)
        while True:
            try:
                async with await self.send(method, url, **options) as response:
                    body = await read_bounded(
                        response.content, MAX_JSON_BYTES, f"registry response from {response.url}"
                    )
                    return RegistryResponse(response.url, response.status, response.headers, body)
            except (RegistryError, *NETWORK_ERRORS) as error:
                if isinstance(error, RegistryError) and not self.retries_requests:
                    raise
                await attempts.wait_or_raise(error)

    async def fetch_manifest(self, name: str) -> FetchedManifest:
        """Fetch a manifest by tag or digest, verifying the digest if one was given. Raises RegistryError and InvalidArgument."""
        response = await self.request_with_retry(
            "GET", f"{self.base_url}/manifests/{name}", headers={"Accept": MANIFEST_ACCEPT}
        )
        digest = digest_of(response.body)
        if ":" in name and digest != name:
            raise InvalidArgument(f"manifest verification failed for digest {name}: the registry sent {digest}")
        return FetchedManifest(response.body, _content_type(response), digest)

    async def head_manifest(self, name: str) -> ManifestHead | None:
        """Look up a tag or digest with HEAD, which does not count toward pull quotas. Raises RegistryError and Unavailable.

        None means that the caller needs GET: some registries do not support HEAD, and a HEAD response has no error message.
        """
        try:
            response = await self.request_with_retry(
                "HEAD", f"{self.base_url}/manifests/{name}", headers={"Accept": MANIFEST_ACCEPT}
            )
        except RegistryError as error:
            if is_registry_outage(error) and error.status != HTTPStatus.NOT_IMPLEMENTED:
                raise
            lacks_scope = error.status == HTTPStatus.UNAUTHORIZED and error.code == "DENIED"
            if lacks_scope or isinstance(error, TokenDenied):
                raise  # a GET would only repeat the failed login
            return None

        digest = response.headers.get("Docker-Content-Digest", "")
        if ":" in name and digest != name:
            return None  # a login or maintenance page responds with 200 to every path
        if not is_sha256_digest(digest) or _content_type(response) in DOCKER_SCHEMA1:
            return None
        length = response.headers.get("Content-Length", "")
        return ManifestHead(digest, int(length) if length.isdecimal() else 0)

    async def list_tags(self) -> list[str]:
        """Return all tags, following pagination."""
        import msgspec

        url, tags = f"{self.base_url}/tags/list?n=1000", list[str]()
        for _ in range(1000):
            response = await self.request_with_retry("GET", url)
            page = msgspec.json.decode(response.body, type=dict[str, Any])
            tags += [str(tag) for tag in page.get("tags") or []]
            link = response.headers.get("Link", "")
            if not (link.startswith("<") and 'rel="next"' in link):
                break
            location = link[1:].partition(">")[0]
            url = location if "://" in location else f"{self.endpoint.url}{location}"
        return tags


async def _read_error_response(response: aiohttp.ClientResponse) -> _ErrorResponse:
    async with response:
        body = await read_first_bytes(response.content, MAX_JSON_BYTES)
    challenges = response.headers.getall("WWW-Authenticate", [])
    return _ErrorResponse(response.url, response.status, body, challenges, response.headers.get("Retry-After", ""))


def _content_type(response: RegistryResponse) -> str:
    return response.headers.get("Content-Type", "").split(";")[0].strip()


class RegistryRetryState:
    """Applies exponential backoff to transient failures and raises the others. `reached` means that the registry responded recently."""

    def __init__(self, host: str, *, reached: bool = False) -> None:
        self._host = host
        self._reached = reached
        self._count = 0

    def record_progress(self) -> None:
        self._count, self._reached = 0, True

    async def wait_or_raise(self, error: BaseException) -> None:
        """Sleep and return if the request should be retried; otherwise raise."""
        retry_after = ""
        if isinstance(error, RegistryError):
            if not retry.is_transient_http_status(error.status):
                raise error
            retry_after = error.retry_after
        elif isinstance(error, aiohttp.ClientConnectorError) and not self._reached:
            self._count += retry.MAX_ATTEMPTS - 2  # cannot connect: retry only once
        elif isinstance(error, ValueError):
            raise InvalidArgument(f"registry {self._host}: {error}") from None  # aiohttp.InvalidURL
        delay = retry.retry_delay(self._count, retry_after, jitter=random.random())
        if self._count + 1 >= retry.MAX_ATTEMPTS or delay > retry.MAX_RETRY_AFTER:
            if isinstance(error, RegistryError):
                raise error
            raise Unavailable(f"registry {self._host} is unreachable: {describe_request_error(error)}")
        await asyncio.sleep(delay)
        self._count += 1


@asynccontextmanager
async def open_registry_repository(
    transport: RegistryTransport,
    reference: ImageReference,
    credentials: RegistryCredentials,
    actions: str = "pull",
    endpoints: Sequence[RegistryEndpoint] = (),
) -> AsyncIterator[RegistryRepositoryClient]:
    """Open the repository at the first endpoint that responds. `endpoints` defaults to the configured ones.

    Raises Unavailable, RegistryError and Forbidden.
    """
    endpoints = endpoints or registry_endpoints(reference.domain, transport.settings, push="push" in actions)
    async with transport.keep_open():
        yield await _first_usable_repository(transport, reference, credentials, actions, endpoints)


async def _first_usable_repository(
    transport: RegistryTransport,
    reference: ImageReference,
    credentials: RegistryCredentials,
    actions: str,
    candidates: Sequence[RegistryEndpoint],
) -> RegistryRepositoryClient:
    failure: Exception | None = None
    for endpoint in candidates:
        auth = RegistryCredentials() if endpoint.mirror else credentials
        repository = RegistryRepositoryClient(RegistryEndpointClient(transport, endpoint), reference, auth, actions)
        try:
            if await _is_usable(repository):
                return repository
        except (Unavailable, aiohttp.ClientSSLError) as error:
            failure = failure if isinstance(failure, aiohttp.ClientSSLError) else error
        except ShoalError:
            if not endpoint.mirror:
                raise
    raise unreachable_registry_error(candidates[-1].host, failure, transport.settings)


async def _is_usable(repository: RegistryRepositoryClient) -> bool:
    """Return whether the endpoint is usable. A mirror must also have the requested image."""
    if repository.endpoint.mirror:
        reference = repository.reference
        try:
            name = reference.digest or reference.tag or "latest"
            if await repository.head_manifest(name) is None:
                await repository.fetch_manifest(name)
        except RegistryError:
            return False
        return True
    for last in (False, True):  # retry once: a congested link may drop every SYN
        try:
            await _ping(repository)
            break
        except NETWORK_ERRORS as error:
            if isinstance(error, aiohttp.ClientSSLError):
                raise
            if last:
                raise Unavailable(describe_request_error(error)) from None
    return True


async def _ping(repository: RegistryRepositoryClient) -> None:
    """Check that the endpoint responds. Ignore the status, because the real request will return a more specific error."""
    response = await repository._client.send_request("GET", f"{repository.endpoint.url}/v2/")
    response.release()
