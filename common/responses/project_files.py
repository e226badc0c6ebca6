"""Declares the responses about the files that a deploy sends."""

from collections.abc import Mapping, Sequence
from typing import Any, NotRequired, TypedDict


class DeployedPathsJson(TypedDict):
    """Describes the response of GET /cluster/stacks/{name}/paths: see DeployedPaths."""

    Project: Mapping[str, Any]
    Volumes: list[str]
    Tags: list[str]
    HostPaths: list[str]
    OutdatedManager: str
    Unplaced: list[str]
    FormerMounts: NotRequired[Sequence[Sequence[str]]]
    FormerContents: NotRequired[Mapping[str, Sequence[str]]]
    Commit: NotRequired[str]
    CleanDirectory: NotRequired[str | None]
    Histories: NotRequired[Mapping[str, Sequence[Sequence[str]]]]


class FileCheckJson(TypedDict, total=False):
    """Describes the response of POST /stacks/{name}/files/check: see CheckFilesResponse."""

    Conflicts: list[str]
    Kept: list[str]
    Writes: list[str]
    Removals: list[str]
    Overwrites: list[str]
    Skipped: list[str]
    Ignored: list[str]
    Uncommitted: list[str]
    Added: list[str]
    Replaced: list[str]
    Senders: dict[str, str]
    HasTracking: bool
    NewDirectories: list[str]
    IsComplete: bool
    IsUnchanged: bool
    CombinedDigest: str
    Usage: str


class MissingContentJson(TypedDict):
    """Describes the response of POST /content/missing and /content/recover. `Missing` is a bitmap in base64."""

    Missing: str
