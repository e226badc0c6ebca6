"""Declares the jobs of worker/builder/files/helper.py. Their keys are a frozen format."""

from typing import Literal, NotRequired, TypedDict


class SourcePattern(TypedDict):
    root: str
    pattern: str
    name: NotRequired[str]
    literal: NotRequired[bool]  # `pattern` has no wildcards
    download: NotRequired[bool]


class SourceSelection(TypedDict):
    sources: list[SourcePattern]
    owners: bool  # whether the files keep their owners
    exclude: NotRequired[list[str]]
    parents: NotRequired[bool]
    top: NotRequired[bool]  # whether the digest covers a source directory's own mode and owner


class DigestSourcesJob(SourceSelection):
    do: Literal["digest"]


class CopySourcesJob(SourceSelection):
    do: Literal["copy"]
    root: str
    target: str
    owner: str
    mode: str
    unpack: bool | None  # whether to extract archives; None extracts all but downloads


class CreateWorkdirJob(TypedDict):
    do: Literal["folder"]
    root: str
    target: str
    owner: str


class ApplyDockerignoreJob(TypedDict):
    do: Literal["leave_out"]
    root: str
    patterns: list[str]


class CreateMountPointsJob(TypedDict):
    do: Literal["stubs"]
    root: str
    targets: list[tuple[str, bool]]  # (path, is a directory)


class RemoveMountPointsJob(TypedDict):
    do: Literal["unstub"]
    root: str
    made: list[str]


class PackLayerJob(TypedDict):
    do: Literal["pack"]
    upper: str
    blob: str


class MergeLayersJob(TypedDict):
    do: Literal["merge"]
    root: str
    uppers: list[str]


class MeasureSizeJob(TypedDict):
    """Measures a directory ("usage") or a context mirror ("mirrored")."""

    do: Literal["usage", "mirrored"]
    folder: str


class UnpackContextJob(TypedDict):
    do: Literal["unpack"]
    folder: str
    max_bytes: int


class UpdateMirrorJob(TypedDict):
    do: Literal["mirror"]
    folder: str
    client: Literal["shoal", "buildkit"]
    now: int  # nanoseconds


class FindMissingContentJob(TypedDict):
    do: Literal["missing"]
    store: str


class RecoverContentJob(TypedDict):
    do: Literal["recover"]
    store: str
    roots: list[str]
    max_bytes: int
    max_packed_size: int


class ReceiveTreeJob(TypedDict):
    do: Literal["receive"]
    store: str
    tree: str
    max_bytes: int
    max_packed_size: int


class CheckOutTreeJob(TypedDict):
    do: Literal["checkout"]
    store: str
    tree: str
    folder: str


BuildFileJob = (
    DigestSourcesJob
    | CopySourcesJob
    | CreateWorkdirJob
    | ApplyDockerignoreJob
    | CreateMountPointsJob
    | RemoveMountPointsJob
    | PackLayerJob
    | MergeLayersJob
    | MeasureSizeJob
    | UnpackContextJob
    | UpdateMirrorJob
    | FindMissingContentJob
    | RecoverContentJob
    | ReceiveTreeJob
    | CheckOutTreeJob
)
