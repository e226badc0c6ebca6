"""Defines the results of the daily comparison of deployed images with their registries (manager/controllers/image_check.py)."""

from __future__ import annotations

from datetime import datetime

from common.model.base import Spec


class ImageUpdate(Spec, frozen=True, kw_only=True):
    """Records that the tag `name` has moved to `latest_digest`. It applies only while the service uses `digest`.

    `is_same_image` means that an upgrade has found the same image under both digests, for the service's platforms.
    """

    name: str
    digest: str
    latest_digest: str
    is_same_image: bool = False


class ImageCheckStatus(Spec, frozen=True, kw_only=True):
    """Describes the last check. `errors` has the reason for some of the tags that it could not compare, by name.

    `requests` counts the checks that users have requested, and `served` those of them that have finished.
    """

    checked_at: datetime | None = None
    errors: dict[str, str] = {}
    requests: int = 0
    served: int = 0
