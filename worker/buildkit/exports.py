"""Where a client wants its build's result, as BuildKit's clients write it: exporters, caches to write. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from common.errors import Unsupported
from worker.buildkit.messages import Typed

_EXPORTER_TYPES = ("moby", "tar", "local")


class Export(msgspec.Struct, frozen=True, kw_only=True):
    """`kind`: moby (this node's images), tar or local (the client gets the files)."""

    kind: str
    tags: tuple[str, ...] = ()


def parse_exporters(wanted: Sequence[Typed]) -> tuple[Export, ...]:
    """Raises Unsupported for a kind that is not known."""
    return tuple(_parse_exporter(one) for one in wanted)


def _parse_exporter(wanted: Typed) -> Export:
    """Only the names count: clients add attributes for the exporters of other engines, which Docker's own passes over, too.

    With `push` the client itself pushes an image of this node.
    """
    if wanted.type not in _EXPORTER_TYPES:
        raise Unsupported(
            f"an output of type {wanted.type!r} is not supported: an image here, or its files (tar, local)"
        )
    return Export(kind=wanted.type, tags=tuple(tag for tag in wanted.attrs.get("name", "").split(",") if tag))


def check_cache_exports(entries: Iterable[Typed]) -> None:
    """Inline is always there: every image's layers are a cache for later builds. Raises Unsupported for others."""
    for entry in entries:
        if entry.type != "inline":
            raise Unsupported(
                f"writing a cache of type {entry.type!r} is not supported: push the image and use --cache-from"
            )
