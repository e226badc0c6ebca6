"""Declares the responses about the files that a deploy sends."""

from collections.abc import Mapping, Sequence
from typing import Any, TypedDict


class DeployedPathsJson(TypedDict):
    """Describes the response of GET /cluster/stacks/{name}/paths: see DeployedPaths."""

    Project: Mapping[str, Any]
    Volumes: list[str]
    Tags: list[str]
    HostPaths: list[str]
    OutdatedManager: str  # always ""; clients of 0.8.0 require it
    Unplaced: list[str]
    FormerMounts: Sequence[Sequence[str]]
    FormerContents: Mapping[str, Sequence[str]]
    Commit: str
    CleanDirectory: str | None
    Histories: Mapping[str, Sequence[Sequence[str]]]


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
