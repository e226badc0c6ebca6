"""Implements `docker search` with Docker Hub's v1 search API, which some other registries also support."""

from __future__ import annotations

from typing import Any

import msgspec
from yarl import URL

from common.api.filters import QueryFilters
from common.errors import InvalidArgument, NotFound
from common.text.image_reference import DOCKER_HUB_HOST, ImageReference
from worker.host.registry_errors import RegistryError, translate_registry_error
from worker.images.distribution.credentials import RegistryCredentials
from worker.images.distribution.endpoints import RegistryEndpoint, registry_endpoints
from worker.images.distribution.repository import RegistryRepositoryClient, open_registry_repository
from worker.images.distribution.transport import RegistryTransport

_HUB_INDEX_HOST = "index.docker.io"
SEARCH_FILTERS = ("is-automated", "is-official", "stars")


async def search_registry(
    transport: RegistryTransport, term: str, credentials: RegistryCredentials, filters: QueryFilters, limit: int
) -> list[dict[str, Any]]:
    """Return results in Docker's format. `term` may start with a registry (localhost:5000/app). Raises InvalidArgument, NotFound."""
    if not 0 <= limit <= 100:
        raise InvalidArgument(f"limit {limit} is outside the range of [1, 100]")
    domain, keywords = _split_term(term)
    reference = ImageReference(domain, keywords)
    async with open_registry_repository(
        transport, reference, credentials, endpoints=_search_endpoints(transport, domain)
    ) as repository:
        rows = await _query(repository, keywords, limit or 25)
    return [row for row in rows if _matches_filters(row, filters)]


def _split_term(term: str) -> tuple[str, str]:
    first, slash, rest = term.partition("/")
    if slash and ("." in first or ":" in first or first == "localhost"):
        return first, rest
    return "docker.io", term.removeprefix("library/")


def _search_endpoints(transport: RegistryTransport, domain: str) -> list[RegistryEndpoint]:
    endpoints = registry_endpoints(domain, transport.settings, push=True)
    return [
        RegistryEndpoint(f"https://{_HUB_INDEX_HOST}", True) if endpoint.host == DOCKER_HUB_HOST else endpoint
        for endpoint in endpoints
    ]


async def _query(repository: RegistryRepositoryClient, keywords: str, limit: int) -> list[dict[str, Any]]:
    url = str(URL(f"{repository.endpoint.url}/v1/search").with_query({"q": keywords, "n": str(limit)}))
    try:
        response = await repository.request_with_retry("GET", url)
        document = msgspec.json.decode(response.body, type=dict[str, Any])
    except RegistryError as error:
        if error.status == 404:
            raise NotFound(
                f"registry {repository.endpoint.host} does not support search: /v1/search not found"
            ) from None
        raise translate_registry_error(error) from None
    except msgspec.MsgspecError:
        raise NotFound(
            f"registry {repository.endpoint.host} does not support search: the response is not valid JSON"
        ) from None
    return [_normalize_result(row) for row in document.get("results") or []]


def _normalize_result(row: dict[str, Any]) -> dict[str, Any]:
    return {
        "star_count": int(row.get("star_count") or 0),
        "is_official": bool(row.get("is_official")),
        "name": str(row.get("name", "")),
        "is_automated": bool(row.get("is_automated")),
        "description": str(row.get("description") or ""),
    }


def _matches_filters(row: dict[str, Any], filters: QueryFilters) -> bool:
    official, automated = filters.bool_value("is-official"), filters.bool_value("is-automated")
    stars = [int(text) for text in filters.values("stars") if text.isdecimal()]
    return (
        (official is None or row["is_official"] is official)
        and (automated is None or row["is_automated"] is automated)
        and all(row["star_count"] >= minimum for minimum in stars)
    )
