"""Exposes the build cache through the BuildKit protocol, for `docker buildx du` and `docker builder prune`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence

from common.api.filters import QueryFilters
from common.errors import InvalidArgument
from worker.builder.buildkit.grpc import GrpcMethod
from worker.builder.buildkit.messages import DiskUsageRequest, DiskUsageResponse, PruneRequest, UsageRecord
from worker.builder.pruning import CACHE_FILTERS, BuildCache, BuildCacheRecord

_SERVICE_PATH = "/moby.buildkit.v1.Control/"
_SECOND = 10**9
_BOOLEAN_FILTERS = ("inuse", "shared", "private")
Headers = Mapping[str, str]


class BuildKitCacheService:
    def __init__(self, cache: BuildCache) -> None:
        self._cache = cache

    def methods(self) -> dict[str, GrpcMethod]:
        return {
            f"{_SERVICE_PATH}DiskUsage": GrpcMethod(DiskUsageRequest, self._disk_usage),
            f"{_SERVICE_PATH}Prune": GrpcMethod(PruneRequest, self._prune),
        }

    async def _disk_usage(self, _: Headers, request: DiskUsageRequest) -> DiskUsageResponse:
        rows = self._cache.filter_records(parse_cache_filters(request.filter))
        return DiskUsageResponse(record=tuple(_usage_record(row) for row in rows))

    async def _prune(self, _: Headers, request: PruneRequest) -> AsyncIterator[UsageRecord]:
        """Yield each removed record. Its size is 0 if an image still uses the layer."""
        filters = parse_cache_filters(request.filter, unused_for=request.keep_duration)
        rows = {row.id: row for row in self._cache.list_records()}
        keep = max(request.reserved_space, request.max_used_space)
        result = await self._cache.prune(filters, prune_all=request.all, keep=keep, free=request.min_free_space)
        for id in result["CachesDeleted"] or ():
            yield _usage_record(rows[id])


def parse_cache_filters(texts: Sequence[str], unused_for: int = 0) -> QueryFilters:
    """Convert BuildKit filters ("id~=abc,inuse") to engine filters. `unused_for` is in nanoseconds. Raises InvalidArgument."""
    values: dict[str, list[str]] = {}
    for text in (part for group in texts for part in group.split(",") if part):
        name, operator, value = _split_filter(text)
        if name not in CACHE_FILTERS or (name in _BOOLEAN_FILTERS) == bool(operator):
            raise InvalidArgument(
                f"invalid cache filter {text!r}: use name==value, id~=prefix, or one of {', '.join(_BOOLEAN_FILTERS)}"
            )
        values.setdefault(name, []).append(value if operator else "true")
    if unused_for:
        values["unused-for"] = [f"{unused_for // _SECOND}s"]
    return QueryFilters(values)


def _split_filter(text: str) -> tuple[str, str, str]:
    for operator in ("==", "~="):
        name, separator, value = text.partition(operator)
        if separator:
            return name, operator, value
    return text, "", ""


def _usage_record(row: BuildCacheRecord) -> UsageRecord:
    return UsageRecord(
        id=row.id,
        mutable=row.kind in ("exec.cachemount", "source.local"),
        in_use=row.in_use,
        size=0 if row.shared else row.size,
        created_at=row.created_at,
        last_used_at=row.used_at,
        usage_count=row.uses,
        description=row.description,
        record_type=row.kind,
        shared=row.shared,
        parents=row.parents,
    )
