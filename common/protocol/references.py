"""Defines the request that a node sends before a prune, to learn which of its volumes or images the cluster still needs."""

from __future__ import annotations

from typing import Literal

import msgspec

PATH = "/shoal/v1/references"


class PruneCandidate(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Names a volume or an image. `service_id` and `spec_version` are set only for anonymous volumes."""

    name: str
    service_id: str = ""
    spec_version: int = 0


class ReferenceQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Lists the resources to check. The response is a JSON list of the names that are still referenced.

    With `ignore_pinned_tags`, a service that names a tag and a digest references only the digest. With `removed_preview_id`, the
    candidates are that preview's images, and those of a newer preview with its name count as referenced.
    """

    kind: Literal["volume", "image"] = "volume"
    ignore_pinned_tags: bool = False
    removed_preview_id: str = ""
    candidates: list[PruneCandidate]
