"""Parses the exporters and cache exports of a BuildKit request. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from common.errors import Unsupported
from worker.builder.buildkit.messages import TypedAttrs

_EXPORTER_TYPES = ("moby", "tar", "local")


class BuildExport(msgspec.Struct, frozen=True, kw_only=True):
    """One requested output. `kind` is moby (an image on this node), or tar or local (files sent to the client)."""

    kind: str
    tags: tuple[str, ...] = ()


def parse_exporters(exporters: Sequence[TypedAttrs]) -> tuple[BuildExport, ...]:
    return tuple(_parse_exporter(exporter) for exporter in exporters)


def _parse_exporter(exporter: TypedAttrs) -> BuildExport:
    """Use only the "name" attribute and ignore the rest, as Docker does. With `push`, the client itself requests the push."""
    if exporter.type not in _EXPORTER_TYPES:
        raise Unsupported(
            f"output type {exporter.type!r} is not supported: load the image into the engine, or use type=tar or type=local"
        )
    return BuildExport(kind=exporter.type, tags=tuple(tag for tag in exporter.attrs.get("name", "").split(",") if tag))


def check_cache_exports(entries: Iterable[TypedAttrs]) -> None:
    """Accept only inline cache exports, which are implicit because every image serves as a cache. Raises Unsupported."""
    for entry in entries:
        if entry.type != "inline":
            raise Unsupported(
                f"cache export of type {entry.type!r} is not supported: push the image and use --cache-from"
            )
