"""Declares the jobs of worker/storage/replication/child.py. Their keys are a frozen format."""

from collections.abc import Mapping, Sequence
from typing import Literal, NotRequired, TypedDict


class ScanJob(TypedDict):
    """The serialized form of VolumeScanJob (child_client.py)."""

    do: Literal["scan"]
    folder: str
    index: str
    room: str  # the scratch directory
    snapshot: str
    bases: Mapping[str, str]
    manifests: Mapping[str, str]
    absent: Sequence[str]
    shadows: str | None
    reshares: bool
    timeless: bool  # timestamps do not reveal every write
    awaited: bool  # services wait for the result
    indexes: NotRequired[Mapping[str, str]]
    backlog_only: NotRequired[bool]


class ListReplicaJob(TypedDict):
    do: Literal["list"]
    folder: str
    new: str  # the manifest to write
    key: str


class ApplyPassesJob(TypedDict):
    do: Literal["apply"]
    folder: str
    parts: str  # the directory of the segments
    passes: Sequence[int]


class ApplySegmentJob(TypedDict):
    do: Literal["take"]
    folder: str
    part: str


class AdoptIndexJob(TypedDict):
    do: Literal["adopt"]
    folder: str
    index: str
    shadows: str | None
    snapshot: str
    sender: str  # the old primary's node ID


ReplicaJob = AdoptIndexJob | ListReplicaJob | ApplyPassesJob | ApplySegmentJob
ReplicationJob = ScanJob | ReplicaJob
