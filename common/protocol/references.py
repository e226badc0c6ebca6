"""Defines the request that a node sends before a prune, to learn which of its volumes or images the cluster still needs."""

from __future__ import annotations

from enum import StrEnum
from typing import Literal

import msgspec

PATH = "/shoal/v1/references"


class ImageNeed(StrEnum):
    """Says why a name of an image is referenced. The strongest reason comes first."""

    UNKNOWN = "unknown"  # no manager has given a reason
    SERVICE = "service"
    PREVIOUS_REVISION = "previous-revision"  # or a service's previous spec
    OLD_REVISION = "old-revision"  # a rollback to an earlier revision may depend on the node's copy
    RESTORABLE = "restorable"  # such a rollback pulls the image from the built-in registry


class PruneCandidate(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Names a volume or an image. `service_id` and `spec_version` are set only for anonymous volumes.

    With `stack`, such a volume is also referenced if a removed service of that stack would get it back.
    """

    name: str
    service_id: str = ""
    spec_version: int = 0
    stack: str = ""


class ReferenceQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Lists the resources to check. The response is a JSON list of the names that are still referenced.

    With `ignore_pinned_tags`, a service that names a tag and a digest references only the digest. With `removed_preview_id`, the
    candidates are that preview's images, and those of a newer preview with its name count as referenced.

    With `with_image_needs`, the response maps each of those names to an ImageNeed.
    """

    kind: Literal["volume", "image"] = "volume"
    ignore_pinned_tags: bool = False
    removed_preview_id: str = ""
    with_image_needs: bool = False
    candidates: list[PruneCandidate]
