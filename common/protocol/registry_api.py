"""Defines the requests that a node's registry sends to a manager (POST /shoal/v1/registry/…).

A lookup of a missing object returns an empty response instead of an error, and the registry decides what that means.
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model import RegistryConfig
from common.protocol.wire import BlobSourceReply

REPOSITORY_OWNER_PATH = "/shoal/v1/repository-owner"  # on the manager's UNIX socket
COLLECTIBLE_HEADER = "X-Shoal-Collectible"  # on PUT /v2/…/manifests; sets `PutManifest.collectible`
PREFIX = "/shoal/v1/registry/"
FIND_MANIFEST, FIND_BLOB, PUT_MANIFEST, PUT_BLOB, MOUNT = (
    PREFIX + name for name in ("manifest", "blob", "put-manifest", "put-blob", "mount")
)
DELETE, TAGS, REPOSITORIES, REFERRERS, USAGE = (
    PREFIX + name for name in ("delete", "tags", "repositories", "referrers", "usage")
)
REPORT_HELD, CHECK_REPLICATION, FIND_SOURCES, COLLECT, CONFIGURE = (
    PREFIX + name for name in ("held", "copies", "sources", "collect", "configure")
)
FIND_ACCEPTED_IMAGE = PREFIX + "accepted-image"
PUT_ACCEPTED_IMAGE = PREFIX + "put-accepted-image"
REPORT_CACHE_USE = PREFIX + "cache-use"
EVICT_CACHED_IMAGES = PREFIX + "evict-cached"
# allowed for every node; cluster-wide changes, and deleting anything but unneeded cached images, are for managers only
NODE_PATHS = frozenset(
    {
        FIND_MANIFEST,
        FIND_BLOB,
        PUT_MANIFEST,
        PUT_BLOB,
        MOUNT,
        TAGS,
        REPOSITORIES,
        REFERRERS,
        USAGE,
        REPORT_HELD,
        CHECK_REPLICATION,
        FIND_SOURCES,
        FIND_ACCEPTED_IMAGE,
        PUT_ACCEPTED_IMAGE,
        REPORT_CACHE_USE,
        EVICT_CACHED_IMAGES,
    }
)


class RegistryMessage(msgspec.Struct, frozen=True, kw_only=True):
    pass


class Blob(RegistryMessage, frozen=True, kw_only=True):
    """Describes a blob. `content` is its sha256 digest if `digest` uses another algorithm."""

    digest: str
    size: int
    content: str = ""

    @property
    def content_digest(self) -> str:
        """Return the digest under which the data is stored."""
        return self.content or self.digest


class FindManifest(RegistryMessage, frozen=True, kw_only=True):
    """Looks up a manifest by tag or digest. Without a `reference`, the response describes only the repository."""

    repository: str
    reference: str


class Manifest(RegistryMessage, frozen=True, kw_only=True):
    digest: str
    size: int
    media_type: str
    content: str = ""
    artifact_type: str = ""
    at: datetime | None = None  # last push of the tag, or of the manifest if looked up by digest

    @property
    def content_digest(self) -> str:
        return self.content or self.digest


class FoundManifest(RegistryMessage, frozen=True, kw_only=True):
    """Holds the manifest, if found. `has_builds` means that deploys have pushed to the repository; it needs an empty reference."""

    manifest: Manifest | None = None
    has_builds: bool = False
    repository_exists: bool = msgspec.field(name="known", default=False)


class FindBlob(RegistryMessage, frozen=True, kw_only=True):
    repository: str
    digest: str


class FoundBlob(RegistryMessage, frozen=True, kw_only=True):
    blob: Blob | None = None
    repository_exists: bool = msgspec.field(name="known", default=False)


class PutBlob(RegistryMessage, frozen=True, kw_only=True):
    """Adds a blob that the node has stored durably to a repository. Idempotent."""

    node_id: str
    repository: str
    blob: Blob


class MountBlob(RegistryMessage, frozen=True, kw_only=True):
    """Adds a blob from the repository `source`, or from any if it is empty, to `repository`."""

    repository: str
    digest: str
    source: str = ""


class PutManifest(RegistryMessage, frozen=True, kw_only=True):
    """Adds a durably stored manifest and points `tags` to it. With `allow_missing`, it may reference missing blobs and children.

    `collectible` means that a deploy pushed it, not a user.
    """

    node_id: str
    repository: str
    manifest: Manifest
    tags: list[str] = []
    blobs: list[Blob] = []
    children: list[str] = []
    subject: str = ""
    allow_missing: bool = msgspec.field(name="lacking", default=False)
    collectible: bool = False


class MissingDigests(RegistryMessage, frozen=True, kw_only=True):
    """Lists the referenced digests that the repository lacks. If there are any, nothing was changed."""

    digests: list[str] = []


class RegistryDeleteRequest(RegistryMessage, frozen=True, kw_only=True):
    """Deletes a tag or a manifest digest, or a blob digest if `blob` is set."""

    repository: str
    reference: str
    blob: bool = False


class RegistryDeleteResult(RegistryMessage, frozen=True, kw_only=True):
    """Reports the result of a deletion. `referenced_by` lists the manifests that prevented deleting a blob."""

    done: bool = False
    repository_exists: bool = msgspec.field(name="known", default=False)
    referenced_by: list[str] = msgspec.field(name="users", default_factory=list)


class RegistryListRequest(RegistryMessage, frozen=True, kw_only=True):
    """Requests up to `limit` (None for all) tags after `last`, or repository names if `repository` is empty."""

    repository: str = ""
    last: str = ""
    limit: int | None = None


class RegistryNameList(RegistryMessage, frozen=True, kw_only=True):
    names: list[str] = []
    more: bool = False
    repository_exists: bool = msgspec.field(name="known", default=True)


class FindReferrers(RegistryMessage, frozen=True, kw_only=True):
    """Requests the manifests that refer to `subject`. Results start after the digest `last`; `artifact_type` filters them."""

    repository: str
    subject: str
    artifact_type: str = ""
    last: str = ""


class Referrers(RegistryMessage, frozen=True, kw_only=True):
    manifests: list[Manifest] = []
    more: bool = False


class StoredBlobsReport(RegistryMessage, frozen=True, kw_only=True):
    """Reports that the node has stored this content durably."""

    node_id: str
    digests: list[str]


class CacheUseReport(RegistryMessage, frozen=True, kw_only=True):
    """Reports that pulls are reading these manifests or blobs of a repository of the pull-through cache."""

    repository: str
    digests: list[str]


class EvictCachedImages(RegistryMessage, frozen=True, kw_only=True):
    """Requests that cached images are dropped until `missing_bytes` of the `candidates`, which the sender stores, are freed."""

    candidates: list[Blob]
    missing_bytes: int


class EvictedContent(RegistryMessage, frozen=True, kw_only=True):
    """Lists the candidates that no repository has any longer."""

    digests: list[str] = []


class CheckBlobReplication(RegistryMessage, frozen=True, kw_only=True):
    """Checks whether this content is replicated to as many nodes as possible."""

    digests: list[str]


class BlobReplicationStatus(RegistryMessage, frozen=True, kw_only=True):
    """Lists the requested digests that are still under-replicated."""

    waiting: list[str] = []


class FindBlobSources(RegistryMessage, frozen=True, kw_only=True):
    """Requests nodes from which this node can fetch the content."""

    node_id: str
    digest: str


class BlobSources(RegistryMessage, frozen=True, kw_only=True):
    sources: list[BlobSourceReply] = []


class CollectGarbage(RegistryMessage, frozen=True, kw_only=True):
    """Removes from all repositories the blobs that have been unreferenced for `grace` seconds.

    With `untagged`, it also removes manifests that are not reachable from a tag, an index or a subject.
    """

    grace: float
    untagged: bool = False
    unused_builds: bool = False  # also deletes the images that deploys pushed and nothing needs


class GarbageCollectionResult(RegistryMessage, frozen=True, kw_only=True):
    manifests: int = 0
    blobs: int = 0
    size: int = 0  # bytes no longer in any repository


class RepositoryUsage(RegistryMessage, frozen=True, kw_only=True):
    """Reports a repository's usage. `size` counts each blob and manifest once, in bytes, even if other repositories share it."""

    name: str
    tags: int
    manifests: int
    blobs: int
    size: int


