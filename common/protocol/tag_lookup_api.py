"""Defines the request with which a manager has its local daemon look up an image's tag in its registry."""

from __future__ import annotations

from common.model import PinnedImage
from common.model.base import Spec

TAG_LOOKUP_PATH = "/shoal/v1/tag-lookup"


class TagLookup(Spec, frozen=True, kw_only=True):
    """Requests the digest of the tag `name`, with HEAD requests only.

    `credentials` are X-Registry-Auth headers, in the order to try. With `is_confined`, the limits of a deploy user apply.
    A tag in the built-in registry is looked up only if it `is_pushed` there, so that no cache downloads it.
    With `compares_with`, the daemon also downloads the manifests, and compares that digest's images for `platforms`.
    """

    name: str
    credentials: tuple[str, ...] = ()
    is_confined: bool = False
    is_pushed: bool = False
    compares_with: str = ""
    platforms: tuple[str, ...] = ()


class TagLookupResult(Spec, frozen=True, kw_only=True):
    """Holds the tag's `image`, or an `error`. It has neither if the tag was not looked up.

    `is_outage` means that the registry has neither granted nor denied the request.
    `volumes` are the image's VOLUME paths, if a comparison has found it to differ.
    """

    image: PinnedImage = PinnedImage()
    is_same_image: bool = False
    error: str = ""
    is_outage: bool = False
    volumes: list[str] | None = None
