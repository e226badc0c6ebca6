"""Fetches user-supplied URLs, without letting redirects reach this host's own services."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import ClientError, ClientResponse
from yarl import URL

from common.errors import InvalidArgument, NotFound
from common.net.error_messages import describe_request_error
from common.net.local_guard import LocalAddressBlocked, resolves_to_local_address
from common.net.outbound import MAX_REDIRECTS, REDIRECT_STATUSES, create_outbound_session


@asynccontextmanager
async def fetch_url(url: str, prefix: str) -> AsyncIterator[ClientResponse]:
    """Yield the response to a GET request. Raises InvalidArgument or NotFound, with a message that starts with the given prefix."""
    try:
        async with _follow_redirects(_parse_url(url)) as response:
            if response.status != 200:
                kind = NotFound if response.status == 404 else InvalidArgument
                raise kind(f"{prefix}: the server responded with status {response.status}")
            yield response
    except LocalAddressBlocked as host:
        raise InvalidArgument(
            f"{prefix}: refusing to follow a redirect to {host}, an address of this host: if that is intended, use the address directly"
        ) from None
    except (ClientError, TimeoutError) as error:
        raise InvalidArgument(f"{prefix}: {describe_request_error(error)}") from None


@asynccontextmanager
async def _follow_redirects(target: URL) -> AsyncIterator[ClientResponse]:
    """Follow redirects and yield the final response. A redirect may point to this host only if the original URL did."""
    block_local, is_external = False, not await resolves_to_local_address(target.raw_host or "")
    for _ in range(MAX_REDIRECTS):
        async with (
            create_outbound_session(block_local=block_local) as session,
            session.get(target, allow_redirects=False) as response,
        ):
            location = response.headers.get("Location", "")
            if response.status not in REDIRECT_STATUSES or not location:
                yield response
                return
            target, block_local = response.url.join(_parse_url(location)), is_external
    raise ClientError(f"stopped after {MAX_REDIRECTS} redirects")


def _parse_url(text: str) -> URL:
    try:
        return URL(text)
    except ValueError as error:
        raise ClientError(f"invalid URL {text!r}: {error}") from None
