"""Defines the metadata of the cluster's registry: tags, manifests and blobs, and the nodes that hold their data.

The data itself, including that of manifests, is in the nodes' content stores. `content` is its sha256 digest, which can differ
from `digest` if that uses another algorithm. IDs are derived from what an object describes, which prevents duplicates.
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.model.base import EPOCH, Object, Spec
from common.model.image_collection import ImageCollectionState

MAX_MANIFEST = 4 << 20  # bytes; the minimum that the distribution spec requires
MAX_REFERENCES = 4096  # per manifest; keeps store log entries small
MAX_BUILDS_PER_IMAGE = 10
MAX_BUILD_FIELD_LENGTH = 128
MAX_BASES_PER_BUILD = 256
MAX_BASE_NAME_LENGTH = 512


class RegistryTag(Object, frozen=True, kw_only=True):
    """Maps a tag to a manifest `digest`. `node` pushed it last, and is empty for an image cached from another registry.

    `former_paths` has the DeployedContent of each project path that used this image when its stack was removed.
    """

    repository: str
    tag: str
    digest: str
    node: str = ""
    former_paths: dict[str, tuple[str, str, str]] = {}


class ImageBuild(Spec, frozen=True, kw_only=True):
    """Records that a client built an image under `tag`. Only clients interpret `checkout`, `inputs`, `files` and `commit`.

    Versions before 0.6.0 record no `files`, `commit` and `stack`.
    """

    checkout: str = ""
    inputs: str = ""
    tag: str = ""
    at: datetime = EPOCH
    commit: str = ""
    stack: str = ""
    files: str = ""


class BaseImage(Spec, frozen=True, kw_only=True):
    """Records the image that a build used for the tag `name`. `digest` is "" if it did not come from a registry.

    `is_current` means that the registry had it under that tag at the time. `top_layer` is the digest of its last layer's blob.
    """

    name: str
    image_id: str = msgspec.field(name="ImageID")
    digest: str = ""
    created_at: datetime = EPOCH
    is_current: bool = False
    top_layer: str = ""


class BuildBases(Spec, frozen=True, kw_only=True):
    """Records the base images of a stack's latest build that produced a manifest under `tag`.

    `is_confined` means that it had the deploy role. Versions before 0.9.0 do not record that.
    The build of an upgrade has no `tag` until the service gets it.
    """

    images: list[BaseImage] = []
    stack: str = ""
    tag: str = ""
    at: datetime = EPOCH
    is_confined: bool = False


class RegistryManifest(Object, frozen=True, kw_only=True):
    """Stores a manifest. `blobs` holds its config and layer digests, and `children` holds the manifest digests of an index.

    `subject` is the digest of the manifest that this one refers to. `artifact_type` is shown in the subject's referrers list.
    `collection` is set if only deploys have pushed the manifest, in which case it is deleted once nothing needs it.
    `builds` were made ahead of a deploy, and `deployed_builds` as part of one. `bases` covers both.
    `is_cached` means that only the pull-through cache has stored it, and is None if an earlier release did not record that.
    """

    repository: str
    digest: str
    content: str
    size: int
    media_type: str
    blobs: list[str] = []
    children: list[str] = []
    subject: str = ""
    artifact_type: str = ""
    collection: ImageCollectionState | None = None
    builds: list[ImageBuild] = []
    deployed_builds: list[ImageBuild] = []
    is_cached: bool | None = None
    bases: list[BuildBases] = []


class RegistryBlob(Object, frozen=True, kw_only=True):
    """Stores a blob of a repository under the digest it was pushed with.

    If nothing references the blob, it is garbage collected a grace period after `idle_since`. A pull from the cache updates that time.
    `is_cached` means that a pull-through cache can fetch it from its upstream.
    """

    repository: str
    digest: str
    content: str
    size: int
    idle_since: datetime = EPOCH
    is_cached: bool = False


class RegistryContent(Object, frozen=True, kw_only=True):
    """Tracks the replicas of one piece of content across all repositories. The ID is its sha256 digest.

    `holders` are the nodes that reported storing it durably. `assigned_nodes` are the nodes that should store it
    (manager/loops/images/blob_replication.py).
    """

    size: int
    holders: list[str] = []
    assigned_nodes: list[str] = msgspec.field(name="Wanted", default_factory=list)


class RegistryConfig(Spec, omit_defaults=False, frozen=True, kw_only=True):
    """Configures replication. `copies` is the replica count. A node that is down for `replace_after` seconds is replaced."""

    copies: int = 2
    replace_after: int = msgspec.field(name="Patience", default=60)


def tag_id(repository: str, tag: str) -> str:
    return f"{repository}:{tag}"


def repository_object_id(repository: str, digest: str) -> str:
    """Return the ID of a manifest or blob."""
    return f"{repository}@{digest}"