class RegistryNodeUsage(RegistryMessage, frozen=True, kw_only=True):
    """Reports a node's usage. `size` is in bytes, and `waiting` counts the blobs that it has yet to fetch."""

    id: str
    hostname: str
    blobs: int
    size: int
    waiting: int


class RegistryUsage(RegistryMessage, frozen=True, kw_only=True):
    """Reports the registry's usage. `size` counts each blob once, in bytes."""

    config: RegistryConfig
    repositories: list[RepositoryUsage] = []
    nodes: list[RegistryNodeUsage] = []
    blobs: int = 0
    size: int = 0
    unreferenced: int = msgspec.field(name="idle", default=0)
    under_replicated: int = msgspec.field(name="thin", default=0)


class RegistryConfigRequest(RegistryMessage, frozen=True, kw_only=True):
    """Updates the registry's configuration. None leaves a value unchanged."""

    copies: int | None = None
    replace_after: int | None = msgspec.field(name="patience", default=None)


class TaskImageRequest(RegistryMessage, frozen=True, kw_only=True):
    """Identifies an image of one of the sender's tasks or standby tasks."""

    node_id: str
    task_id: str
    image: str


class PutAcceptedImage(TaskImageRequest, frozen=True, kw_only=True):
    """Reports that the image's registry accepted the service's credentials for `digest`."""

    digest: str


class AcceptedDigest(RegistryMessage, frozen=True, kw_only=True):
    digest: str = ""
