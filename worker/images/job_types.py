"""Declares the jobs of worker/images/child.py. Their keys are a frozen format."""

from typing import Literal, NotRequired, TypedDict


class LayerDestination(TypedDict):
    folder: str  # receives the files
    blob: str
    form: str  # the layer format


class HashedFile(TypedDict):
    """Names a synced file and the digest that was computed while it was written."""

    path: str
    digest: str


class ExtractLayerJob(LayerDestination):
    """Extracts a tar from standard input ("layer"), or from `blob` while it downloads ("pulled")."""

    do: Literal["layer", "pulled"]
    max_bytes: int
    source: NotRequired[HashedFile | None]  # the file that is open as standard input; a released daemon omits it


class CommitLayerJob(LayerDestination):
    do: Literal["commit"]
    upper: str


class SplitArchiveJob(TypedDict):
    do: Literal["members"]
    folder: str
    max_bytes: int


class CopyDirectoryJob(TypedDict):
    """Copies the contents of `path` to `folder`."""

    do: Literal["copy"]
    path: str
    folder: str
    whole: bool  # also copy the top directory's owner and mode


class RootBind(TypedDict):
    source: str
    inside: str  # a subpath of the source
    target: str
    read_only: bool


class ContainerRoot(TypedDict):
    """Describes how to open a container's files."""

    root: str
    users: NotRequired[str]  # the path of a user namespace
    binds: NotRequired[list[RootBind]]
    read_only: NotRequired[bool]


class StatPathJob(ContainerRoot):
    do: Literal["stat"]
    path: str


class PutArchiveJob(ContainerRoot):
    do: Literal["put"]
    path: str
    owner: tuple[int, int] | None
    keep_kind: bool
    keep_links: bool
    frames: NotRequired[bool]


class RemovePathsJob(ContainerRoot):
    do: Literal["remove"]


class GetArchiveJob(ContainerRoot):
    do: Literal["get"]
    path: str
    sparse: NotRequired[bool]
    frames: NotRequired[bool]


class ExportRootJob(ContainerRoot):
    do: Literal["export"]
    frames: NotRequired[bool]


LayerJob = ExtractLayerJob | CommitLayerJob
FileJob = LayerJob | SplitArchiveJob | CopyDirectoryJob | StatPathJob | PutArchiveJob | RemovePathsJob
StreamingFileJob = GetArchiveJob | ExportRootJob
