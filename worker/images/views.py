"""Formats images for the Engine API's list, inspect, history and disk usage endpoints. Read-only."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from typing import Any

from common.api.filters import QueryFilters
from common.api.timestamps import parse_datetime
from common.text.image_reference import ImageReference
from worker.images import manifests
from worker.images.catalog import StoredImage
from worker.images.components import ImageStoreComponents
from worker.images.config import ImageHistoryEntry, image_config_fields

LIST_FILTERS = ("before", "dangling", "label", "label!", "reference", "since", "until")
PRUNE_FILTERS = ("dangling", "label", "label!", "until")
_ZERO_TIME = "0001-01-01T00:00:00Z"


class ImageApiViews:
    def __init__(self, components: ImageStoreComponents) -> None:
        self._components = components
        self._catalog = components.catalog

    def list_images(
        self,
        filters: QueryFilters,
        *,
        include_intermediate: bool,
        shared_size: bool = False,
        with_manifests: bool = False,
    ) -> list[dict[str, Any]]:
        """Return the response of GET /images/json, newest first."""
        images = sorted(self.select(filters), key=_created_at, reverse=True)
        containers = Counter(record.image for record in self._components.roots.records())
        ref_counts = Counter(chain for stored in self._catalog for chain in stored.chains)
        parents = {stored.record.parent for stored in self._catalog}
        rows = []
        for stored in images:
            names = self._matching_references(stored, filters)
            if names is None or (
                not include_intermediate and stored.id in parents and not self._catalog.references(stored.id)
            ):
                continue
            row = self._summary(stored, names, containers[stored.id])
            if shared_size:
                row["SharedSize"] = sum(self._components.layers.get(c).size for c in stored.chains if ref_counts[c] > 1)
            if with_manifests:
                row |= self.manifest_fields(stored)
            rows.append(row)
        return rows

    def select(self, filters: QueryFilters) -> Iterator[StoredImage]:
        """Yield the images that match every filter except `reference`, which applies to names."""
        dangling = filters.bool_value("dangling")
        bounds = self._time_predicates(filters)
        for stored in self._catalog:
            if dangling is not None and dangling is bool(self._catalog.references(stored.id)):
                continue
            if all(test(_created_at(stored)) for test in bounds) and filters.matches_labels(
                stored.config.config.labels
            ):
                yield stored

    def _time_predicates(self, filters: QueryFilters) -> list[Callable[[datetime], bool]]:
        return [
            *(_created_at(self._catalog.find(text)).__gt__ for text in filters.values("before")),
            *(_created_at(self._catalog.find(text)).__lt__ for text in filters.values("since")),
            *(parse_datetime(text).__gt__ for text in filters.values("until")),
        ]

    def _matching_references(self, stored: StoredImage, filters: QueryFilters) -> list[ImageReference] | None:
        """Return the image's references that match the `reference` filter, or None if the filter excludes the image."""
        names = self._catalog.references(stored.id)
        patterns = filters.values("reference")
        if not patterns:
            return names
        return [name for name in names if any(_matches_reference(pattern, name) for pattern in patterns)] or None

    def _summary(self, stored: StoredImage, names: list[ImageReference], containers: int) -> dict[str, Any]:
        size = self._catalog.size(stored)
        return {
            "Id": stored.id,
            "ParentId": stored.record.parent,
            "RepoTags": [name.familiar_reference for name in names if not name.digest],
            "RepoDigests": [name.familiar_reference for name in names if name.digest],
            "Created": int(_created_at(stored).timestamp()),
            "Size": size,
            "VirtualSize": size,
            "SharedSize": -1,
            "Labels": stored.config.config.labels,
            "Containers": containers,
        }

    def inspect(self, stored: StoredImage) -> dict[str, Any]:
        config = stored.config
        names = self._catalog.references(stored.id)
        size = self._catalog.size(stored)
        tagged, committed = stored.record.tagged_at, stored.record.commit_source
        return {
            "Id": stored.id,
            "RepoTags": [name.familiar_reference for name in names if not name.digest],
            "RepoDigests": [name.familiar_reference for name in names if name.digest],
            **{name: text for name, text in _optional_fields(stored).items() if text},
            **({"Container": committed.container, "ContainerConfig": committed.config} if committed else {}),
            "Config": image_config_fields(config.config),
            "Architecture": config.architecture,
            **({"Variant": config.variant} if config.variant else {}),
            "Os": config.os or "linux",
            **({"OsVersion": config.os_version} if config.os_version else {}),
            "Size": size,
            "VirtualSize": size,
            "GraphDriver": {"Name": "overlay2", "Data": self._graph_driver_data(stored)},
            "RootFS": {"Type": "layers", "Layers": config.rootfs.diff_ids},
            "Metadata": {"LastTagTime": _format_time(tagged)},
            "Descriptor": manifests.manifest_descriptor(self._components, stored),
            **manifests.image_identity_field(self._components, stored),
        }

    def manifest_fields(self, stored: StoredImage) -> dict[str, Any]:
        """Return the extra fields for clients that request an image's manifests."""
        users = [record.container for record in self._components.roots.records() if record.image == stored.id]
        return {
            "Descriptor": manifests.manifest_descriptor(self._components, stored),
            "Manifests": [manifests.manifest_summary(self._components, stored, users)],
        }

    def _graph_driver_data(self, stored: StoredImage) -> dict[str, str]:
        dirs = [str(self._components.layers.diff_dir(chain)) for chain in reversed(stored.chains)]
        data = {"LowerDir": ":".join(dirs[1:]), "UpperDir": dirs[0] if dirs else ""}
        return {name: value for name, value in data.items() if value}

    def history(self, stored: StoredImage) -> list[dict[str, Any]]:
        """Return the response of GET /images/{name}/history, newest first. Only the newest entry has an id and tags."""
        layers = iter(self._components.layers.get(chain).size for chain in stored.chains)
        steps = stored.config.history or [ImageHistoryEntry() for _ in stored.chains]
        rows = [
            {
                "Id": "<missing>",
                "Created": int(step.created.timestamp()) if step.created else 0,
                "CreatedBy": step.created_by,
                "Tags": None,
                "Size": 0 if step.empty_layer else next(layers, 0),
                "Comment": step.comment,
            }
            for step in steps
        ]
        tags = [name.familiar_reference for name in self._catalog.references(stored.id) if not name.digest]
        return [{**row, **({"Id": stored.id, "Tags": tags} if not i else {})} for i, row in enumerate(reversed(rows))]

    def disk_usage(self) -> dict[str, Any]:
        """Return the images section of GET /system/df. Sizes are bytes of unpacked layers plus source and cached blobs."""
        users = {record.image for record in self._components.roots.records()}
        used = [stored for stored in self._catalog if stored.id in users]
        total = self._total_size(list(self._catalog)) + self._components.garbage.cached_bytes()
        return {
            "ActiveCount": sum(stored.id in users for stored in self._catalog),
            "TotalCount": sum(1 for _ in self._catalog),
            "TotalSize": total,
            "Reclaimable": total - self._total_size(used),
            "Items": self.list_images(QueryFilters(), include_intermediate=True, shared_size=True),
        }

    def _total_size(self, images: list[StoredImage]) -> int:
        chains = {chain for stored in images for chain in stored.chains}
        unpacked = sum(self._components.layers.get(chain).size for chain in chains)
        return unpacked + self._components.source_blob_bytes(images)


def _optional_fields(stored: StoredImage) -> dict[str, str]:
    """Return the inspect fields that are omitted when empty."""
    config = stored.config
    return {
        "Author": config.author,
        "Comment": config.comment or (config.history[-1].comment if config.history else ""),
        "Created": _format_time(config.created) if config.created else "",
        "DockerVersion": config.docker_version,
        "Parent": stored.record.parent,
    }


def _created_at(stored: StoredImage) -> datetime:
    return stored.config.created or datetime(1, 1, 1, tzinfo=UTC)


def _format_time(moment: datetime | None) -> str:
    return moment.astimezone(UTC).isoformat().replace("+00:00", "Z") if moment else _ZERO_TIME


def _matches_reference(pattern: str, name: ImageReference) -> bool:
    """Match Docker's reference filter, a glob on the name with or without its tag. "*" does not match "/"."""
    candidates = (name.familiar_reference, name.familiar_name, name.name, str(name))
    return any(
        candidate.count("/") == pattern.count("/") and fnmatchcase(candidate, pattern) for candidate in candidates
    )
