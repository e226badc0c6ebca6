"""Declares the responses about the built-in registry, and about the credentials for other registries."""

from typing import NotRequired, TypedDict

from common.responses import Timestamp


class RegistryConfigJson(TypedDict):
    Copies: int
    Patience: int


class RepositoryUsageJson(TypedDict):
    name: str
    tags: int
    manifests: int
    blobs: int
    size: int


class RegistryNodeUsageJson(TypedDict):
    id: str
    hostname: str
    blobs: int
    size: int
    waiting: int


class RegistryUsageJson(TypedDict):
    """Describes the response of GET /registry/usage. `idle` is the unreferenced size, and `thin` counts under-replicated blobs."""

    config: RegistryConfigJson
    repositories: list[RepositoryUsageJson]
    nodes: list[RegistryNodeUsageJson]
    blobs: int
    size: int
    idle: int
    thin: int


class ManifestJson(TypedDict):
    digest: str
    size: int
    media_type: str
    content: str
    artifact_type: str
    at: Timestamp | None


class RegistryTagJson(ManifestJson):
    """Describes an item of GET /registry/tags."""

    tag: str


class GarbageCollectionJson(TypedDict):
    """Describes the response of POST /registry/collect."""

    manifests: int
    blobs: int
    size: int


class RegistryAccountSpecJson(TypedDict):
    Name: str
    Username: str
    Helper: str
    Variables: list[str]
    Shared: bool


class RegistryAccountJson(TypedDict):
    """Describes an item of GET /cluster/accounts."""

    ID: str
    Version: NotRequired[dict[str, int]]
    CreatedAt: NotRequired[Timestamp]
    UpdatedAt: NotRequired[Timestamp]
    Spec: RegistryAccountSpecJson
    Trouble: str
    FailingSince: NotRequired[Timestamp]
    LastSuccessAt: NotRequired[Timestamp]


class RegistryLoginJson(TypedDict):
    """Describes the response of POST /cluster/accounts."""

    ID: str
    Registry: str


class EndedRollbacksJson(TypedDict):
    Stack: str
    Revisions: list[int]


class OldBuildsJson(TypedDict):
    """Describes the response of GET and DELETE /cluster/old-builds. `Digests` are those of the images' manifests."""

    Digests: list[str]
    RegistrySize: int
    EndedRollbacks: list[EndedRollbacksJson]


class PrunedImagesJson(TypedDict):
    """Describes the response of POST /shoal/v1/images/prune, which has the form of Docker's."""

    ImagesDeleted: list[dict[str, str]] | None
    SpaceReclaimed: int
