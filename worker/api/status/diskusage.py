"""Serves GET /system/df: the total and reclaimable disk usage of images, containers, volumes and the build cache."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from aiohttp import web

from common.api import http
from common.errors import InvalidArgument
from worker.builder.builder import LocalImageBuilder
from worker.disk.usage import measure_additional_usage
from worker.engine.containers import ContainerManager
from worker.images.store import LocalImageStore
from worker.volumes.local import LocalVolumeStore

_OBJECT_TYPES = ("image", "container", "volume", "build-cache")
Row = Mapping[str, Any]


def routes(
    images: LocalImageStore, volumes: LocalVolumeStore, containers: ContainerManager, builder: LocalImageBuilder
) -> list[web.RouteDef]:
    return [web.get("/system/df", partial(_disk_usage, images, volumes, containers, builder), allow_head=False)]


async def _disk_usage(
    images: LocalImageStore,
    volumes: LocalVolumeStore,
    containers: ContainerManager,
    builder: LocalImageBuilder,
    request: web.Request,
) -> web.Response:
    """Report disk usage. With `verbose`, the item lists are nested in the totals.

    Without `verbose`, the lists are top-level fields in every API version, because docker-py requests the newest version but expects
    the old layout. With `all`, `AdditionalUsage` lists the rest of the root directory.

    `GET /system/df?all=1`: Adds `AdditionalUsage`: a list of everything else in the daemon's root directory, with a `Type` and
    a `Size` for each category.
    """
    types = set(request.query.getall("type", [])) or set(_OBJECT_TYPES)
    if unknown := types - set(_OBJECT_TYPES):
        raise InvalidArgument(f"unknown object type: {', '.join(sorted(unknown))}")
    if (measure_all := http.query_bool(request, "all")) and "type" in request.query:
        raise InvalidArgument("conflicting options: all and type cannot both be set")
    by_kind: dict[str, dict[str, Any]] = {}
    if "image" in types:
        by_kind["Image"] = images.views.disk_usage()
    if "container" in types:
        by_kind["Container"] = _container_usage(await containers.disk_usage())
    if "volume" in types:
        by_kind["Volume"] = _volume_usage(await volumes.disk_usage())
    if "build-cache" in types:
        by_kind["BuildCache"] = _build_cache_usage(builder.cache.disk_usage())
    additional = {"AdditionalUsage": await _additional_usage(images, by_kind)} if measure_all else {}
    if http.query_bool(request, "verbose"):
        return http.json_response({f"{kind}Usage": usage for kind, usage in by_kind.items()} | additional)
    return http.json_response(_legacy_layout(by_kind) | additional)


async def _additional_usage(images: LocalImageStore, by_kind: Mapping[str, dict[str, Any]]) -> list[Row]:
    reported = sum(usage["TotalSize"] for usage in by_kind.values())
    mount_points = [row["Mountpoint"] for row in by_kind["Volume"]["Items"] if row["UsageData"]["Size"] < 0]
    sizes = await measure_additional_usage(images.components, reported, mount_points)
    return [{"Type": category, "Size": size} for category, size in sizes.items()]


def _legacy_layout(by_kind: Mapping[str, dict[str, Any]]) -> dict[str, Any]:
    items = {kind: usage.pop("Items") for kind, usage in by_kind.items()}
    return {f"{kind}Usage": usage for kind, usage in by_kind.items()} | {
        "LayersSize": by_kind["Image"]["TotalSize"] if "Image" in by_kind else 0,
        "Images": items.get("Image"),
        "Containers": items.get("Container"),
        "Volumes": items.get("Volume"),
        "BuildCache": items.get("BuildCache"),
    }


def _container_usage(rows: Sequence[Row]) -> dict[str, Any]:
    running = ("running", "paused", "restarting")
    return _summarize(rows, lambda row: row.get("SizeRw", 0), lambda row: row["State"] in running)


def _volume_usage(rows: Sequence[Row]) -> dict[str, Any]:
    """Summarize volumes. Those mounted from remote storage count as zero bytes."""
    return _summarize(rows, lambda row: max(row["UsageData"]["Size"], 0), lambda row: row["UsageData"]["RefCount"] > 0)


def _build_cache_usage(rows: Sequence[Row]) -> dict[str, Any]:
    """Summarize the build cache. Data shared with images is counted as image usage."""
    return _summarize(rows, lambda row: 0 if row["Shared"] else row["Size"], lambda row: row["InUse"])


def _summarize(rows: Sequence[Row], size: Callable[[Row], int], active: Callable[[Row], bool]) -> dict[str, Any]:
    idle = [row for row in rows if not active(row)]
    return {
        "ActiveCount": len(rows) - len(idle),
        "TotalCount": len(rows),
        "TotalSize": sum(map(size, rows)),
        "Reclaimable": sum(map(size, idle)),
        "Items": rows,
    }
