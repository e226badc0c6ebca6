"""Builds the response to GET /containers/json, with all of Docker's filters."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec

from common.api.filters import QueryFilters
from common.errors import InvalidArgument, NotFound
from common.model.container import PortBinding
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.spec import links, ports
from worker.engine.views import formatting
from worker.images.base import Image

LIST_FILTERS = (
    "ancestor", "annotation", "before", "expose", "exited", "health", "id", "isolation", "is-task", "label", "label!", "name", "network",
    "publish", "since", "status", "volume",
)  # fmt: skip
_STATES = ("created", "running", "paused", "restarting", "removing", "exited", "dead")
_HEALTH_STATES = ("none", "starting", "healthy", "unhealthy")


async def list_container_summaries(
    deps: ContainerDeps, containers: Sequence[Container], filters: QueryFilters, *, all: bool, limit: int, size: bool
) -> list[dict[str, Any]]:
    """Return the summaries of the matching `containers`, which must be sorted newest first. A `limit` of 0 means unlimited.

    Raises InvalidArgument, or NotFound if `before` or `since` names an unknown container.
    """
    matcher = _ContainerFilter(deps, filters)
    show_all = all or limit > 0 or "status" in filters or "exited" in filters or "health" in filters
    matches = [c for c in containers if (show_all or c.running or c.restarting) and matcher.matches(c)]
    builder = _SummaryBuilder(deps)
    summaries = [builder.summarize(container) for container in (matches[:limit] if limit > 0 else matches)]
    if size:
        sizes = await deps.images.measure_containers([summary["Id"] for summary in summaries])
        for summary in summaries:
            if summary["Id"] in sizes:
                summary["SizeRw"], summary["SizeRootFs"] = sizes[summary["Id"]]
    return summaries


class _ContainerFilter:
    """Matches containers against the filters of one request, which it resolves once."""

    def __init__(self, deps: ContainerDeps, filters: QueryFilters) -> None:
        _check_filter_values("status", filters, _STATES)
        _check_filter_values("health", filters, _HEALTH_STATES)
        self._deps = deps
        self._filters = filters
        self._before = [deps.index.get(ref).record.created for ref in filters.values("before")]
        self._since = [deps.index.get(ref).record.created for ref in filters.values("since")]
        self._exited = {_parse_int_filter("exited", text) for text in filters.values("exited")}
        self._is_task = filters.bool_value("is-task")
        self._expose = _port_set("expose", filters)
        self._publish = _port_set("publish", filters)
        self._ancestors = [image for text in filters.values("ancestor") if (image := _find_image(deps, text))]

    def matches(self, container: Container) -> bool:
        return (
            self._matches_attributes(container)
            and self._matches_time(container)
            and self._matches_ports(container)
            and self._matches_image(container)
            and self._matches_network(container)
            and self._matches_volume(container)
        )

    def _matches_attributes(self, container: Container) -> bool:
        filters, state = self._filters, container.state
        health = state.reported_health.status if state.reported_health else "none"
        return (
            filters.matches_exact("status", state.status)
            and filters.matches_exact("health", health)
            and filters.matches_exact("isolation", "default")
            and filters.matches_prefix("id", container.id)
            and filters.matches_regex("name", container.name, f"/{container.name}")
            and filters.matches_labels(container.labels)
            and filters.matches_labels(container.host_config.annotations, "annotation")
            and (
                not self._exited
                or (state.finished_at is not None and state.exit_code in self._exited and not container.running)
            )
            and (self._is_task is None or self._is_task == (TASK_LABEL in container.labels))
        )

    def _matches_time(self, container: Container) -> bool:
        created = container.record.created
        return all(created < other for other in self._before) and all(created > other for other in self._since)

    def _matches_ports(self, container: Container) -> bool:
        if not self._expose and not self._publish:
            return True
        sandbox = formatting.find_active_sandbox(self._deps, container)
        published = {
            (int(binding.host_port), text.partition("/")[2])
            for text, bindings in formatting.port_bindings(self._deps, container, sandbox).items()
            for binding in bindings or ()
        }
        return bool(self._expose.intersection(ports.exposed_ports(container.config)) or self._publish & published)

    def _matches_image(self, container: Container) -> bool:
        if "ancestor" not in self._filters:
            return True
        image = _find_image(self._deps, container.record.image_id)
        return image is not None and any(image.is_derived_from(ancestor) for ancestor in self._ancestors)

    def _matches_network(self, container: Container) -> bool:
        refs = self._filters.values("network")
        if not refs:
            return True
        sandbox = formatting.find_active_sandbox(self._deps, container)
        endpoints = formatting.network_endpoints(self._deps, container, sandbox)
        return any(
            text == name or (text and settings.network_id.startswith(text))
            for text in refs
            for name, settings in endpoints.items()
        )

    def _matches_volume(self, container: Container) -> bool:
        refs = self._filters.values("volume")
        names = {text for point in container.record.mounts for text in (point.name, point.source, point.destination)}
        return not refs or any(text in names for text in refs)


def _check_filter_values(name: str, filters: QueryFilters, allowed: Sequence[str]) -> None:
    for text in filters.values(name):
        if text not in allowed:
            raise InvalidArgument(f"invalid filter '{name}={text}': use one of {', '.join(allowed)}")


def _parse_int_filter(name: str, text: str) -> int:
    try:
        return int(text)
    except ValueError:
        raise InvalidArgument(f"invalid filter '{name}={text}': must be an integer") from None


def _port_set(name: str, filters: QueryFilters) -> set[tuple[int, str]]:
    return {port for text in filters.values(name) for port in _port_range(text)}


def _port_range(text: str) -> Iterator[tuple[int, str]]:
    """Expand "80", "80/udp" or "8000-8010/tcp" into (port, protocol) pairs."""
    numbers, slash, protocol = text.partition("/")
    first, _, last = numbers.partition("-")
    low, kind = ports.parse_port(f"{first}{slash}{protocol}")
    return ((number, kind) for number in range(low, (ports.parse_port(last)[0] if last else low) + 1))


def _find_image(deps: ContainerDeps, text: str) -> Image | None:
    try:
        return deps.images.resolve(text) if text else None
    except NotFound:
        return None


class _SummaryBuilder:
    """Builds the summaries for one response, resolving each image only once."""

    def __init__(self, deps: ContainerDeps) -> None:
        self._deps = deps
        self._now = datetime.now(UTC)
        self._image_ids: dict[str, str] = {}

    def summarize(self, container: Container) -> dict[str, Any]:
        if container.cached_summary is None:
            container.cached_summary = _cacheable_fields(self._deps, container)
        summary = container.cached_summary | {
            "Names": [f"/{container.name}", *links.link_alias_names(container, self._deps.index)],
            "Image": self._display_image(container),
            "Status": formatting.format_container_status(container, self._now),
        }
        if self._deps.settings.dev:  # a service's ports change without an event of the container
            sandbox = formatting.find_active_sandbox(self._deps, container)
            summary["Ports"] = _port_entries(formatting.port_bindings(self._deps, container, sandbox))
        return summary

    def _display_image(self, container: Container) -> str:
        """Return the image reference as given if it still resolves to the container's image, otherwise the image ID."""
        name = container.record.image
        if name not in self._image_ids:
            image = _find_image(self._deps, name)
            self._image_ids[name] = image.id if image else ""
        return name if self._image_ids[name] == container.record.image_id else container.record.image_id


