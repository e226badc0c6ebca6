"""Declares the responses of the preview endpoints."""

from __future__ import annotations

from typing import TypedDict


class PreviewJson(TypedDict):
    ID: str
    Name: str
    Group: str
    GroupID: str
    URLs: list[str]
    Commit: str  # the one that is serving
    State: str
    Services: int
    DeployedAt: str
    ExpiresAt: str
    IsRemoving: bool
    RemovalBlockers: list[str]  # what other stacks still need of it


class PreviewGroupJson(TypedDict):
    Name: str
    Domain: str
    MaxPreviews: int
    ExpireAfter: int
    MaxTasks: int
    MemoryBytes: int
    NanoCPUs: int
    MaxCertificates: int
    Constraints: list[str]
    Networks: list[str]
    Secrets: list[str]
    Configs: list[str]
    BasicAuthSecret: str
