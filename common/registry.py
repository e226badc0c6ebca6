"""Worker → manager: what a node's registry asks of the cluster's state, over POST /shoal/v1/registry/…

A question whose answer is "there is no such thing" is answered by an empty one, not by an error: what it means is the registry's.
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model import RegistryConfig
from common.wire import BlobSourceReply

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
    }
)  # of every node; what takes away from others, or is for all, is for managers


class Message(msgspec.Struct, frozen=True, kw_only=True):
    pass


class Blob(Message, frozen=True, kw_only=True):
    """`content`: the sha256 digest where `digest` is another one."""

    digest: str
    size: int
    content: str = ""

    @property
    def content_digest(self) -> str:
        """What the bytes are kept as."""
        return self.content or self.digest


class FindManifest(Message, frozen=True, kw_only=True):
    """`reference`: a tag, or a digest."""

    repository: str
    reference: str


class Manifest(Message, frozen=True, kw_only=True):
    digest: str
    size: int
    media_type: str
    content: str = ""
    artifact_type: str = ""
    at: datetime | None = None  # when the tag, or the manifest asked for by digest, was last put

    @property
    def content_digest(self) -> str:
        return self.content or self.digest


class FoundManifest(Message, frozen=True, kw_only=True):
    """`known`: the repository is."""

    manifest: Manifest | None = None
    known: bool = False


class FindBlob(Message, frozen=True, kw_only=True):
    repository: str
    digest: str


class FoundBlob(Message, frozen=True, kw_only=True):
    blob: Blob | None = None
    known: bool = False


class PutBlob(Message, frozen=True, kw_only=True):
    """The node has these bytes durably, and they belong to the repository from now on. Idempotent."""

    node_id: str
    repository: str
    blob: Blob


class MountBlob(Message, frozen=True, kw_only=True):
    """A blob that repository `source` (empty: any) has is to be in `repository` too."""

    repository: str
    digest: str
    source: str = ""


class PutManifest(Message, frozen=True, kw_only=True):
    """As PutBlob, for a manifest. `tags` are to mean it. `lacking`: it may name blobs and children that are not there (yet)."""

    node_id: str
    repository: str
    manifest: Manifest
    tags: list[str] = []
    blobs: list[Blob] = []
    children: list[str] = []
    subject: str = ""
    lacking: bool = False


class MissingDigests(Message, frozen=True, kw_only=True):
    """Digests that a manifest names and its repository lacks: with any of them nothing was changed."""

    digests: list[str] = []


class DeleteRequest(Message, frozen=True, kw_only=True):
    """`reference`: a tag, or the digest of a manifest or (`blob`) of a blob."""

    repository: str
    reference: str
    blob: bool = False


class DeleteResult(Message, frozen=True, kw_only=True):
    """`users`: manifests that name the blob, which therefore stays."""

    done: bool = False
    known: bool = False
    users: list[str] = []


class ListRequest(Message, frozen=True, kw_only=True):
    """Of the tags of a repository, or of all repositories where it is empty: at most `limit` (none: all) after `last`."""

    repository: str = ""
    last: str = ""
    limit: int | None = None


class NameList(Message, frozen=True, kw_only=True):
    names: list[str] = []
    more: bool = False
    known: bool = True


class FindReferrers(Message, frozen=True, kw_only=True):
    """Manifests about `subject`; of one `artifact_type`, where it is given; those after the digest `last`."""

    repository: str
    subject: str
    artifact_type: str = ""
    last: str = ""


class Referrers(Message, frozen=True, kw_only=True):
    manifests: list[Manifest] = []
    more: bool = False


class HeldContent(Message, frozen=True, kw_only=True):
    """The node has these bytes durably."""

    node_id: str
    digests: list[str]


class CheckReplication(Message, frozen=True, kw_only=True):
    """Ask whether these bytes are on as many nodes as can be had."""

    digests: list[str]


class ReplicationStatus(Message, frozen=True, kw_only=True):
    """Of those asked for: the ones that are not on enough nodes yet."""

    waiting: list[str] = []


class FindSources(Message, frozen=True, kw_only=True):
    """The node wants these bytes from nodes that keep them."""

    node_id: str
    digest: str


class Sources(Message, frozen=True, kw_only=True):
    sources: list[BlobSourceReply] = []


class CollectGarbage(Message, frozen=True, kw_only=True):
    """Remove from all repositories blobs that nothing names since `grace` seconds; with `untagged`, also manifests that no tag,
    index or subject leads to."""

    grace: float
    untagged: bool = False


class CollectionResult(Message, frozen=True, kw_only=True):
    manifests: int = 0
    blobs: int = 0
    size: int = 0  # bytes that no repository has any more


class RepositoryUsage(Message, frozen=True, kw_only=True):
    """`size`: bytes of its blobs and manifests, each once; others may have some of them too."""

    name: str
    tags: int
    manifests: int
    blobs: int
    size: int


class NodeUsage(Message, frozen=True, kw_only=True):
    """`size`: bytes that the node has for the registry. `waiting`: blobs that it is to have, and has not yet."""

    id: str
    hostname: str
    blobs: int
    size: int
    waiting: int


class RegistryUsage(Message, frozen=True, kw_only=True):
    """`size`: bytes, each blob once. `idle`: those that nothing names. `thin`: blobs on fewer nodes than wanted."""

    config: RegistryConfig
    repositories: list[RepositoryUsage] = []
    nodes: list[NodeUsage] = []
    blobs: int = 0
    size: int = 0
    idle: int = 0
    thin: int = 0


class ConfigureRequest(Message, frozen=True, kw_only=True):
    """What is None stays as it is."""

    copies: int | None = None
    patience: int | None = None