def _cacheable_fields(deps: ContainerDeps, container: Container) -> dict[str, Any]:
    """Return the fields that change only with the state or record. The larger ones are pre-encoded."""
    record, health = container.record, container.state.reported_health
    sandbox = formatting.find_active_sandbox(deps, container)
    return {
        "Id": record.id,
        "ImageID": record.image_id,
        "Command": " ".join(record.command),
        "Created": int(record.created.timestamp()),
        "State": container.state.status,
        "Labels": container.labels,
        "HostConfig": {
            "NetworkMode": container.host_config.network_mode,
            "Annotations": container.host_config.annotations or None,
        },
        "Health": {
            "Status": health.status if health else "none",
            "FailingStreak": health.failing_streak if health else 0,
        },
        "Mounts": _pre_encode(formatting.format_mounts(container, str(deps.settings.root / "volumes"))),
        "Ports": _pre_encode(_port_entries(formatting.port_bindings(deps, container, sandbox))),
        "NetworkSettings": _pre_encode({"Networks": formatting.network_endpoints(deps, container, sandbox)}),
    }


def _pre_encode(value: object) -> msgspec.Raw:
    return msgspec.Raw(msgspec.json.encode(value))


def _port_entries(port_map: Mapping[str, Sequence[PortBinding] | None]) -> list[dict[str, Any]]:
    entries: list[dict[str, Any]] = []
    for text, bindings in port_map.items():
        number, protocol = ports.parse_port(text)
        entries += [
            {"IP": b.host_ip, "PrivatePort": number, "PublicPort": int(b.host_port), "Type": protocol}
            for b in bindings or ()
        ] or [{"PrivatePort": number, "Type": protocol}]
    return entries
